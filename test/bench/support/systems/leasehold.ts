import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { migrate } from '../../../../infra/migrate.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import type { BenchDatabase, BenchServer } from '../bench-database.ts';
import { fillDue, fillParked, finishDue } from '../fill-leasehold.ts';
import { BATCH_SIZE, directSql, leaseholdCalls, plainSql, QUEUE } from './leasehold-calls.ts';
import type { Calls } from './leasehold-calls.ts';
import type { ManyClaimed, OpenOptions, QueueSystem, WorkOptions } from './queue-system.ts';

const BLOCKED_KEY = 'blocked';
const DAY_SECONDS = 86_400;
const EMPTY_REST_MS = 5;

const CLIENTS = {
  'two-call': twoCallClient,
  batched: batchClient,
  unprepared: twoCallClient,
};

/**
 * `two-call`: claim and complete in two calls. `batched`: claim
 * many jobs in one call, and complete them in another. `unprepared`: two calls as they are sent through a pooler or over HTTP.
 */
export type LeaseholdForm = keyof typeof CLIENTS;

/** Calls the Leasehold routines with `pg`. */
export async function openLeasehold(
  server: BenchServer,
  form: LeaseholdForm = 'two-call',
  options: OpenOptions = {},
): Promise<QueueSystem> {
  const database = await server.database(`leasehold_${options.database ?? form}`);
  await migrate({ connectionString: database.url, log: () => undefined });
  return leaseholdOn(database, form);
}

/** All forms may use the same database, and then share its backlog. */
export function leaseholdOn(database: BenchDatabase, form: LeaseholdForm): QueueSystem {
  return {
    name: `Leasehold, ${form}`,
    database,
    fill: (count, options = {}) => fillDue(database, { queue: QUEUE, count, ...options }),
    pending: async () => {
      const { rows } = await database.pool.query<{ count: number }>(
        `select count(*)::int from leasehold.job_state where queue = $1 and lane between 1 and 4 and run_at <= clock_timestamp()`,
        [QUEUE],
      );
      return rows[0]?.count ?? 0;
    },
    work: (options) =>
      withClients(database, options.clients, (connection, owner) =>
        CLIENTS[form](
          leaseholdCalls(
            connection,
            owner,
            (form === 'unprepared' ? plainSql : directSql)(connection),
          ),
          options,
        ),
      ),
    claimMany: (count) => claimMany(database.pool, count),
    enqueue: (count) => enqueueJobs(database, count),
    finish: (count) => finishDue(database, QUEUE, count),
    blockKey: (count) => blockKey(database, count),
    settle: () => database.settle(),
    close: () => database.drop(),
  };
}

async function claimMany(pool: pg.Pool, count: number): Promise<ManyClaimed> {
  const client = await pool.connect();
  try {
    const calls = leaseholdCalls(client, 'bench-many');
    const begun = performance.now();
    const jobs = await calls.claimBatch(count);
    const ms = performance.now() - begun;
    if (jobs.length > 0) await calls.completeBatch(jobs);
    return { jobs: jobs.length, ms };
  } finally {
    client.release();
  }
}

/** Leases the first job of the key for a day, so that the jobs after it stay parked. */
async function blockKey(database: BenchDatabase, count: number): Promise<void> {
  const settings = JSON.stringify({ lease_seconds: 3600, max_run_seconds: DAY_SECONDS });
  await database.pool.query('select leasehold.configure_queue($1, $2, $3)', [
    QUEUE,
    settings,
    'bench',
  ]);
  await enqueueJobs(database, 1, () => ({ ordering_key: BLOCKED_KEY }));
  const first = await leaseholdCalls(database.pool, 'holder').claim();
  if (first === undefined) throw new Error('The first job of the blocked key was not claimed.');
  await fillParked(database, { queue: QUEUE, key: BLOCKED_KEY, count });
}

/** Adds `count` jobs in one call. `more` gives further fields for each job, such as keys or a delay. */
export async function enqueueJobs(
  database: BenchDatabase,
  count: number,
  more?: (index: number) => Partial<NewJob>,
): Promise<void> {
  const jobs = Array.from({ length: count }, (_, index) => ({
    id: uuidv7(),
    queue: QUEUE,
    type: 'bench',
    payload: {},
    ...more?.(index),
  }));
  await enqueueBatch(plainSql(database.pool), { jobs, actor: 'bench' });
}

async function twoCallClient(calls: Calls, { signal, onJob, onEmpty }: WorkOptions): Promise<void> {
  while (!signal.aborted) {
    const begun = performance.now();
    const job = await calls.claim();
    const claimMs = performance.now() - begun;
    if (job === undefined) {
      onEmpty?.(claimMs);
      await rest(signal);
      continue;
    }
    await calls.complete(job);
    onJob({ claimMs, totalMs: performance.now() - begun });
  }
}

async function batchClient(calls: Calls, { signal, onJob, onEmpty }: WorkOptions): Promise<void> {
  while (!signal.aborted) {
    const begun = performance.now();
    const jobs = await calls.claimBatch(BATCH_SIZE);
    if (jobs.length === 0) {
      onEmpty?.(performance.now() - begun);
      await rest(signal);
      continue;
    }
    await calls.completeBatch(jobs);
    for (let done = 0; done < jobs.length; done += 1) onJob({});
  }
}

/** Runs `use` on `count` connections at a time, and closes them afterwards. */
async function withClients(
  database: BenchDatabase,
  count: number,
  use: (client: pg.Client, owner: string) => Promise<void>,
): Promise<void> {
  const clients = await Promise.all(Array.from({ length: count }, () => database.connect()));
  try {
    await Promise.all(clients.map((client, index) => use(client, `bench-${index}`)));
  } finally {
    await Promise.all(clients.map((client) => client.end()));
  }
}

async function rest(signal: AbortSignal): Promise<void> {
  if (signal.aborted) return;
  await new Promise((resolve) => setTimeout(resolve, EMPTY_REST_MS));
}
