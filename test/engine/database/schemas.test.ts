/** Two apps with the option `schema`, in a database that has no schema `leasehold`. */
// @module-tag slow
import { neon } from '@neondatabase/serverless';
import pg from 'pg';
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';

import { joinApps } from '../../../functions/app/apps.ts';
import { processInOrder, processOnce } from '../../../functions/package/inbox.ts';
import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { publisher } from '../../../functions/package/relay.ts';
import { clearJobs } from '../../../functions/package/testing.ts';
import { migrate, migrationSql } from '../../../infra/migrate.ts';
import { createOpener } from '../../../shared/database/adapters.ts';
import { OWN_TRANSACTIONS } from '../../../shared/jobs/tx.ts';
import { unchecked } from '../../../shared/lib/standard-schema.ts';
import { runTransaction } from '../../../shared/transaction/transaction.ts';
import { userWith } from '../../support/database.ts';
import { useDatabase } from '../../support/fixture.ts';

const { pool, select, pgUrl, http } = await useDatabase({
  clock: 'running',
  changesSchema: true,
  resetPer: 'file',
});
await pool.query('alter schema leasehold rename to unused');
// The second is also the name of one of our tables.
const SCHEMAS = ['eu', 'jobs'];
for (const schema of SCHEMAS) await migrate({ connectionString: pgUrl, schema });
beforeEach(async () => {
  for (const schema of SCHEMAS) await clearJobs(pool, { schema });
});

const echo = defineJob({
  type: 'echo',
  schema: unchecked<string>(),
  run: async ({ payload }, ctx) => {
    const own = await ctx.transaction(
      'read',
      pool,
      async (tx) =>
        (await tx.query<{ text: string }>(`select 'leasehold.jobs' as text`)).rows[0]?.text,
    );
    return await ctx.finish(pool, async () => `${payload} ${own}`);
  },
});
const createApp = (schema: string) => leasehold({ jobs: [echo], database: pool, schema });
const [eu, other] = [createApp('eu'), createApp('jobs')];
const readPayloads = (schema: string) =>
  select(`select payload from ${schema}.jobs order by payload::text`);

test('each app runs only its own jobs, and its values and its SQL stay as they are', async () => {
  const first = await eu.enqueue(echo, 'leasehold.queues', { uniqueKey: 'same' });
  const second = await other.enqueue(echo, 'other', { uniqueKey: 'same' });
  expect(await eu.runDue()).toMatchObject({ succeeded: 1 });
  expect(await eu.result(first)).toBe('leasehold.queues leasehold.jobs');
  expect(await eu.get(second)).toBeUndefined();
  expect(await other.runDue()).toMatchObject({ succeeded: 1 });
});

test('each schema has an outbox of its own, with one owner', async () => {
  const sent: string[] = [];
  const logger = { info: () => undefined, warn: () => undefined, error: () => undefined };
  for (const [name, schema] of Object.entries({ shop: 'eu', office: 'eu', depot: 'jobs' })) {
    await pool.query(
      `select ${schema}.append_event(${schema}.new_job_id(), 'order', '1', 'placed')`,
    );
    const use = [publisher(async () => void sent.push(name))];
    await leasehold({ name, jobs: [], database: pool, schema, use, logger }).runDue();
  }
  expect(sent).toEqual(['shop', 'depot']);
  expect(await select('select app from eu.outbox_owner')).toEqual(['shop']);
});

test('clearJobs leaves only the tables of the set-up, and one that the app has added', async () => {
  const client = await pool.connect();
  try {
    await client.query('begin; create table eu.notes ()');
    await clearJobs(client, { schema: 'eu' });
    const { rows } = await client.query<{ relname: string }>(
      `select relname from pg_class where relnamespace = 'eu'::regnamespace and relkind = 'r' and not exists (
         select from pg_locks where pid = pg_backend_pid() and relation = oid and mode = 'RowExclusiveLock') order by 1`,
    );
    expect(rows.map(({ relname }) => relname).join(' ')).toBe(
      'builds code_versions installation job_types maintenance migrations notes outbox_owner outbox_shards outbox_slot processes queue_events queues schedules',
    );
  } finally {
    await client.query('rollback');
    client.release();
  }
});

test('two apps write in one transaction, whoever has opened it', async () => {
  const addBoth = async (tx: object) => {
    await eu.enqueue(echo, 'eu', { tx });
    await other.enqueue(echo, 'other', { tx });
  };
  await eu.transaction(pool, addBoth);
  await createOpener(pool)(addBoth);
  // An app with the default schema must not write into that of the opener.
  await expect(
    eu.transaction(pool, (tx) => createApp('leasehold').enqueue(echo, '', { tx })),
  ).rejects.toThrow(/leasehold migrate$/);
  expect(await readPayloads('eu')).toEqual(['eu', 'eu']);
  expect(await readPayloads('jobs')).toEqual(['other', 'other']);
});

test('a commit wakes each app that has written, once', async () => {
  const [one, two] = [vi.fn<() => Promise<void>>(), vi.fn<() => Promise<void>>()];
  await runTransaction(
    pool,
    async (tx) => {
      for (const start of [one, two, one]) OWN_TRANSACTIONS.get(tx)?.afterCommit(start, {}, start);
    },
    {},
  );
  expect([one.mock.calls.length, two.mock.calls.length]).toEqual([1, 1]);
});

test('each app has its own inbox, also for a list of queries', async () => {
  const sql = neon(http.connectionString);
  const receipt = { consumer: 'stock', sender: 'shop', event: { id: 'first' } };
  const list = [sql`select 'leasehold.jobs' as text`, echo.job('listed')] as const;
  const done = await processOnce(sql, { ...receipt, jobs: eu }, list);
  expect(JSON.stringify(done)).toContain('leasehold.jobs');
  expect(await readPayloads('eu')).toEqual(['listed']);
  const ran: unknown[] = [];
  for (const schema of SCHEMAS)
    await processOnce(pool, { ...receipt, schema }, async () => ran.push(schema));
  for (const version of [2, 1]) {
    const event = { id: `v${version}`, aggregateType: 'order', aggregateId: '1', version };
    await processInOrder(pool, { ...receipt, event, schema: 'eu' }, async (_, one) =>
      ran.push(one.version),
    );
  }
  expect(ran).toEqual(['jobs', 1, 2]);
  await expect(processOnce(sql, { ...receipt, jobs: eu, schema: 'jobs' }, [])).rejects.toThrow(
    'differs from the schema',
  );
});

test.each([
  `key_lock_id('slots', '', '')`,
  `ordering_lock_id('q', 'k')`,
  `limit_lock_id('k')`,
  `topic_lock('t')`,
  'announcement_lock(null)',
])('the lock %s differs between the apps', { tags: 'slow' }, async (call) => {
  expect(await select(`select eu.${call} = jobs.${call}`)).toEqual([false]);
});

test('an error names the remedy for the schema of its app', async () => {
  const missing = createApp('missing');
  const remedy = /npx leasehold migrate --schema missing$/;
  await expect(missing.enqueue(echo, '')).rejects.toThrow(remedy);
  await expect(missing.runDue()).rejects.toThrow(remedy);
  await expect(
    processOnce(
      pool,
      { consumer: 'c', sender: 'shop', event: { id: '1' }, schema: 'missing' },
      async () => 1,
    ),
  ).rejects.toThrow(remedy);
  // The app's own table has the name of the schema.
  await expect(
    processOnce(pool, { consumer: 'c', sender: 'shop', event: { id: '1' }, jobs: other }, (tx) =>
      tx.query('table jobs'),
    ),
  ).rejects.toMatchObject({ code: '42P01' });
});

test('a role holds in one schema only', async () => {
  const user = await userWith(pool);
  await select(`select eu.grant_role('producer', $1)`, user);
  const add = (app: typeof eu) =>
    eu.transaction(pool, async (tx) => {
      await tx.query(`set local role ${user}`);
      await app.enqueue(echo, '', { tx });
    });
  await add(eu);
  await expect(add(other)).rejects.toThrow(`select jobs.grant_role('producer'`);
});

test('a name that SQL would need to quote is rejected', async () => {
  const keywords = await select<string>(`select word from pg_get_keywords() where catcode <> 'U'`);
  for (const schema of [
    ...keywords,
    '',
    'r',
    'Eu',
    'pg_x',
    'public',
    'leasehold_citus',
    'a'.repeat(51),
    'eu; --',
    'eu\n',
    '$&',
    null as never,
  ])
    expect(() => createApp(schema)).toThrow(/schema.* (?:must be 2|is reserved)/);
  await expect(migrationSql({ schema: 'eu; --' })).rejects.toMatchObject({
    code: 'config_invalid',
  });
});

test('apps with different schemas need different names in one deployment', () => {
  const host = { key: {}, routesBy: ['name'] as const, isTest: false };
  joinApps({}, host, 1);
  joinApps({ schema: 'leasehold' }, host, 2);
  expect(() => joinApps({ schema: 'eu' }, host, 3)).toThrow('different schemas');
});

test.each([
  'table shop.migrations (version int)',
  'table shop.schema_version ()',
  'function shop.f() returns int return 1',
  `type shop.size as enum ('s')`,
])('migrate leaves a schema with the %s alone', async (object) => {
  await pool.query(`drop schema if exists shop cascade; create schema shop; create ${object}`);
  await expect(migrate({ connectionString: pgUrl, schema: 'shop' })).rejects.toThrow(
    /"shop" contains the .* does not belong to Leasehold/,
  );
  expect(await select(`select to_regclass('shop.jobs')`)).toEqual([null]);
});

test.each(['mine()', 'retired_users()', 'enqueue(integer)'])(
  'migrate stops at the function %s, which was added later',
  async (name) => {
    await pool.query(`create function eu.${name} returns int return 1`);
    await expect(migrate({ connectionString: pgUrl, schema: 'eu' })).rejects.toThrow(
      `contains the function eu.${name}`,
    );
    await pool.query(`drop function eu.${name}`);
  },
);

test('the migration of one app does not wait for that of another', async () => {
  await createOpener(pool)(async (tx) => {
    await tx.query(await migrationSql({ schema: 'jobs' }));
    const lines: string[] = [];
    await migrate({ connectionString: pgUrl, schema: 'eu', log: (line) => lines.push(line) });
    expect(lines).toEqual(['the tables are up to date']);
  });
});

test(
  'an app keeps its jobs if its schema is renamed and migrated, and runs none before that',
  { tags: 'slow' },
  async () => {
    await migrate({ connectionString: pgUrl, schema: 'before' });
    await createApp('before').enqueue(echo, '');
    await pool.query('alter schema before rename to my_leasehold');
    await migrate({ connectionString: pgUrl, schema: 'before' });
    // The app was stopped for the rename, so it has new connections.
    const database = new pg.Pool({ connectionString: pgUrl });
    onTestFinished(() => database.end());
    await expect(
      leasehold({ jobs: [echo], database, schema: 'my_leasehold' }).runDue(),
    ).rejects.toThrow('migrate --schema my_leasehold');
    await migrate({ connectionString: pgUrl, schema: 'my_leasehold' });
    expect(await createApp('my_leasehold').runDue()).toMatchObject({ succeeded: 1 });
  },
);

// If this fails, a new statement names the schema in a way that `inSchema` does not know.
test('only job types, one setting and our actor keep the word in the installed SQL', async () => {
  const lines = (await migrationSql({ schema: 'eu' })).replaceAll(/-- .*/g, '').split('\n');
  const kept =
    /npx leasehold|\$leasehold\$|'leasehold: |'leasehold\.(?:alert|question|test|subtransactions|%?)'|'leasehold\.(?:outbox'|delivery[. '])/g;
  const left = lines.filter((line) => /\bleasehold\b/.test(line.replaceAll(kept, '')));
  expect(
    left.filter((line) => !line.includes("'leasehold'") || /nsp|namespace|schema/.test(line)),
  ).toEqual([]);
  expect(lines.filter((line) => /\b(?:type|queue)\W+(?:like )?'eu\./.test(line))).toEqual([]);
});
