/**
 * `runBatch`: one call of a handler for many jobs.
 *
 * Each job still has its own attempt, with its own lease, context and report. Where the attempt would call `run`, it joins
 * the batch call and waits. When the last job has joined, `runBatch` starts. `succeed` and `fail` then end the wait of one
 * job, just as if its `run` had returned or thrown.
 */
import type {
  BatchContext,
  BatchJob,
  HandlerJob,
  JobContext,
  RunBatch,
} from '../handlers/context.ts';

/** One call of `runBatch`. It starts when each of its jobs has joined or left. */
export interface BatchCall {
  /**
   * Waits until the job has an outcome, or the call ends. Then it returns or throws, as `run` would for this job.
   *
   * @param signal the context's signal. It is passed separately, because reading `context.signal` counts as a read by the
   *   handler
   */
  join(
    runBatch: RunBatch<unknown>,
    job: HandlerJob<unknown>,
    context: JobContext,
    signal?: AbortSignal,
  ): Promise<unknown>;
  /** The jobs for which the handler has called `succeed`. */
  readonly succeeded: ReadonlySet<string>;
  /** Stops waiting for a job, for example because its payload is invalid. */
  leave(jobId: string): void;
  /** Ends when the call does, and never rejects. Undefined: it is not running. */
  running(): Promise<unknown> | undefined;
}

interface OpenJob {
  readonly job: BatchJob<unknown>;
  readonly signal: AbortSignal;
  readonly resolve: (result?: unknown) => void;
}

/** @param stopping once it has fired, the call does not begin, and its jobs throw the reason */
export function createBatchCall(jobIds: readonly string[], stopping?: AbortSignal): BatchCall {
  /** The jobs that have neither joined nor left. */
  const missing = new Set(jobIds);
  /** The jobs that have joined, and have no outcome yet. */
  const open = new Map<string, OpenJob>();
  const succeeded = new Set<string>();
  const stop = new AbortController();
  let start: (() => void) | undefined;
  let running: Promise<unknown> | undefined;
  const leave = (jobId: string): void => {
    if (missing.delete(jobId) && missing.size === 0) start?.();
  };
  const call = async (
    runBatch: RunBatch<unknown>,
    { env, enqueue, publish, timeLeftMs }: JobContext,
  ) => {
    // A job that was stopped while it waited is not part of the call.
    for (const { job, signal } of open.values()) if (signal.aborted) job.fail(signal.reason);
    const joined = jobIds.flatMap((id) => open.get(id) ?? []);
    const jobs = joined.map(({ job }) => job);
    const progress: JobContext['progress'] = (...args) => {
      for (const job of jobs) job.context.progress(...args);
    };
    const context: BatchContext = {
      env,
      enqueue,
      publish,
      timeLeftMs,
      progress,
      get signal() {
        // The handler may now return early because of a signal, and each job's attempt must know that.
        for (const job of jobs) void job.context.signal;
        return stop.signal;
      },
    };
    try {
      stopping?.throwIfAborted();
      if (jobs.length > 0) await runBatch(jobs, context);
      for (const { job, resolve } of joined) if (open.delete(job.id)) resolve();
    } catch (error) {
      for (const job of jobs) job.fail(error);
    }
  };
  return {
    leave,
    running: () => running,
    succeeded,
    join: (runBatch, job, context, signal = context.signal) =>
      new Promise((resolve, reject) => {
        const batchJob: BatchJob<unknown> = {
          ...job,
          context,
          succeed: (result) => {
            if (!open.delete(job.id)) return;
            succeeded.add(job.id);
            resolve(result);
          },
          fail: (error) => {
            if (open.delete(job.id)) reject(error as Error);
          },
        };
        open.set(job.id, { job: batchJob, signal, resolve });
        // The signal of the batch fires when all of its open jobs must stop. A missing job may still join.
        signal.addEventListener('abort', () => {
          const isLast = [...open.values()].every((other) => other.signal.aborted);
          if (isLast && missing.size === 0) stop.abort(signal.reason);
        });
        start ??= () => {
          running = call(runBatch, context).then(() => (running = undefined));
        };
        leave(job.id);
      }),
  };
}
