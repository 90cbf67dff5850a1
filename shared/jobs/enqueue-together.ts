/**
 * Jobs that a process adds to one queue in the same turn of its event loop share a statement. None waits for an earlier statement.
 * If the database rejects one job, the batcher sends each alone.
 */
import { createBatcher, MAX_SHARED_BYTES } from '../lib/batcher.ts';
import type { Batcher } from '../lib/batcher.ts';
import { utf8Bytes } from '../lib/json.ts';
import type { Sql, Timer } from '../lib/ports.ts';
import { APP, enqueue, enqueueBatch } from './enqueue.ts';
import type { EnqueuedJob } from './enqueue.ts';
import type { NewJob } from './options.ts';

/** Not batched: a wait for a key's lock would delay the other jobs, and a batch shifts each `run_at` by microseconds. */
const ALONE = ['ordering_key', 'dedup_key', 'unique_key', 'debounce_key', 'run_at'] as const;

/** Adds a job as `enqueue` does. Its id must be new, because an open transaction with the same id would block the batch. */
export type EnqueueTogether = (job: NewJob) => Promise<EnqueuedJob>;

/** @param defer runs a function after all that is ready to run now */
export function createEnqueueTogether(
  { sql, timer }: { readonly sql: Sql; readonly timer: Timer },
  defer: (run: () => void) => void,
): EnqueueTogether {
  /** One batch per queue, because the first job of a queue waits for any open transaction that is creating that queue too. */
  const batchers = new Map<string, Batcher<NewJob, EnqueuedJob>>();
  const endTurn = (flush: () => void): void =>
    defer(() => {
      batchers.clear();
      flush();
    });
  const send = async (jobs: NewJob[]): Promise<EnqueuedJob[]> =>
    jobs.length === 1
      ? [await enqueue(sql, { job: jobs[0] as NewJob, ...APP })]
      : await enqueueBatch(sql, { jobs, ...APP });

  return (job) => {
    const bytes = utf8Bytes(JSON.stringify(job));
    if (bytes > MAX_SHARED_BYTES || ALONE.some((field) => job[field] !== undefined))
      return enqueue(sql, { job, ...APP });
    const batcher = batchers.get(job.queue) ?? createBatcher(timer, endTurn, send);
    batchers.set(job.queue, batcher);
    return batcher(job, bytes);
  };
}
