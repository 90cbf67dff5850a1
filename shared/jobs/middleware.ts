/**
 * Middleware: the app's own code around adding a job, and around each attempt. It usually carries something from a request to
 * the handler, such as a tenant or a trace, in the headers of the job.
 *
 * Every way to add a job from code calls `addThrough`. `shared/worker/run-hooks.ts` has the other half, and
 * `shared/handlers/context.ts` the type `Middleware`.
 */
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import type { Logger } from '../lib/ports.ts';

/** The half of a `Middleware` that sees new jobs. */
export interface EnqueueMiddleware {
  /**
   * Wraps the adding of each job by your code. Set headers, then call `next` to write the job. If you throw first or never call `next`,
   * none of the jobs in that call are added. A list is written once the hook has called `next` for every job in it. If you throw after
   * the job is written, the error is only logged.
   */
  enqueue?(job: AddingJob, next: () => Promise<void>): unknown;
}

/** A job that is about to be added. Only changes to `headers` are stored. */
export interface AddingJob {
  readonly id: string;
  readonly type: string;
  /** Undefined only in a client, if the deployment chooses the queue. */
  readonly queue: string | undefined;
  /** The payload as JSON, so a `Date` is a string. */
  readonly payload: unknown;
  /** Starts with the caller's own headers. Up to 8 KiB as JSON. Undefined values are left out. */
  readonly headers: Record<string, string | undefined>;
}

interface Addable {
  readonly id?: string | undefined;
  readonly type: string;
  readonly queue?: string | undefined;
  readonly payload?: unknown;
  readonly headers?: object | undefined;
}

/** What a new job goes through. */
export interface Chain {
  /** The middleware with an `enqueue` hook, outermost first. */
  readonly hooks: readonly EnqueueMiddleware[] | undefined;
  /** Gets what a hook throws after its job is written. */
  readonly log?: Logger | undefined;
  /** Adds what the app sends with each job. */
  readonly stamp?: <Job extends Addable>(job: Job) => Job;
}

/** Returns the entries of `use` that have this hook, or undefined if none has. */
export function pickChain<Entry>(
  use: readonly Entry[] | undefined,
  hook: keyof Entry,
): Entry[] | undefined {
  const chain = use?.filter((one) => one[hook] !== undefined);
  return chain?.length ? chain : undefined;
}

/** Passes each job through the `enqueue` hooks, and calls `store` once with all of them. Without hooks, it only calls `store`. */
export function addThrough<Job extends Addable, Stored>(
  chain: Chain | undefined,
  jobs: readonly Job[],
  store: (jobs: readonly Job[]) => Promise<Stored>,
): Promise<Stored> {
  const all = chain?.stamp ? jobs.map(chain.stamp) : jobs;
  return chain?.hooks ? addWithHooks(chain, all, store) : store(all);
}

async function addWithHooks<Job extends Addable, Stored>(
  { hooks: chain = [], log }: Chain,
  jobs: readonly Job[],
  store: (jobs: readonly Job[]) => Promise<Stored>,
): Promise<Stored> {
  const hooks: Promise<void>[] = [];
  const arrivals = jobs.map(
    (job) =>
      new Promise<Job>((arrive, reject) => {
        const { id = '', type, queue, payload } = job;
        const adding = { id, type, queue, payload, headers: { ...job.headers } };
        const enter = async (at: number): Promise<void> => {
          if (at === chain.length) {
            arrive({ ...job, headers: { ...adding.headers } });
            // This may run synchronously, before `stored` is assigned below, so yield first.
            await Promise.resolve();
            return void (await stored);
          }
          let inner: Promise<void> | undefined;
          try {
            await chain[at]?.enqueue?.(adding, () => {
              // A hook may not await it, and an unhandled rejection would end the process.
              (inner ??= enter(at + 1)).catch(() => undefined);
              return inner;
            });
          } catch (error) {
            const isWritten = await inner?.then(() => true).catch(() => false);
            if (!isWritten) throw error;
            // The job is written, so only log the error. A caller that got it would add the job again.
            log?.warn('middleware_failed', { job_id: id, type, ...errorFields(error) });
          }
          if (inner === undefined) throw missingNext('enqueue');
          // If the write failed and the hook caught the error, the caller must still get it.
          await inner;
        };
        const running = enter(0);
        running.catch(reject);
        hooks.push(running);
      }),
  );
  // All jobs share one write. It starts here, so that it has the caller's async context, and not that of one job's hooks.
  const stored: Promise<Stored> = Promise.all(arrivals).then(store);
  await Promise.allSettled([stored, ...hooks]);
  await Promise.all(hooks);
  return await stored;
}

export function missingNext(hook: 'enqueue' | 'run'): LeaseholdError {
  return new LeaseholdError(
    'config_invalid',
    `The "${hook}" hook of a middleware ended without calling next(). Return next(), or throw.`,
  );
}
