/** Groups the jobs of a claim into handler calls. */
import type { JobDefinition } from '../handlers/define-job.ts';
import type { QueueJobs } from '../handlers/registry.ts';
import type { ClaimedJob } from '../leases/store.ts';
import { MAX_CLAIM_BATCH } from '../lib/limits.ts';
import { isLastAttempt } from './ledger.ts';
import type { Queue } from './ledger.ts';

/** The jobs that are passed to a single handler call. */
export interface HandlerCall {
  readonly queue: Queue;
  /** Undefined if this deployment doesn't define the job type. */
  readonly definition: JobDefinition | undefined;
  readonly jobs: ClaimedJob[];
  readonly claimSentAt: number;
  /**
   * True if the call had to wait for a slot. A child job then checks for a cancel before it starts, because its parent may have
   * been cancelled during the wait.
   */
  hasWaited?: true;
}

/** Groups jobs into handler calls. Jobs with the same `runBatch` share a call, and every other job gets its own. */
export function toCalls(
  queue: Queue,
  jobs: readonly ClaimedJob[],
  claimSentAt: number,
): HandlerCall[] {
  const calls = new Map<object, HandlerCall>();
  for (const job of jobs) {
    const definition = queue.jobs.find(job.type);
    // Give a job its own call for its final retry, because another job in the batch may have caused its earlier failures.
    // The limits on crashes only count once the job has crashed. Otherwise `maxCrashes: 1` would split up every retried batch.
    const isLastRetry =
      job.attempt > 1 && (job.recovered ? isLastAttempt(job) : job.attempt >= job.max_attempts);
    const key = definition?.runBatch === undefined || isLastRetry ? job : definition;
    const call = calls.get(key);
    if (call === undefined) calls.set(key, { queue, definition, jobs: [job], claimSentAt });
    else call.jobs.push(job);
  }
  const all = [...calls.values()];
  adaptJobsPerCall(queue.jobs, all);
  return all;
}

/**
 * Adjusts how many jobs to claim next for a `runBatch` queue. The goal is one handler call per claim, because a claim reserves
 * only one slot.
 * - If the last claim's jobs fit in one call, request twice as many.
 * - If they were split across several calls, request only as many as the largest call got.
 */
function adaptJobsPerCall(queue: QueueJobs, calls: readonly HandlerCall[]): void {
  if (queue.jobsPerCall === undefined) return;
  queue.jobsPerCall =
    calls.length > 1
      ? Math.max(...calls.map(({ jobs }) => jobs.length))
      : Math.min(2 * queue.jobsPerCall, queue.batchSize ?? MAX_CLAIM_BATCH);
}
