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
import type { Sql } from '../../shared/lib/ports.ts';
import { delayMilliseconds } from '../../shared/lib/time.ts';
import type { Duration } from '../../shared/lib/time.ts';
import { webClock, webRandom, webTimer } from '../../shared/lib/web-ports.ts';
import { migrationSql } from '../platforms/node/migrations/sql.ts';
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
  /** Advances `Date` and the database's clock. It doesn't run any jobs or fire any timers. */
  skip(time: Duration): void;
  /** Returns all jobs, oldest first, with their state, payload, result and error. */
  list(): Promise<TestJob[]>;
  /** Closes PGlite, restores `Date` and Neon's driver, and reconnects `jobs` to its original host. */
  close(this: void): Promise<void>;
}

/**
 * Installs Leasehold's schema in PGlite, and connects `jobs` to it until you call `close`. Every
 * query of Neon's HTTP driver goes there too, whatever its URL. Jobs run only when you call
 * `runDue`, and an error that a handler throws is printed to the console.
 *
 * @param jobs the result of `leasehold()`, for any host. Don't call its `start`
 * @throws {LeaseholdError} `config_invalid` for an invalid job or setting
 * @example
 * const queue = await createTestQueue(jobs, new PGlite());
 * await jobs.enqueue(sendTips, { to }, { delay: '3 days' });
 * queue.skip('3 days');
 * expect(await queue.runDue()).toMatchObject({ succeeded: 1 });
 */
export async function createTestQueue(
  jobs: Pick<NodeJobs, 'runDue' | 'get'>,
  database: PGliteDatabase,
  { env = process.env }: TestQueueOptions = {},
): Promise<TestQueue> {
  const { ports, restoreHost } = useTestHost(jobs, createPGliteSql(database), env, printError);
  const { sql } = ports;
  await database.exec(await migrationSql({ schema: sql.schema }));
  // Cache the app id now, because creating a watch token needs it. PGlite has only one connection, so querying the id while a
  // transaction is open would deadlock.
  await readAppId(ports);
  // This runs no jobs, but stores the schedules and limits that the code declares.
  await jobs.runDue({ stopAfter: '0 s' });

  const restoreNeon = await serveNeon(database);
  let resetDate: (() => void) | undefined;
  let skippedMs = 0;
  const realNow = Date.now;
  return {
    runDue: () => jobs.runDue({ concurrency: 1 }),
    skip: (time) => {
      skippedMs += delayMilliseconds(time);
      resetDate ??= replaceDate(() => realNow() + skippedMs);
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
