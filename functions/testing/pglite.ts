/**
 * `createTestQueue`: the app's own `jobs`, on any platform, with PGlite as their database and without anything that starts work.
 *
 * PGlite is Postgres in WebAssembly, and reads its time from `Date`. So moving `Date` moves the clock of the database too, and
 * delays, retries, sleeps, rates and schedules need no code for tests.
 */
import type { NodeJobs } from '../platforms/node/leasehold.ts';
import { useTestHost } from '../platforms/node/test-host.ts';
import { readAppId } from '../../shared/database/app-id.ts';
import { createSql, PARSERS } from '../../shared/database/driver.ts';
import { DatabaseFailure } from '../../shared/database/errors.ts';
import type { RunDueResult } from '../../shared/dispatch/run-due.ts';
import type { JobDetails } from '../../shared/jobs/job-status.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import { delayMilliseconds } from '../../shared/lib/time.ts';
import type { Duration } from '../../shared/lib/time.ts';
import { webClock, webRandom, webTimer } from '../../shared/lib/web-ports.ts';
import { migrationSql } from '../platforms/node/migrations/sql.ts';
import { replaceDate } from './replace-date.ts';

/** What we use of `PGlite` from `@electric-sql/pglite`. */
export interface PGliteDatabase {
  exec(text: string): Promise<unknown>;
  close(): Promise<unknown>;
  query(text: string, values?: unknown[], options?: object): Promise<{ readonly rows: unknown[] }>;
}

export interface TestQueueOptions {
  /** What jobs get as `env`. Default: `process.env`. */
  readonly env?: object;
}

export type TestJob = JobDetails;

export interface TestQueue {
  /** Runs all jobs that are due, one at a time, and those that they add. */
  runDue(): Promise<RunDueResult>;
  /** Moves `Date` and the clock of the database forward. It runs no job, and fires no timer. */
  skip(time: Duration): void;
  /** Returns all jobs, the oldest first, with their state, payload, result and error. */
  list(): Promise<TestJob[]>;
  /** Closes PGlite, restores `Date`, and reconnects `jobs` to its original host. */
  close(this: void): Promise<void>;
}

/**
 * Installs the schema in PGlite, and lets `jobs` use it until `close`. A job then runs only in `runDue`.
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
  const { ports, restoreHost } = useTestHost(jobs, createPGliteSql(database), env);
  const { sql } = ports;
  await database.exec(await migrationSql({ schema: sql.schema }));
  // PGlite has one connection, so a watch token in a transaction would wait for the first read for ever.
  await readAppId(ports);
  // This writes the schedules and limits of the code.
  await jobs.runDue({ stopAfter: '0 s' });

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
      // First, because its timers would wait for the shifted time.
      await database.close().finally(() => resetDate?.());
    },
  };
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
