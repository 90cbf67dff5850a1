import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { migrate } from '../../../../infra/migrate.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { BenchDatabase, BenchServer } from '../bench-database.ts';
import { fillDue, finishDue } from '../fill-leasehold.ts';
import { directSql, leaseholdCalls, plainSql, QUEUE } from './leasehold-calls.ts';
import type { Calls } from './leasehold-calls.ts';
import type { ManyClaimed, QueueSystem, WorkOptions } from './queue-system.ts';

export const OURS = 'Leasehold, two-call';
const EMPTY_REST_MS = 5;

/** Calls the Leasehold routines with `pg`: one call to claim a job, and one to complete it. */
export async function openLeasehold(server: BenchServer, name = OURS): Promise<QueueSystem> {
  const database = await server.database(name.toLowerCase());
  await migrate({ connectionString: database.url, log: () => undefined });
  return {
    name,
    database,
    fill: (count) => fillDue(database, QUEUE, count),
    pending: async () => {
      const { rows } = await database.pool.query<{ count: number }>(
        `select count(*)::int from leasehold.job_state where queue = $1 and lane between 1 and 4 and run_at <= clock_timestamp()`,
        [QUEUE],
      );
      return rows[0]?.count ?? 0;
    },
    work: (options) =>
      withClients(database, options.clients, (connection, owner) =>
        runClient(leaseholdCalls(connection, owner, directSql(connection)), options),
      ),
    claimMany: (count) => claimMany(database.pool, count),
    enqueue: (count) => enqueueJobs(database, count),
    finish: (count) => finishDue(database, QUEUE, count),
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

async function enqueueJobs(database: BenchDatabase, count: number): Promise<void> {
  const jobs = Array.from({ length: count }, () => ({
    id: uuidv7(),
    queue: QUEUE,
    type: 'bench',
    payload: {},
  }));
  await enqueueBatch(plainSql(database.pool), { jobs, actor: 'bench' });
}

async function runClient(calls: Calls, { signal, onJob }: WorkOptions): Promise<void> {
  while (!signal.aborted) {
    const begun = performance.now();
    const job = await calls.claim();
    const claimMs = performance.now() - begun;
    if (job === undefined) {
      await rest(signal);
      continue;
    }
    await calls.complete(job);
    onJob(claimMs);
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
