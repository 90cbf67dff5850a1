/**
 * Middleware is app code that wraps each enqueue and each attempt. It typically uses job headers to pass context, such as a
 * tenant or a trace, from a request to the handler.
 *
 * This file runs the `enqueue` hooks, and every code path that adds a job goes through `addThrough`. The hooks around attempts
 * are in `shared/worker/run-hooks.ts`, and the `Middleware` type is in `shared/handlers/context.ts`.
 */
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import type { Logger } from '../lib/ports.ts';
import { withPlace } from './place.ts';
import type { Place } from './place.ts';

/** The part of a `Middleware` that runs when a job is added. */
export interface EnqueueMiddleware {
  /**
   * Called for each job that your code adds. Set headers, then call `next` to store the job.
   * - If you throw before calling `next`, or never call it, the job isn't added.
   * - If you throw after the job is stored, the error is only logged.
   * - A list of jobs is stored atomically, once you have called `next` for every job in it.
   */
  enqueue?(job: AddingJob, next: () => Promise<void>): unknown;
}

/** A job that is about to be added. Only changes to `headers` are stored. */
export interface AddingJob {
  readonly id: string;
  readonly type: string;
  /** The job's queue. Undefined only when an HTTP client adds the job and lets the server choose the queue. */
  readonly queue: string | undefined;
  /** The payload as JSON, so a `Date` is a string. */
  readonly payload: unknown;
  /** The job's headers, initially the ones that the caller passed. Up to 8 KiB as JSON. Undefined values are dropped. */
  readonly headers: Record<string, string | undefined>;
}

interface Addable {
  readonly id?: string | undefined;
  readonly type: string;
  readonly queue?: string | undefined;
  readonly payload?: unknown;
  readonly headers?: object | undefined;
}

/** The processing applied to each new job before it's stored. */
/** A build, and the name of its app. An app without a name has an empty string. */
export interface Author {
  readonly build: number;
  readonly build_app: string;
}

export interface Chain {
  /** The middleware with an `enqueue` hook, outermost first. */
  readonly hooks: readonly EnqueueMiddleware[] | undefined;
  /** Logs errors that a hook throws after the job was written. */
  readonly log?: Logger | undefined;
  /** The code that adds the jobs. A schedule stores it too, for the jobs that it will add. */
  readonly author?: Author;
  /** Adds the app's metadata, such as its `author`, to each job. */
  readonly stamp?: <Job extends Addable>(job: Job) => Job;
  /** Where a running job adds these jobs, if their idempotency keys should be derived from that. */
  readonly place?: Place | undefined;
}

/** Returns the middleware in `use` that implements `hook`, or undefined if there is none. */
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
  const stamped = chain?.stamp ? jobs.map(chain.stamp) : jobs;
  // This comes before the hooks, because they set headers that differ in each attempt, such as a trace id.
  const all = chain?.place ? withPlace(stamped, chain.place) : stamped;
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
            await stored;
            return;
          }
          let inner: Promise<void> | undefined;
          try {
            await chain[at]?.enqueue?.(adding, () => {
              // The hook might not await this promise, so mark it as handled. An unhandled rejection would crash the process.
              (inner ??= enter(at + 1)).catch(() => undefined);
              return inner;
            });
          } catch (error) {
            const isWritten = await inner?.then(() => true).catch(() => false);
            if (!isWritten) throw error;
            // The job is already written, so just log the error. If we threw, the caller would add the job again.
            log?.warn('middleware_failed', { job_id: id, type, ...errorFields(error) });
          }
          if (inner === undefined) throw missingNext('enqueue');
          // Propagate a failed write to the caller, even if the hook caught the error.
          await inner;
        };
        const running = enter(0);
        running.catch(reject);
        hooks.push(running);
      }),
  );
  // Store all the jobs in one write, once each job has passed through its hooks. We set up the write here so that it runs in the
  // caller's async context. If a hook's `next` started it, it would run in that hook's context.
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
