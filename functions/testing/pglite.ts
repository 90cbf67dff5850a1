/**
 * `createTestQueue` connects the app's real `jobs` object, for any platform, to PGlite. Nothing starts jobs automatically.
 *
 * PGlite is Postgres compiled to WebAssembly, and it gets the time from `Date`. So advancing `Date` also advances the database's
 * clock, and delays, retries, sleeps, rate limits and schedules all work without any test-only code.
 */
import type { NodeJobs } from '../platforms/node/leasehold.ts';
import { useTestHost } from '../platforms/node/test-host.ts';
import { readAppId } from '../../shared/database/app-id.ts';
import { createSql, PARSERS } from '../../shared/database/driver.ts';
import { DatabaseFailure } from '../../shared/database/errors.ts';
import type { RunDueResult } from '../../shared/dispatch/run-due.ts';
import type { OnError } from '../../shared/handlers/context.ts';
import type { JobDetails } from '../../shared/jobs/job-status.ts';
import { noSuchJob } from '../../shared/jobs/keys.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import { delayMilliseconds } from '../../shared/lib/time.ts';
import type { Duration } from '../../shared/lib/time.ts';
import { webClock, webRandom, webTimer } from '../../shared/lib/web-ports.ts';
import { migrationSql } from '../platforms/node/migrations/sql.ts';
import { completeTask } from './complete-task.ts';
import { replaceDate } from './replace-date.ts';
import { serveNeon } from './neon.ts';
import type { PGliteDatabase } from './neon.ts';

export interface TestQueueOptions {
  /** The `env` that is passed to jobs. Default: `process.env`. */
  readonly env?: object;
}

export type TestJob = JobDetails;

export interface TestQueue {
  /** Runs all due jobs one at a time, including any due jobs that they add. */
  runDue(): Promise<RunDueResult>;
  /**
   * Lets time pass, and runs each job, retry and cron when it becomes due on the way, in order.
   * Returns the sums of those runs. Timers such as `setTimeout` don't fire any earlier.
   */
  advance(time: Duration): Promise<RunDueResult>;
  /** Moves `Date` and the database's clock without running any job, as an outage of that length would. */
  skip(time: Duration): void;
  /**
   * Finishes a task of a board, or a job that needs a person, as whoever took it would. A parent
   * that waits for it goes on at the next `runDue` or `advance`.
   *
   * @param job an id, the result of `enqueue`, or an entry of `list`
   * @throws {LeaseholdError} `not_found`, or `invalid_request` if the app runs the job itself, if it
   * isn't due or has ended, or if the result breaks the schema of `returns`
   */
  complete(job: string | { readonly id: string }, result?: unknown): Promise<void>;
  /** Returns all jobs, oldest first, with their state, payload, result and error. */
  list(): Promise<TestJob[]>;
  /** Closes PGlite, restores `Date` and Neon's driver, and reconnects `jobs` to its original host. */
  close(this: void): Promise<void>;
}

/**
 * Installs Leasehold's schema in PGlite, and connects `jobs` to it until you call `close`. Every
 * query of Neon's HTTP driver goes there too, whatever its URL. Jobs run only when you call
 * `runDue` or `advance`, and an error that a handler throws is printed to the console.
 *
 * @param jobs the result of `leasehold()`, for any host. Don't call its `start`
 * @throws {LeaseholdError} `config_invalid` for an invalid job or setting, or inside a Worker
 * @example
 * const queue = await createTestQueue(jobs, new PGlite());
 * await jobs.enqueue(sendTips, { to }, { delay: '3 days' });
 * expect(await queue.advance('3 days')).toMatchObject({ succeeded: 1 });
 */
export async function createTestQueue(
  jobs: Pick<NodeJobs, 'runDue' | 'get'>,
  database: PGliteDatabase,
  { env = process.env }: TestQueueOptions = {},
): Promise<TestQueue> {
  if (globalThis.navigator?.userAgent === 'Cloudflare-Workers')
    throw new LeaseholdError(
      'config_invalid',
      "createTestQueue cannot run inside a Worker. Run these tests in Node, without Cloudflare's Vitest plugin. The app can still import leasehold/cloudflare.",
    );
  const { deps, restoreHost } = useTestHost(jobs, createPGliteSql(database), env, printError);
  const { sql, handlers } = deps;
  // With random jitter, a retry would now and then be due within the same `runDue`.
  const migration = await migrationSql({ schema: sql.schema });
  await database.exec(migration.replaceAll(/\brandom\(\)/g, '0.5::float8'));
  // Cache the app id now, because creating a watch token needs it. PGlite has only one connection, so querying the id while a
  // transaction is open would deadlock.
  await readAppId(deps);
  // This runs no jobs, but stores the schedules and limits that the code declares.
  await jobs.runDue({ stopAfter: '0 s' });

  const restoreNeon = await serveNeon(database);
  let resetDate: (() => void) | undefined;
  let skippedMs = 0;
  const realNow = Date.now;
  const runDue = () => jobs.runDue({ concurrency: 1 });
  const skip = (ms: number): void => {
    skippedMs += ms;
    resetDate ??= replaceDate(() => realNow() + skippedMs);
  };
  return {
    runDue,
    advance: async (time) => await advance(delayMilliseconds(time), runDue, skip),
    skip: (time) => skip(delayMilliseconds(time)),
    complete: async (job, result) => {
      const task = await jobs.get(typeof job === 'string' ? job : job?.id);
      if (task === undefined) throw noSuchJob();
      await completeTask({ sql, handlers }, task, result);
    },
    list: async () => {
      const rows = await sql.query<{ id: string }>(
        'select id from leasehold.jobs order by created_at, id',
        [],
      );
      return await Promise.all(rows.map(async ({ id }) => (await jobs.get(id)) as TestJob));
    },
    close: async () => {
      restoreHost();
      restoreNeon();
      // Close PGlite before restoring `Date`. Otherwise its timers would wait for the real clock to reach the shifted time.
      await database.close().finally(() => resetDate?.());
    },
  };
}

/**
 * Only the skipped time counts against `ms`, and not the time that jobs take. Otherwise advancing
 * three days would stop just before the end of the third one-day sleep.
 */
async function advance(
  ms: number,
  runDue: TestQueue['runDue'],
  skip: (stepMs: number) => void,
): Promise<RunDueResult> {
  const sums = { succeeded: 0, failed: 0, other: 0 };
  for (let leftMs = ms; ;) {
    const { nextRunAt, ...counts } = await runDue();
    for (const name of ['succeeded', 'failed', 'other'] as const) sums[name] += counts[name];
    if (leftMs === 0) return { ...sums, nextRunAt };
    const stepMs = Math.min(leftMs, Math.max(1, Number(nextRunAt ?? Infinity) - Date.now()));
    skip(stepMs);
    leftMs -= stepMs;
  }
}

/** The log leaves an error's message out, because in production it may hold personal data. */
function printError(...[error, { type, attempt }]: Parameters<OnError>): void {
  // oxlint-disable-next-line no-console -- it prints the stack and the cause, which a log line lacks
  console.error(`The job "${type}" threw in attempt ${attempt}:`, error);
}

function createPGliteSql(database: PGliteDatabase): Sql {
  const parsers = Object.fromEntries(PARSERS);
  return createSql(
    async (text, values) => {
      const result = await database
        .query(text, [...values], { parsers })
        .catch((thrown: unknown) => {
          throw new DatabaseFailure(thrown, { redact: (message) => message });
        });
      return result.rows;
    },
    { clock: webClock, timer: webTimer, random: webRandom, log: console },
  );
}
