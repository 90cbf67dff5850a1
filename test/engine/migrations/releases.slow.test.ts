/** One release follows another: versions and hashes, locks, and indexes. */
import pg from 'pg';
import { afterAll, afterEach, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import type { Query } from '../../../infra/cli/doctor/database.ts';
import { checkSchema as examine } from '../../../infra/cli/doctor/schema.ts';
import { migrate, migrationSql } from '../../../infra/migrate.ts';
import { readRelease } from '../../../functions/platforms/node/migrations/sql.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { checkSchema, SCHEMA_VERSION } from '../../../shared/database/schema.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { createTestDatabase } from '../../support/database.ts';
import { createNextRelease, createPatchRelease, createRelease } from './support/next-release.ts';
import type { NextRelease } from './support/next-release.ts';
import {
  AUTOVACUUM,
  describeSchema,
  rowVersions,
  SLOW_AUTOVACUUM,
} from './support/schema-facts.ts';

const [next, patch] = [await createNextRelease(), await createPatchRelease()];
afterAll(() => [next, patch].forEach((release) => release.remove()));
const current = { migrate, migrationSql };
type Migrator = typeof current;

let db: Awaited<ReturnType<typeof createTestDatabase>>;
beforeEach(async () => {
  db = await createTestDatabase({ clock: 'real' });
});
afterEach(() => db.drop());

const run = (release: Migrator) => release.migrate({ connectionString: db.pgUrl });
const print = async (release: Migrator) => await db.pool.query(await release.migrationSql());
const rows = async (text: string) => (await db.pool.query<Record<string, unknown>>(text)).rows;
const until = (text: string, count = 1) =>
  expect.poll(() => rows(text), { timeout: 30_000, interval: 10 }).toHaveLength(count);
const complaints = async () =>
  (await examine(rows as Query))
    .filter(({ status }) => status !== 'ok')
    .map(({ status, check }) => `${status} ${check}`);

async function invent(...edits: Parameters<typeof createRelease>): Promise<NextRelease> {
  const release = await createRelease(...edits);
  onTestFinished(() => release.remove());
  return release;
}

async function begin(text: string): Promise<pg.Client> {
  const client = new pg.Client({ connectionString: db.pgUrl }).on('error', () => undefined);
  onTestFinished(() => client.end());
  await client.connect();
  await client.query(`begin; ${text}`);
  return client;
}

/** More than a migration indexes within its transaction. */
const fill = () =>
  rows(`select count(*) from generate_series(1, 1500) n,
    leasehold.enqueue(leasehold.new_job_id(), 'mail', 'mail', to_jsonb(n || repeat('x', 1000)))`);

test('the app asks for the version of the newest migration', () => {
  expect(SCHEMA_VERSION).toBe(readRelease().version);
});

describe.for([
  ['migrate', run],
  ['the printed file', print],
] as const)('%s', ([, apply]) => {
  test('a routine that cannot be written takes the new tables with it', async () => {
    const broken = await invent({
      '9000_new.sql': () => 'alter table leasehold.jobs add column more int;',
      'routines/z.sql': () => 'create or replace function leasehold.z() returns nonsense return 1;',
    });
    const before = await describeSchema(db.pool);
    await expect(apply(broken)).rejects.toThrow('nonsense');
    expect(await describeSchema(db.pool)).toEqual(before);
  });

  test('writes nothing when nothing has changed', async () => {
    await rows('alter default privileges grant all on tables to pg_monitor');
    const before = await rowVersions(db.pool);
    await apply(current);
    expect(await rowVersions(db.pool)).toBe(before);
  });

  test('an older release succeeds, and keeps a mended routine', async () => {
    await apply(next);
    await apply(patch);
    const before = await rowVersions(db.pool);
    await apply(next);
    await apply(current);
    expect(await rowVersions(db.pool)).toBe(before);
    expect(await rows('select leasehold.many_entries() as n')).toEqual([{ n: 201 }]);
    expect(await complaints()).toEqual([]);
  });

  test('retires a signature that the release does not have, and later drops it', async () => {
    const before = await describeSchema(db.pool);
    await rows(`create function leasehold.gone() returns int return 1;
      create function leasehold.iso(int) returns int return leasehold.gone();
      create function leasehold.claim(int) returns int return 1`);
    await expect
      .poll(() => apply(current).then(() => describeSchema(db.pool)), { timeout: 30_000 })
      .toEqual(before);
  });

  test.for([
    `update leasehold.migrations set hash = 'other'`,
    'alter table leasehold.migrations drop hash, drop version; create table leasehold.schema_version ()',
  ])('says how to start again with a development version: %s', async (change) => {
    await rows(change);
    await expect(apply(next)).rejects.toThrow(/development version.*drop schema leasehold cascade/);
  });
});

test('the search path of the user reaches no routine, and is the same afterwards', async () => {
  const before = await describeSchema(db.pool);
  await rows(`drop schema leasehold cascade;
    create function public.to_char(timestamp, text) returns text return 'wrong'`);
  const client = await begin(`set local search_path = public, pg_catalog; ${await migrationSql()}`);
  expect((await client.query('show search_path')).rows).toEqual([
    { search_path: 'public, pg_catalog' },
  ]);
  await client.query('commit');
  expect(await describeSchema(db.pool)).toEqual(before);
});

test('the doctor notices other routines, and migrate replaces them', async () => {
  await run(await invent({ 'routines/lib/values.sql': (text) => text.replace('.MS', '') }));
  expect(await complaints()).toEqual(['fail database.routines']);
  await run(current);
  expect(await complaints()).toEqual([]);
  await rows('alter function leasehold.iso volatile');
  expect(await complaints()).toEqual(['warn database.routines']);
});

test('the app and the doctor notice the routines of a development version', async () => {
  await rows(`drop function leasehold.schema_version;
    create function leasehold.schema_version(out version int, out oldest_code int) language sql as 'select 1, 1'`);
  await expect(checkSchema(db.sql)).rejects.toMatchObject({ code: 'schema_mismatch' });
  expect(await complaints()).toEqual(['fail database.schema']);
});

test('a release that only mends a routine holds up no claim and no start', async () => {
  await run(next);
  await begin(await patch.migrationSql());
  await checkSchema(db.sql);
  const id = await addJob(db.sql, { queue: 'mail' });
  expect(await claimJob(db.sql, 'mail')).toMatchObject({ job_id: id });
});

test('calls that wait for the migration succeed, although their result gets a column', async () => {
  for (const _job of [1, 2]) await addJob(db.sql, { queue: 'mail' });
  const migration = await begin('lock table leasehold.queues, leasehold.job_state');
  const claim = rows(
    `select * from leasehold.claim('mail', 'me', gen_random_uuid(), p_limit => 2)`,
  );
  // This one passes on the rows of a helper as they are, so the driver has to repeat it.
  await rows(`create type public.pair as (a int);
    create function public.helper() returns setof public.pair language sql as 'select (null::public.pair).*';
    drop function leasehold.log_end;
    create function leasehold.log_end() returns setof public.pair language plpgsql as
      'begin perform from leasehold.queues; return query select * from public.helper(); end'`);
  const other = callSql(db.sql, 'log_end', {});
  await until('select from pg_locks where not granted', 2);
  await migration.query(
    `alter type public.pair add attribute b int; ${await next.migrationSql()} commit`,
  );
  expect(await claim).toHaveLength(2);
  expect(await other).toHaveLength(1);
});

test('a migration gets past an autovacuum', async () => {
  await fill();
  await rows(SLOW_AUTOVACUUM);
  await rows(`alter system set autovacuum_naptime = '1s'`);
  try {
    await rows('select pg_reload_conf()');
    await until(AUTOVACUUM);
  } finally {
    await rows('alter system reset autovacuum_naptime');
    await rows('select pg_reload_conf()');
  }
  expect(await run(next)).toMatchObject({ applied: ['9000_rehearsal'] });
});

test('an index is built beside the app, and repaired after each interruption', async () => {
  const indexes = `select indisvalid from pg_index where indexrelid::regclass::text like '%jobs_rehearsal%'`;
  const build = `from pg_stat_progress_create_index where phase = 'waiting for old snapshots'`;
  await fill();
  await print(next);
  expect(await rows(indexes)).toEqual([]);
  const old = await begin('set transaction isolation level repeatable read; select');
  for (const _statement of ['create', 'reindex']) {
    const failure = run(next).catch((error: unknown) => error);
    await until(`select ${build}`);
    await addJob(db.sql, { queue: 'mail' });
    await rows(`select pg_terminate_backend(pid, 10000) ${build}`);
    expect(await failure).toBeInstanceOf(Error);
  }
  expect(await rows(indexes)).toEqual([{ indisvalid: false }, { indisvalid: false }]);
  await old.query('rollback');
  await Promise.all([run(next), run(next), run(next)]);
  expect(await rows(indexes)).toEqual([{ indisvalid: true }]);
});
