import type { HandlerJob } from '../handler.ts';
import type { JobContext } from '../job-context.ts';
import type { Steps } from '../steps/steps.ts';

/** One job, as `runBatch` gets it. Its outcome is saved when `runBatch` ends. */
export interface BatchJob<Payload> extends HandlerJob<Payload> {
  /** What `run` would get for this job, such as its own `signal`, `log` and `finish`. It has no steps, because one job would stop all others. */
  readonly context: Omit<JobContext, keyof Steps<unknown> | 'transaction' | 'batch'>;
  /** This job succeeds with this result, even if `runBatch` throws later. */
  succeed(result?: unknown): void;
  /** This job ends as if its `run` had thrown the error. `PermanentError`, `Snooze` and the others work too. */
  fail(error: unknown): void;
}

/** What the whole batch may use. `signal` fires when all of its jobs must stop, and `progress` counts for all of them. */
export type BatchContext = Pick<
  JobContext,
  'env' | 'enqueue' | 'signal' | 'progress' | 'timeLeftMs'
>;

/** Does the work of many jobs. Jobs without an outcome of their own succeed when it returns, and fail when it throws. */
export type RunBatch<Output> = (
  jobs: readonly BatchJob<Output>[],
  context: BatchContext,
  // oxlint-disable-next-line typescript/no-explicit-any -- as for `Run`
) => any;

/** One call of `runBatch`. It starts when each of its jobs has joined or left. */
export interface BatchCall {
  /** Waits for the call. Then it returns or throws, as `run` would for this job. */
  join(
    runBatch: RunBatch<unknown>,
    job: HandlerJob<unknown>,
    context: JobContext,
  ): Promise<unknown>;
  /** Stops waiting for a job, for example because its payload is invalid. */
  leave(jobId: string): void;
}

export function createBatchCall(jobIds: readonly string[]): BatchCall {
  const missing = new Set(jobIds);
  const joined = new Map<string, BatchJob<unknown>>();
  let start: () => void;
  const ready = new Promise<void>((resolve) => {
    start = resolve;
  });
  let call: Promise<unknown> | undefined;
  const leave = (jobId: string): void => {
    missing.delete(jobId);
    if (missing.size === 0) start();
  };
  return {
    leave,
    join: async (runBatch, job, context) => {
      let outcome = undefined as { result: unknown } | { error: unknown } | undefined;
      joined.set(job.id, {
        ...job,
        context,
        succeed: (result) => void (outcome = { result }),
        fail: (error) => void (outcome = { error }),
      });
      leave(job.id);
      await ready;
      // A job that was stopped while it waited is not part of the call.
      context.signal.throwIfAborted();
      call ??= callWith(
        runBatch,
        jobIds.flatMap((id) => joined.get(id) ?? []),
        context,
      );
      await call.catch((error: unknown) => (outcome ??= { error }));
      if (outcome !== undefined && 'error' in outcome) throw outcome.error;
      return outcome?.result;
    },
  };
}

async function callWith(
  runBatch: RunBatch<unknown>,
  joined: readonly BatchJob<unknown>[],
  { env, enqueue, timeLeftMs }: JobContext,
): Promise<void> {
  const jobs = joined.filter((job) => !job.context.signal.aborted);
  const contexts = jobs.map((job) => job.context);
  const stop = new AbortController();
  for (const { signal } of contexts) {
    signal.addEventListener('abort', () => {
      if (contexts.every((context) => context.signal.aborted)) stop.abort(signal.reason);
    });
  }
  const progress: JobContext['progress'] = (marker) => {
    for (const context of contexts) context.progress(marker);
  };
  await runBatch(jobs, { env, enqueue, timeLeftMs, progress, signal: stop.signal });
}
