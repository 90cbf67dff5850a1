/** One release follows another: versions and hashes, locks, and indexes. */
import pg from 'pg';
import { afterAll, afterEach, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import type { Query } from '../../../infra/cli/doctor/database.ts';
import { checkSchema as examine } from '../../../infra/cli/doctor/schema.ts';
import { migrate, migrationSql } from '../../../infra/migrate.ts';
import { readRelease } from '../../../functions/platforms/node/migrations/release.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { checkSchema, SCHEMA_VERSION } from '../../../shared/database/schema.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { createTestDatabase, userWith } from '../../support/database.ts';
import { withClient } from '../../../infra/cli/with-client.ts';
import { testServer, testTemplate } from '../../support/server.ts';
import { createNextRelease, createPatchRelease, createRelease } from './support/next-release.ts';
import type { NextRelease } from './support/next-release.ts';
import {
  AUTOVACUUM,
  describeSchema,
  rowVersions,
  SLOW_AUTOVACUUM,
} from './support/schema-facts.ts';

const { url: server } = await testServer();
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
    for (const old of ['gone', 'iso(int)', 'claim(int)'])
      await rows(`comment on function leasehold.${old} is 'a helper of Leasehold'`);
    await expect
      .poll(() => apply(current).then(() => describeSchema(db.pool)), { timeout: 30_000 })
      .toEqual(before);
  });

  test.for([
    `update leasehold.migrations set hash = 'other'`,
    'alter table leasehold.migrations drop hash, drop version; create table leasehold.schema_version ()',
  ])('refuses tables that match no release, and says how to go on: %s', async (change) => {
    await rows(change);
    await expect(apply(next)).rejects.toThrow(/Nothing was changed.*tables-that-match-no-release/);
  });
});

test('roles follow the routines of a release, and a grant by hand follows a new signature', async () => {
  const [worker, byHand] = [await userWith(db.pool, 'worker'), await userWith(db.pool, 'reader')];
  await rows(`grant execute on function leasehold.claim to ${byHand}`);
  const allowed = async (user: string) =>
    (
      await rows(`select proname from pg_proc
    where proname in ('claim', 'has_due', 'z') and has_function_privilege('${user}', oid, 'execute') order by 1`)
    ).map((row) => row['proname']);
  await run(
    await invent({
      'routines/z.sql': () =>
        `create or replace function leasehold.z() returns int return 1;\ncomment on function leasehold.z is 'roles: worker';`,
      'routines/leases/has_due.sql': (text) => text.replace('roles: worker', 'roles: service'),
    }),
  );
  expect(await allowed(worker)).toEqual(['claim', 'z']);
  await run(next);
  expect(await allowed(worker)).toEqual(['claim', 'has_due']);
  expect(await allowed(byHand)).toEqual(['claim']);
});

test('a role in a copy opens nothing in the original, and stays after a rename', async () => {
  const [original, copy] = [`${db.name}_original`, `${db.name}_copy`];
  const [production, staging] = [await userWith(db.pool), await userWith(db.pool)];
  const at = (name: string, text: string) =>
    withClient(`${server}/${name}`, (client) => client.query(text));
  const read = (name: string, user: string) =>
    at(name, `set session authorization ${user}; select leasehold.log_end()`).then(
      () => 'read',
      String,
    );
  await rows(`create database ${original} template ${await testTemplate()}`);
  await at(original, `select leasehold.grant_role('service', '${production}')`);
  await rows(`create database ${copy} template ${original}`);
  await at(
    copy,
    `select leasehold.grant_role('service', '${staging}'), leasehold.revoke_role('service', '${production}')`,
  );
  await rows(
    `alter database ${copy} rename to ${copy}2; alter role ${staging} rename to ${staging}2`,
  );
  await at(`${copy}2`, await next.migrationSql());
  expect([await read(original, production), await read(`${copy}2`, `${staging}2`)]).toEqual([
    'read',
    'read',
  ]);
  expect(await read(original, `${staging}2`)).toContain('permission denied');
  expect(await read(`${copy}2`, production)).toContain('permission denied');
  for (const name of [original, `${copy}2`]) await rows(`drop database ${name} with (force)`);
});

test('an empty schema is enough for its owner, and nobody else migrates it', async () => {
  const [owner, other] = [await userWith(db.pool), await userWith(db.pool)];
  const urlOf = (username: string) =>
    Object.assign(new URL(db.pgUrl), { username, password: 'secret' }).href;
  await rows(`drop schema leasehold cascade; create schema leasehold authorization ${owner};
    grant all on schema leasehold to ${other}`);
  await expect(print(current)).rejects.toThrow(`${owner} owns the schema`);
  await expect(migrate({ connectionString: urlOf(other) })).rejects.toThrow(
    `${owner} owns the schema`,
  );
  await migrate({ connectionString: urlOf(owner) });
  await withClient(urlOf(owner), (client) =>
    client.query(`select leasehold.grant_role('reader', '${other}'),
    leasehold.grant_role('reader', '${owner}'), leasehold.revoke_role('reader', '${owner}')`),
  );
  for (const user of [owner, other])
    await withClient(urlOf(user), (client) => client.query('select leasehold.log_end()'));
});

test('a copy without data gets its first rows, and only the migrations that it lacks', async () => {
  const tables = await rows(`select tablename from pg_tables where schemaname = 'leasehold'`);
  await rows(`set local session_replication_role = replica;
    ${tables.map((row) => `delete from leasehold.${String(row['tablename'])};`).join('')}`);
  expect(await run(next)).toMatchObject({ applied: ['9000_rehearsal'] });
  expect(await rows('select from leasehold.outbox_shards, leasehold.installation')).toHaveLength(
    16,
  );
  const id = await addJob(db.sql, { queue: 'mail' });
  expect(await claimJob(db.sql, 'mail')).toMatchObject({ job_id: id });
});

test('with a lock time-out, migrate keeps its place behind a long transaction', async () => {
  const open = await begin('select from leasehold.queues');
  const wait = (lockTimeoutSeconds: number) =>
    next.migrate({ connectionString: db.pgUrl, lockTimeoutSeconds });
  await expect(wait(1)).rejects.toThrow(/Nothing was changed.*--lock-timeout/);
  const migration = wait(60);
  await until(`select from pg_locks l join pg_database d on d.oid = l.database
    where d.datname = current_database() and l.waitstart < now() - interval '1.1 s'`);
  await open.query('commit');
  expect(await migration).toMatchObject({ applied: ['9000_rehearsal'] });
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
