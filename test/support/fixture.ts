/**
 * The fixture of all tests that need Postgres and run in one process. It has the reset, the clock, and the wait for background
 * work.
 *
 * A new connection must compile and plan our routines again, which makes its first job about 17 times as slow as a later one.
 * So each test worker keeps one database with its connections, and lends it to one file after another:
 *
 * - Before each test, the rows are deleted, and the clocks go back to the start date.
 * - After each test, the fixture waits for the work that was given to `waitUntil`, and audits the rows (`audit.ts`).
 * - After each file, its own tables go, and its pool and addresses stop working. So a forgotten timer cannot take a job of the next file.
 * - If a file has changed more than that, such as a routine or a grant, the next file gets a new, cold database. The
 *   option `changesSchema` avoids that.
 */
import { randomUUID } from 'node:crypto';
import pg from 'pg';
import { afterAll, afterEach, beforeEach } from 'vitest';

import { createPgSql } from '../../functions/platforms/node/pg.ts';
import { RESET_SESSION } from '../../functions/platforms/node/sql-endpoint/results.ts';
import { createNeonSql } from '../../shared/database/neon.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import { auditDatabase } from './audit.ts';
import { restartDate, shareClock, startClock } from './clock.ts';
import { createTestDatabase } from './database.ts';
import type { OwnDatabase, TestDatabase } from './database.ts';
import { createHttpSql } from './http-sql.ts';
import type { HttpSql } from './http-sql.ts';
import { NODE_PORTS } from './node-ports.ts';
import { dropDatabase } from './server.ts';

export interface FixtureOptions {
  /**
   * - `paused`, the default: in the database, time passes only when the test moves the clock (see `clock.ts`).
   * - `shared`: the same, and `Date` shows that clock too. Use it where the product or the test compares the two.
   * - `running`: time also passes by itself. Use it for workers that wait on real timers.
   */
  readonly clock?: 'paused' | 'shared' | 'running';
  /**
   * With `file`, the tests of the file share their rows and their clock. Use it if they only read an expensive scene, or if a
   * worker runs throughout. They must still pass in any order. Default: `test`.
   */
  readonly resetPer?: 'test' | 'file';
  /** Set it if the file changes routines, triggers, grants or statistics. It then gets its own database, and the warm one stays. */
  readonly changesSchema?: boolean;
}

export interface Fixture extends TestDatabase {
  /** Neon's driver, and the endpoint that can make its requests fail. It repeats a statement without a pause. */
  readonly http: Omit<HttpSql, 'close'>;
  /** Returns the first column of each row. */
  readonly select: <Value>(text: string, ...values: unknown[]) => Promise<Value[]>;
  /** Takes background work, as the `waitUntil` of a host does. */
  readonly waitUntil: (task: Promise<unknown>) => void;
  /** Waits for all background work, including the work that starts meanwhile. */
  readonly backgroundDone: () => Promise<void>;
}

interface KeptDatabase extends OwnDatabase {
  readonly http: HttpSql;
  readonly resetPool: pg.Pool;
  readonly catalogHash: string;
}

let kept: KeptDatabase | undefined;
let loan: { readonly database: KeptDatabase } | undefined;

/**
 * Gives each test of this file an empty, migrated database. Call it once, at the top of the file. Create your own tables in the
 * schema `public`, where they are emptied too.
 *
 * @example
 * const db = await useDatabase();
 * test('a job is stored', () => addJob(db.sql));
 */
export async function useDatabase(options: FixtureOptions = {}): Promise<Fixture> {
  const { clock = 'paused', resetPer = 'test' } = options;
  if (loan)
    throw new Error('A file has one fixture. For another database, call createTestDatabase.');
  const database = options.changesSchema
    ? await createKeptDatabase(`${KEPT_NAME}_changed`)
    : (kept ??= await createKeptDatabase(KEPT_NAME));
  const fixture = await lend(database);
  /** Returns the tables that had rows. */
  const reset = async (): Promise<string[]> => {
    database.http.endpoint.faults.clear();
    const { rows } = await database.resetPool.query<{ reset: string }>(
      'select test_fixture.reset()',
    );
    restartDate();
    await startClock(fixture.pool, clock === 'running' ? 'running' : 'paused');
    if (clock === 'shared') await shareClock(fixture.pool);
    return rows.map((row) => row.reset);
  };
  await reset();
  if (resetPer === 'file') afterAll(() => auditDatabase(database.resetPool, 'file'));
  afterAll(fixture.backgroundDone);
  if (resetPer === 'file') return fixture;

  let count = 0;
  beforeEach(async ({ onTestFinished }) => {
    // This runs after the test's own clean-up, which may still have to release a lock.
    onTestFinished(() => auditDatabase(database.resetPool, 'test'));
    const tables = await reset();
    // Otherwise a test could pass only because its scene is gone.
    if ((count += 1) === 1 && tables.length > 0)
      throw new Error(`This file fills ${tables.join(', ')} too early. Do it in beforeEach.`);
  });
  afterEach(fixture.backgroundDone);
  return fixture;
}

async function createKeptDatabase(name: string): Promise<KeptDatabase> {
  // Vitest ends its workers without a hook, so the previous worker's database is still there.
  await dropDatabase(name);
  const database = await createTestDatabase({ name });
  for (const pool of new Set([database.pool, database.sqlPool]))
    pool.on('acquire', (client) => client.off('error', ignore).on('error', ignore));
  await database.pool.query(INSTALL);
  const http = await createHttpSql(database);
  // As a replica, the reset skips foreign keys and the triggers that protect the history. It needs its own connection, because
  // Postgres discards all plans of a session when that setting changes.
  const resetPool = new pg.Pool({
    connectionString: database.pgUrl,
    options: '-c session_replication_role=replica -c lock_timeout=20s -c timezone=UTC -c jit=off',
    idleTimeoutMillis: 0,
  }).on('error', ignore);
  return { ...database, http, resetPool, catalogHash: await hashCatalog(database.pool) };
}

/** `endLoan` may drop the database under a connection that is still in use. */
const ignore = (): void => undefined;

const KEPT_NAME = 'test_fixture';
/** The user in the addresses that a file gets. Its password changes, which takes those addresses back. */
const BORROWER = 'test_borrower';

// A pool reuses the connection that came back last. After a burst that is the slowest, and so the coldest one, until each of
// twenty connections has compiled every routine. So our pools prefer their oldest connection, and close none. The patch is
// on the prototype, because the SQL endpoint creates its pool itself.
const { connect, end } = Object.getPrototypeOf(pg.Pool.prototype) as Record<
  'connect' | 'end',
  () => never
>;
pg.Pool.prototype.connect = function (this: pg.Pool, ...args: []) {
  const { database, user } = this.options;
  if ((database === KEPT_NAME && user !== BORROWER) || this.options === kept?.pool.options) {
    this.options.idleTimeoutMillis = 0;
    const idle = Reflect.get(this, '_idle') as { client: { processID: number } }[];
    idle.sort((a, b) => b.client.processID - a.client.processID);
  }
  return connect.apply(this, args);
};

// `pool.end()` resolves before its connections have closed. If a test then drops the database or stops the server, the pool can
// still emit an error, which would fail the run. An open pool without a listener still does.
pg.Pool.prototype.end = function (this: pg.Pool, ...args: []) {
  return end.apply(this.on('error', ignore), args);
};

const INSTALL = `
  create schema test_fixture;
  create table test_fixture.first_rows (name regclass primary key, rows jsonb);
  do $install$
  declare
    v_table regclass;
  begin
    if to_regrole('${BORROWER}') is null then
      create role ${BORROWER} superuser;
      execute format('alter role ${BORROWER} set role %I', current_user);
    end if;
    for v_table in select oid from pg_class where relnamespace::regnamespace::text in ('leasehold', 'test_audit') and relkind = 'r' loop
      execute format('insert into test_fixture.first_rows select $1, jsonb_agg(t order by t::text) from %s t', v_table) using v_table;
      -- New statistics would change the plans in the middle of some test.
      execute format('alter table %s set (autovacuum_enabled = false)', v_table);
    end loop;
    -- A function with all tables in its text, because Postgres keeps its plan.
    execute (
      select format('create function test_fixture.changed() returns regclass[] language plpgsql as %L',
        format('begin return array[%s]; end', string_agg(format(case when rows is null
          then '(select %1$L::regclass from %1$s limit 1)'
          else '(select %1$L::regclass from %1$s t having jsonb_agg(t order by t::text) is distinct from %2$L)' end, name, rows), ', ')))
      from test_fixture.first_rows);
  end $install$;

  create function test_fixture.reset() returns setof regclass language plpgsql as $$
  declare
    v_changed constant regclass[] := test_fixture.changed();
    v_has_rows boolean;
    r record;
  begin
    -- A truncate discards the plans that use its table. So it is only for tables that dead rows have made slow.
    for r in select name from test_fixture.first_rows where rows is null and pg_relation_size(name) > 100 * 8192 loop
      execute format('truncate %s cascade', r.name);
    end loop;
    for r in select * from test_fixture.first_rows where name = any (v_changed) loop
      execute format('delete from %s', r.name);
      if r.rows is not null then
        execute format('insert into %1$s select * from jsonb_populate_recordset(null::%1$s, $1)', r.name) using r.rows;
      end if;
      return next r.name;
    end loop;
    -- Unlike pg_class, pg_depend has an index by schema.
    for r in
      select objid::regclass as name from pg_depend
      where refclassid = 'pg_namespace'::regclass and refobjid = 'public'::regnamespace and classid = 'pg_class'::regclass
        and (select relkind from pg_class where oid = objid) = 'r'
    loop
      execute format('select exists (select from %s)', r.name) into v_has_rows;
      continue when not v_has_rows;
      execute format('truncate %s restart identity cascade', r.name);
      return next r.name;
    end loop;
    perform setval(seqrelid, 1, false) from pg_sequence where (select relnamespace from pg_class where oid = seqrelid) = 'leasehold'::regnamespace;
  end $$`;

/** Everything but rows that could reach the next file: routines, tables, triggers, grants, settings and statistics. */
async function hashCatalog(pool: pg.Pool): Promise<string> {
  const { rows } = await pool.query<{ hash: string }>(`
    select sum(hashtext(line)) as hash from (
      select concat(oid, xmin) from pg_proc
      union all select concat(oid, xmin) from pg_trigger
      union all select concat(oid, xmin) from pg_constraint
      union all select concat(oid, xmin) from pg_namespace
      union all select concat(oid, xmin) from pg_attrdef
      union all select concat(oid, xmin) from pg_default_acl
      union all select concat(oid, xmin) from pg_database where datname = current_database()
      union all select oid::text from pg_type
      union all select s::text from pg_db_role_setting s join pg_database d on d.oid = s.setdatabase where d.datname = current_database()
      union all select concat(oid, relname, relnatts, relacl, reloptions, relkind = 'r' and reltuples >= 0)
        from pg_class where relnamespace::regnamespace::text in ('leasehold', 'public')
    ) catalog (line)`);
  return rows[0]?.hash ?? '';
}

async function lend(database: KeptDatabase): Promise<Fixture> {
  const current = (loan = { database });
  const ended = new pg.Pool();
  void ended.end();
  const lendPool = (pool: pg.Pool): pg.Pool =>
    new Proxy(pool, {
      get: (_, key): unknown =>
        key === 'connect' && loan !== current ? ended.connect.bind(ended) : Reflect.get(pool, key),
    });
  const password = randomUUID();
  // As in `global-setup.ts`, one round keeps each sign-in cheap.
  await database.resetPool
    .query(`select set_config(name, '1', true) from pg_settings where name = 'scram_iterations';
    alter role ${BORROWER} login password '${password}'`);
  const lendAddress = (url: string): string =>
    url.replace(/(?<=\/\/)[^@]+/, `${BORROWER}:${password}`);
  const { endpoint, connectionString } = database.http;
  const driver = createNeonSql({ connectionString, ...NODE_PORTS, random: { next: () => 0 } });
  const query: Sql['query'] = (...args) =>
    loan !== current
      ? Promise.reject(new Error('The test file has ended.'))
      : driver.query(...args);
  const pool = lendPool(database.pool);
  const background: Promise<unknown>[] = [];
  return {
    name: database.name,
    pgUrl: lendAddress(database.pgUrl),
    sqlUrl: lendAddress(database.sqlUrl),
    pool,
    sql: createPgSql(lendPool(database.sqlPool), NODE_PORTS),
    http: {
      sql: { ...driver, query },
      endpoint,
      connectionString: lendAddress(connectionString),
    },
    select: async <Value>(text: string, ...values: unknown[]) =>
      (await pool.query<[Value]>({ text, values, rowMode: 'array' })).rows.map(([value]) => value),
    waitUntil: (task) => void background.push(task),
    backgroundDone: async () => {
      while (background.length > 0) await background.shift();
    },
  };
}

/** Takes the database back from a file. `file-setup.ts` also calls it before the next file, because a file that fails to load runs no hook. */
export async function endLoan(): Promise<void> {
  if (loan === undefined) return;
  const { database } = loan;
  loan = undefined;
  if (database === kept) {
    if (await cleanUp(database).catch(() => false)) return;
    kept = undefined;
  }
  await database.http.close();
  // A failed test may never release its connection, and the pool would wait for it.
  for (const pool of new Set([database.pool, database.sqlPool, database.resetPool]))
    void pool.end();
  await dropDatabase(database.name);
}

/** Returns whether the database is as good as new, apart from its rows. */
async function cleanUp({ pool, sqlPool, catalogHash }: KeptDatabase): Promise<boolean> {
  if ([pool, sqlPool].some((one) => one.totalCount > one.idleCount)) return false;
  // Each app adds a listener.
  for (const one of [pool, sqlPool]) one.removeAllListeners('error').on('error', ignore);
  const clients = await Promise.all(Array.from({ length: pool.idleCount }, () => pool.connect()));
  await Promise.all(clients.map((one) => one.query(RESET_SESSION).finally(() => one.release())));
  await pool.query(`alter role ${BORROWER} nologin`);
  await pool.query('select pg_terminate_backend(pid) from pg_stat_activity where usename = $1', [
    BORROWER,
  ]);
  await pool.query(`do $$
    declare
      v_table name;
    begin
      set local lock_timeout = '1 s';
      for v_table in select tablename from pg_tables where schemaname = 'public' loop
        execute format('drop table if exists public.%I cascade', v_table);
      end loop;
    end $$`);
  return (await hashCatalog(pool)) === catalogHash;
}
