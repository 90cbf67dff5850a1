/**
 * Time and chance in a test database.
 *
 * The catalogue of functions belongs to one database. So a test database can have its own `clock_timestamp()`, `now()`,
 * `statement_timestamp()` and `random()`, and the product's SQL runs unchanged. So does the SQL of a test.
 *
 * The clock is the real time, divided by a slowdown, plus an offset. Both are sequences, because a sequence has the same
 * value in every snapshot. A paused clock still creeps, at a hundredth of the real speed, so that statements keep their order.
 * A lease of 30 s then lasts 50 minutes, longer than any test file.
 *
 * `Date` and the database both start at a fixed date (see `conditions.ts`). But `Date` runs on at the real speed, and only the
 * database has this clock, so compare its times with `readClock`, not with `Date.now()`. Or use `shareClock`.
 */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { replaceDate } from '../../functions/testing/replace-date.ts';
import { delayMilliseconds } from '../../shared/lib/time.ts';
import type { Duration } from '../../shared/lib/time.ts';
import { webClock, webIds } from '../../shared/lib/web-ports.ts';
import { START_MS } from './conditions.ts';

type Database = Pick<pg.Pool, 'query'>;

const PAUSED_SLOWDOWN = 100;
/** `test_clock.random` stores millionths. */
const MILLION = 1_000_000;
const REAL_RANDOM = -1;

/** What `random()` returns, so each retry waits half of its longest backoff. */
export const JITTER = 0.5;

/**
 * Gives a database the test clock, running, and the fixed jitter. Call it as a superuser, and before `migrate`, because the
 * defaults of columns keep the function that they were created with.
 */
export async function installTestClock(database: Database): Promise<void> {
  const origin = new Date().toISOString();
  await database.query(`
    create schema test_clock;
    create sequence test_clock.offset_us minvalue -9000000000000000000;
    create sequence test_clock.added_jobs;
    create sequence test_clock.slowdown;
    create sequence test_clock.random minvalue ${REAL_RANDOM};
    select setval('test_clock.offset_us', 0), setval('test_clock.added_jobs', 1), setval('test_clock.slowdown', 1),
      setval('test_clock.random', ${JITTER * MILLION});
    grant usage on schema test_clock to public;
    grant select on all sequences in schema test_clock to public;

    alter function pg_catalog.clock_timestamp rename to real_clock_timestamp;
    alter function pg_catalog.statement_timestamp rename to real_statement_timestamp;
    alter function pg_catalog.transaction_timestamp rename to real_transaction_timestamp;
    alter function pg_catalog.now rename to real_now;
    alter function pg_catalog.random() rename to real_random;

    -- Declared stable, so that now() stays stable, and the planner can use it in an index scan. Postgres would search its
    -- built-in functions by name for a copy of this one, in each statement.
    alter function pg_catalog.pg_sequence_last_value stable;
    create function test_clock.read(regclass) returns bigint stable return pg_sequence_last_value($1);
    create function test_clock.ahead_us() returns bigint stable
      return test_clock.read('test_clock.offset_us') + test_clock.read('test_clock.added_jobs');
    -- In SQL, this body would be copied into every plan that reads the clock, and be prepared again for each execution.
    create function test_clock.show(p_real timestamptz, p_offset_us bigint default null) returns timestamptz
      language plpgsql stable as $$
      begin
        return timestamptz '${origin}'
          + make_interval(secs => date_part('epoch', p_real - '${origin}') / test_clock.read('test_clock.slowdown'))
          + make_interval(secs => coalesce(p_offset_us, test_clock.ahead_us()) / 1e6::float8);
      end $$;

    create function pg_catalog.clock_timestamp() returns timestamptz volatile
      return test_clock.show(real_clock_timestamp());
    create function pg_catalog.statement_timestamp() returns timestamptz stable
      return test_clock.show(real_statement_timestamp());
    create function pg_catalog.transaction_timestamp() returns timestamptz stable
      return test_clock.show(real_transaction_timestamp(), nullif(current_setting('test_clock.offset_us', true), '')::bigint);
    create function pg_catalog.now() returns timestamptz stable return transaction_timestamp();
    create function pg_catalog.random() returns float8 volatile
      return coalesce(nullif(test_clock.read('test_clock.random'), ${REAL_RANDOM}) / ${MILLION}::float8, real_random());

    create function test_clock.count_job() returns trigger language plpgsql security definer
      as $$ begin perform nextval('test_clock.added_jobs'); return null; end $$;

    create function test_clock.advance(p_by interval) returns bigint volatile
      return setval('test_clock.offset_us', test_clock.read('test_clock.offset_us') + (extract(epoch from p_by) * 1e6)::bigint);
    -- Goes a millisecond beyond the time, because JavaScript and our JSON cut off microseconds.
    create function test_clock.advance_to(p_at timestamptz) returns bigint volatile strict
      return test_clock.advance(greatest(p_at + interval '1 millisecond' - clock_timestamp(), interval '0'));
  `);
}

/** Sets the clock of a database to the time that `Date` shows, and fixes the jitter. Call it while no statement runs. */
export async function startClock(database: Database, speed: 'paused' | 'running'): Promise<void> {
  // A running clock gets the distance from the real time, because this statement may take a while to arrive.
  const now =
    speed === 'paused'
      ? `to_timestamp(${Date.now() / 1000})`
      : `real_statement_timestamp() + make_interval(secs => ${shiftedMs / 1000})`;
  await database.query(`
    select setval('test_clock.slowdown', ${speed === 'paused' ? PAUSED_SLOWDOWN : 1}), setval('test_clock.random', ${JITTER * MILLION});
    select test_clock.advance(${now} - statement_timestamp())`);
}

/**
 * Stops the clock of a migrated database at the time that it shows. Call it while no statement runs.
 *
 * From now on, adding a job takes a microsecond. Each job of a batch is due that much after the one before it, so without this
 * the last ones would not be due yet.
 */
export async function pauseClock(database: Database): Promise<void> {
  await database.query(
    'create or replace trigger count_job after insert on leasehold.jobs for each row execute function test_clock.count_job()',
  );
  await setSlowdown(database, PAUSED_SLOWDOWN);
}

/** Lets the clock go on at the real speed, from the time that it shows. Call it while no statement runs. */
export function resumeClock(database: Database): Promise<void> {
  return setSlowdown(database, 1);
}

async function setSlowdown(database: Database, slowdown: number): Promise<void> {
  await database.query(`
    do $$
    declare
      v_shown constant timestamptz := clock_timestamp();
    begin
      perform setval('test_clock.slowdown', ${slowdown});
      perform test_clock.advance(v_shown - clock_timestamp());
    end $$`);
  await copyToDate(database);
}

/**
 * Lets time pass in the database. A number is milliseconds, and a negative one moves the clock back.
 *
 * @example await advanceClock(db.pool, '31 s');
 */
export async function advanceClock(database: Database, time: Duration | number): Promise<void> {
  await database.query(`select test_clock.advance($1 * interval '1 millisecond')`, [toMs(time)]);
  await copyToDate(database);
}

let shiftedMs = 0;
let isDateFixed = false;

/**
 * Lets time pass in the database, and for `Date` in this process until the next reset. It fires no timer. Use it for long
 * times, because the database rejects an id whose time is a day away from its clock.
 */
export async function advanceAllClocks(database: Database, time: Duration | number): Promise<void> {
  await advanceClock(database, time);
  shiftedMs += toMs(time);
  if (shared === undefined) setDate(() => realNow() + shiftedMs);
}

const realNow = Date.now;
let shared: Database | undefined;

/**
 * Makes `Date` in this process show the clock of this database, paused or running, until the next reset. It fires no timer.
 * Use it where the product compares both clocks, or the test does.
 */
export async function shareClock(database: Database): Promise<void> {
  shared = database;
  await copyToDate(database);
}

async function copyToDate(database: Database): Promise<void> {
  if (database !== shared) return;
  const { rows } = await database.query<{ real: number; shown: number; slowdown: number }>(
    `select date_part('epoch', real_statement_timestamp()) * 1000 as real, date_part('epoch', statement_timestamp()) * 1000 as shown,
       test_clock.read('test_clock.slowdown')::int as slowdown`,
  );
  const { real = 0, shown = 0, slowdown = 1 } = rows[0] ?? {};
  setDate(() => Math.floor(shown + (realNow() - real) / slowdown));
}

const RealDate = Date;

/** Without an argument, `Date` is the real one again. */
function setDate(now?: () => number): void {
  globalThis.Date = RealDate;
  if (now) replaceDate(now);
}

/** Lets `Date` start at the fixed date. `file-setup.ts` calls it before each test file. */
export function useFixedDate(): void {
  isDateFixed = true;
  // Tests pause time by stopping `Date`. With the real monotonic clock, leases would keep running down.
  delete webClock.monotonic;
  restartDate();
}

/**
 * Gives `Date` the real time until the test file ends. Call it first if another process uses the database, because the database
 * rejects an id whose time is a day away from its clock.
 */
export function useRealDate(): void {
  isDateFixed = false;
  restartDate();
}

/** Undoes all moves of `Date`. */
export function restartDate(): void {
  // Ids keep ascending if the clock goes back by a few seconds, so they would show the previous test's time. A long step back
  // makes both generators forget it.
  setDate(() => 1);
  webIds.uuidv7();
  uuidv7();
  shared = undefined;
  shiftedMs = isDateFixed ? START_MS - realNow() : 0;
  setDate(isDateFixed ? () => realNow() + shiftedMs : undefined);
}

function toMs(time: Duration | number): number {
  return typeof time === 'number' ? time : delayMilliseconds(time);
}

/**
 * Lets time pass until the latest time that a query returns has just gone by. It never moves the clock back.
 *
 * @throws if the query returns no time
 * @example await advanceClockTo(db.pool, 'select retry_until from leasehold.job_state where job_id = $1', [jobId]);
 */
export async function advanceClockTo(
  database: Database,
  query: string,
  values: readonly unknown[] = [],
): Promise<void> {
  const { rows } = await database.query<{ offset_us: string | null }>(
    `select test_clock.advance_to(max(t.at)) as offset_us from (${query}) t (at)`,
    [...values],
  );
  if (rows[0]?.offset_us === null) throw new Error(`This query returned no time: ${query}`);
  await copyToDate(database);
}

/** Like `advanceClockTo`, and it moves `Date` as `advanceAllClocks` does. */
export async function advanceAllClocksTo(
  database: Database,
  query: string,
  values: readonly unknown[] = [],
): Promise<void> {
  const { rows } = await database.query<{ ms: number | null }>(
    `select ceil(date_part('epoch', max(t.at) - clock_timestamp()) * 1000) + 1 as ms from (${query}) t (at)`,
    [...values],
  );
  const ms = rows[0]?.ms ?? undefined;
  if (ms === undefined) throw new Error(`This query returned no time: ${query}`);
  await advanceAllClocks(database, Math.max(ms, 0));
}

/** The time in the database, in milliseconds since 1970. */
export async function readClock(database: Database): Promise<number> {
  const { rows } = await database.query<{ now: Date }>('select clock_timestamp() as now');
  return Number(rows[0]?.now);
}

/** Begins a transaction whose `now()` stays when the clock moves, as it does in Postgres. It takes its snapshot at once. */
export async function beginAtClock(client: pg.PoolClient, isolation: string): Promise<void> {
  await client.query(`begin isolation level ${isolation}`);
  await client.query(
    `select set_config('test_clock.offset_us', test_clock.ahead_us()::text, true)`,
  );
}

/** Sets what `random()` returns, from 0 to below 1. With `'real'` it is random, for a test of a distribution. */
export async function setRandom(database: Database, value: number | 'real'): Promise<void> {
  await database.query(`select setval('test_clock.random', $1)`, [
    value === 'real' ? REAL_RANDOM : Math.round(value * MILLION),
  ]);
}

/** An option of `leasehold()` for tests without code outside of steps. Otherwise `runDue` idles for 3 s after each suspension. */
export const NO_GRACE = { suspendGrace: '0 s' } as const;
