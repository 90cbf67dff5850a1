/**
 * No claim, report or step reads a whole table, whatever `analyze` last saw. If Postgres expects a table to have one row, reading
 * all of it looks as cheap as a lookup by key, and any index looks as good as another. See "Planner settings" in
 * docs/internals/claims.md for the forms of a statement that leave it no such choice.
 */
import pg from 'pg';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { createTestDatabase } from '../../support/database.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { nodes, type PlanNode } from '../../support/sql/explained.ts';
import { createMeteredSql } from '../../support/sql/metered-sql.ts';
import { runJobsOfEveryKind } from './job-lives.ts';

/** The large tables hold this many copies of each row that a run of the jobs writes. */
const COPIES = 60;
/** For one scan. No call handles more rows than this, and even the smallest of the large tables has more. */
const MAX_ROWS = 40;
/** Tables that stay small, and lists of work that the calls rightly take as a whole. */
const NOT_COPIED = [
  'code_versions',
  'processes',
  'installation',
  'migrations',
  'maintenance',
  'outbox_shards',
  'jobs_to_wake',
  'keys_to_check',
  'queues_to_create',
  'limit_checks',
];

const db = await createTestDatabase({ clock: 'real' });
/** Skips foreign keys and the triggers that protect the history. */
const admin = new pg.Pool({
  connectionString: db.pgUrl,
  options: '-c session_replication_role=replica',
});
afterAll(async () => {
  await admin.end();
  await db.drop();
});

let tables: string[] = [];
/** The name of the first column of each index, or the first name in its expression. */
let firstColumns = new Map<string, string>();
const forEachTable = (statement: (table: string) => string) =>
  admin.query(tables.map(statement).join(';'));

// Record each version of each row in one run. Each copy then takes a different version, so the copies are in all states.
beforeAll(async () => {
  const { rows } = await admin.query<{ name: string }>(
    `select tablename as name from pg_tables where schemaname = 'leasehold'`,
  );
  tables = rows.map(({ name }) => name);
  await forEachTable((table) => `alter table leasehold.${table} set (autovacuum_enabled = off)`);
  tables = tables.filter((table) => !NOT_COPIED.includes(table));
  await admin.query(`create schema copies; create table copies.versions (id serial, name text, version text);
    create function copies.record() returns trigger language plpgsql as
      'begin insert into copies.versions (name, version) values (tg_table_name, new::text); return null; end'`);
  await forEachTable(
    (table) =>
      `create trigger record after insert or update on leasehold.${table} for each row execute function copies.record()`,
  );
  await runJobsOfEveryKind(db.sql, db.pool, 'sample');
  // Each copy gets its own ids and names.
  await admin.query(
    String.raw`update copies.versions set version = regexp_replace(version, '(-[0-9a-f]{4}-[0-9a-f]{8})[0-9a-f]{4}', '\1@@@@', 'g')`,
  );
  await forEachTable(
    (table) => `drop trigger record on leasehold.${table};
    create table copies.${table} as
    select (c.copy).* from (
      select replace(replace(v.version, '@@@@', n::text), 'sample', 'copy' || n)::leasehold.${table} as copy
      from copies.versions v, generate_series(1001, 1000 + ${COPIES}) n
      where v.name = '${table}' order by md5(v.id || ' ' || n) offset 0
    ) c`,
  );
  // The copies need no work: their jobs aren't due, their leases don't expire, their events were announced, and no
  // worker is still starting for them.
  await admin.query(
    `update copies.job_state set run_at = now() + interval '1 day'; update copies.keyed_events set is_new = false;
     update copies.launches set expires_at = now() - interval '1 hour'`,
  );
  const indexes = await admin.query<[string, string]>({
    text: String.raw`select c.relname, substring(pg_get_indexdef(c.oid, 1, true) from '\w+') from pg_class c where c.relkind = 'i'`,
    rowMode: 'array',
  });
  firstColumns = new Map(indexes.rows);
}, 300_000);

const fill = (limit: number | 'all') =>
  forEachTable(
    (table) =>
      `insert into leasehold.${table} overriding system value select * from copies.${table} limit ${limit} on conflict do nothing`,
  );

test.each([
  ['no rows', 0, false],
  ['one row', 1, false],
  ['a few rows', 4, false],
  ['pages whose rows were all deleted', 4, true],
])(
  'no call reads a whole table or index after analyze saw %s',
  async (_, count, isEmptied) => {
    await admin.query(
      `truncate ${tables.map((table) => `leasehold.${table}`).join()}, leasehold.jobs_to_wake`,
    );
    await fill(count);
    if (isEmptied) await forEachTable((table) => `delete from leasehold.${table}`);
    await admin.query(
      `analyze ${[...tables, ...NOT_COPIED].map((table) => `leasehold.${table}`).join()}`,
    );

    const sessions = new pg.Pool({ connectionString: db.pgUrl, idleTimeoutMillis: 0 });
    try {
      // This session keeps the plans that it made while the tables were small. The second one plans after they have grown.
      await runJobsOfEveryKind(createPgSql(sessions, NODE_PORTS), db.pool, 'early');
      await fill('all');
      const [old, fresh] = [await sessions.connect(), await sessions.connect()];
      try {
        expect({
          old: await findFaults(old, 'old'),
          fresh: await findFaults(fresh, 'fresh'),
        }).toEqual({ old: [], fresh: [] });
      } finally {
        old.release();
        fresh.release();
      }
    } finally {
      await sessions.end();
    }
  },
  300_000,
);

/** Runs the jobs, and lists the scans that have read too much, or would in a larger table. */
async function findFaults(client: pg.PoolClient, run: string): Promise<string[]> {
  const { sql, calls } = createMeteredSql(client);
  await runJobsOfEveryKind(sql, db.pool, run);
  const faults = calls.flatMap((call) =>
    call.statements.flatMap(({ plan, text }) =>
      nodes(plan).flatMap((node) => {
        const table = node['Relation Name'] ?? '';
        if (!node['Node Type'].includes('Scan') || !tables.includes(table)) return [];
        // Statistics cover all queues and wait lists, a new queue counts the others, and this index is a list of work.
        if (call.text.includes('roll_up_stats') && !table.startsWith('job')) return [];
        if (table === 'queues' && text.includes('select count(*) from (select name')) return [];
        if (node['Index Name'] === 'keyed_events_new') return [];
        const rows = (node['Actual Rows'] ?? 0) + (node['Rows Removed by Filter'] ?? 0);
        if (rows <= MAX_ROWS && !walksEverything(node)) return [];
        const problem = rows > MAX_ROWS ? 'too many rows' : 'no key';
        return `${problem} in ${node['Index Name'] ?? table}: ${text.replaceAll(/\s+/g, ' ').slice(0, 150)}`;
      }),
    ),
  );
  return [...new Set(faults)];
}

/** Without a condition on its first column, a scan walks the whole index, but doesn't count the entries that it rejects. */
function walksEverything(node: PlanNode): boolean {
  const index = node['Index Name'];
  if (index === undefined) return node['Node Type'] === 'Seq Scan';
  return node['Index Cond']?.includes(`(${firstColumns.get(index)}`) !== true;
}
