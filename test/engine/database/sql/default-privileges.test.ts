/** Some databases give a role such as `anon` rights on everything new, with `alter default privileges`. */
import { afterAll, expect, onTestFinished, test } from 'vitest';

import type { Query } from '../../../../infra/cli/doctor/database.ts';
import { checkRoles } from '../../../../infra/cli/doctor/schema.ts';
import { migrate } from '../../../../infra/migrate.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase({ changesSchema: true, resetPer: 'file' });
const ANON = `anon_${process.pid}`;
const ANALYST = `analyst_${process.pid}`;
await db.pool.query(`create role ${ANON}; create role ${ANALYST}; drop schema leasehold cascade`);
for (const kind of ['schemas', 'tables', 'sequences', 'functions']) {
  await db.pool.query(`alter default privileges grant all on ${kind} to ${ANON}`);
}
await db.pool.query('alter default privileges grant select on tables to public');
await migrate({ connectionString: db.pgUrl });
afterAll(() => db.pool.query(`drop owned by ${ANON}, ${ANALYST}; drop role ${ANON}, ${ANALYST}`));

async function closedFinding() {
  const query = async (text: string, values?: unknown[]) =>
    (await db.pool.query<object>(text, values)).rows;
  const findings = await checkRoles(query as Query);
  return JSON.stringify(findings.find(({ check }) => check === 'database.closed'));
}

test('default privileges open no table and no routine', async () => {
  const { rows } = await db.pool.query(
    `select has_schema_privilege($1, 'leasehold', 'usage, create') as schema,
       (select count(*)::int from pg_class c where c.relnamespace = 'leasehold'::regnamespace
         and c.relkind in ('r', 'v', 'S') and has_table_privilege($1, c.oid, 'select, update')) as tables,
       (select count(*)::int from pg_proc p where p.pronamespace = 'leasehold'::regnamespace
         and has_function_privilege($1, p.oid, 'execute')) as routines`,
    [ANON],
  );
  expect(rows).toEqual([{ schema: false, tables: 0, routines: 0 }]);
  expect(await closedFinding()).toContain('"ok"');
});

test(
  'doctor names each other role with a right, and migrate keeps what was granted on purpose',
  { tags: 'slow' },
  async () => {
    onTestFinished(async () => {
      await db.pool.query(`drop owned by ${ANALYST}`);
    });
    await db.pool.query(`grant select on leasehold.jobs to ${ANALYST};
    grant execute on function leasehold.get_job to ${ANON}`);
    expect(await closedFinding()).toMatch(new RegExp(`"fail".*${ANALYST}.*jobs.*${ANON}.*get_job`));
    await migrate({ connectionString: db.pgUrl });
    const finding = await closedFinding();
    expect(finding).toMatch(new RegExp(`"warn".*${ANALYST}.*jobs`));
    expect(finding).not.toContain(ANON);
  },
);

test('a user with default privileges keeps its role, and gains no other', async () => {
  onTestFinished(async () => {
    await db.select(`select leasehold.revoke_role('signaler', $1)`, ANON);
  });
  await db.pool.query(
    `select leasehold.grant_role('signaler', '${ANON}'); drop function leasehold.cancel, leasehold.signal`,
  );
  await migrate({ connectionString: db.pgUrl });
  const { rows } = await db.pool.query(
    `select proname from pg_proc where pronamespace = 'leasehold'::regnamespace
       and has_function_privilege($1, oid, 'execute') and has_schema_privilege($1, pronamespace, 'usage') order by 1`,
    [ANON],
  );
  expect(rows).toEqual([
    { proname: 'announce_commit' },
    { proname: 'signal' },
    { proname: 'signal_by_key' },
    { proname: 'signal_by_reference' },
  ]);
});
