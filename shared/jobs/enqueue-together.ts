/**
 * Batches enqueues into one statement if they target the same queue in the same event loop iteration. A batch never waits for an
 * earlier statement to finish. If the database rejects a job, the batcher resends each job separately.
 */
import { createBatcher, MAX_SHARED_BYTES } from '../lib/batcher.ts';
import type { Batcher } from '../lib/batcher.ts';
import { utf8Bytes } from '../lib/json.ts';
import type { Sql, Timer } from '../lib/ports.ts';
import { createNonce } from '../lib/web-ports.ts';
import { onlyIf } from './cancel-guard.ts';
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
 *
 * @param sql the connection to use if the job is sent alone
 * @param adderId the running job that calls `ctx.enqueue`, if any. `sql` must then be wrapped in `unlessCancelled`
 * @param isOfJob true if a running job makes the call, so that `sql` outlasts an outage
 */
export type EnqueueTogether = (
  job: NewJob,
  sql: Sql,
  adderId?: string,
  isOfJob?: boolean,
) => Promise<EnqueuedJob>;

interface Call {
  readonly job: NewJob;
  readonly adderId: string | undefined;
  readonly isOfJob: boolean | undefined;
}

/** @param defer schedules a callback to run after the tasks that are already queued on the event loop */
export function createEnqueueTogether(
  { sql, timer }: { readonly sql: Sql; readonly timer: Timer },
  defer: (run: () => void) => void,
): EnqueueTogether {
  /**
   * Keep one batcher per queue, so that a blocked queue doesn't delay the others. An enqueue can block if its queue is new and
   * another open transaction is also creating it. Running jobs have their own batchers, because their calls wait out an
   * outage, and other calls may have to fail fast.
   */
  const batchers = new Map<string, Batcher<Call, EnqueuedJob | undefined>>();
  const endTurn = (flush: () => void): void =>
    defer(() => {
      batchers.clear();
      flush();
    });
  /** Returns no rows if the jobs have to be sent alone. */
  const send = async (calls: Call[]): Promise<(EnqueuedJob | undefined)[]> => {
    if (calls.length === 1) return [];
    const adderIds = calls.flatMap(({ adderId }) => adderId ?? []);
    const guarded = adderIds.length > 0 ? unlessAnyCancelled(sql, adderIds) : sql;
    const batch = { jobs: calls.map(({ job }) => job), ...APP };
    if (!calls[0]?.isOfJob) return await enqueueBatch(guarded, batch);
    // Each running job has its own deadline for resending, so after any failure their calls go on alone.
    return await enqueueBatch(tryOnce(guarded), batch).catch(() => []);
  };

  return async (given, alone, adderId, isOfJob) => {
    // If a batch commits but its response is lost, the job may be resent alone. With the same nonce, it still counts as `created`.
    const job = { nonce: createNonce(), ...given };
    const bytes = utf8Bytes(JSON.stringify(job));
    if (bytes > MAX_SHARED_BYTES || ALONE.some((field) => job[field] !== undefined))
      return await enqueue(alone, { job, ...APP });
    const key = `${isOfJob} ${adderId === undefined} ${job.queue}`;
    const batcher = batchers.get(key) ?? createBatcher(timer, endTurn, send);
    batchers.set(key, batcher);
    return (
      (await batcher({ job, adderId, isOfJob }, bytes)) ?? (await enqueue(alone, { job, ...APP }))
    );
  };
}

/** Wraps `sql` so that the driver doesn't resend a statement. */
function tryOnce(sql: Sql): Sql {
  let tries = 0;
  const beforeTry = (): void => {
    if (tries++ > 0) throw new Error('The statement failed.');
  };
  return {
    ...sql,
    query: (text, values, options) => sql.query(text, values, { ...options, beforeTry }),
  };
}

/** Wraps `sql` so that a statement does nothing and returns no rows if any of these jobs is cancelled, locked or gone. */
function unlessAnyCancelled(sql: Sql, jobIds: readonly string[]): Sql {
  return onlyIf(
    sql,
    (ids) => `leasehold.lock_uncancelled(${ids}::jsonb)`,
    JSON.stringify(jobIds),
    () => [],
  );
}
