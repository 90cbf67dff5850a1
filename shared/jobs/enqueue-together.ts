/**
 * Batches enqueues into one statement if they target the same queue in the same event loop iteration. A batch never waits for an
 * earlier statement to finish. If the database rejects a job, the batcher resends each job separately.
 */
import { createBatcher, MAX_SHARED_BYTES } from '../lib/batcher.ts';
import type { Batcher } from '../lib/batcher.ts';
import { utf8Bytes } from '../lib/json.ts';
import type { Sql, Timer } from '../lib/ports.ts';
import { APP, enqueue, enqueueBatch } from './enqueue.ts';
import type { EnqueuedJob } from './enqueue.ts';
import type { NewJob } from './options.ts';

/**
 * Jobs with any of these options aren't batched. A job with a key may have to wait for that key's lock, which would hold up the
 * whole batch. A job with `run_at` would have that time shifted by a few microseconds.
 */
const ALONE = ['ordering_key', 'dedup_key', 'unique_key', 'debounce_key', 'run_at'] as const;

/**
 * Like `enqueue`, but batched. Use it only for a job whose id was just generated. If another open transaction had added the same
 * id, the whole batch would have to wait for that transaction.
 */
export type EnqueueTogether = (job: NewJob) => Promise<EnqueuedJob>;

/** @param defer schedules a callback to run after the tasks that are already queued on the event loop */
export function createEnqueueTogether(
  { sql, timer }: { readonly sql: Sql; readonly timer: Timer },
  defer: (run: () => void) => void,
): EnqueueTogether {
  /**
   * Keep one batcher per queue, so that a blocked queue doesn't delay the others. An enqueue can block if its queue is new and
   * another open transaction is also creating it.
   */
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
