/**
 * Middleware: the app's own code around adding a job, and around each attempt. It usually carries something from a request to
 * the handler, such as a tenant or a trace, in the headers of the job.
 *
 * This file has the types, and `addThrough`, which every way to add a job from code calls. `shared/worker/run-hooks.ts` has the
 * other half.
 */
import { LeaseholdError } from '../lib/errors.ts';
import type { AttemptContext, Env, HandlerJob } from './context.ts';

/**
 * An entry of `use`. The first entry is the outermost: it begins first, and ends last.
 *
 * @example
 * const tenants: Middleware = {
 *   enqueue: (job, next) => {
 *     job.headers['tenant'] = tenant.getStore();
 *     return next();
 *   },
 *   run: (job, ctx, next) => tenant.run(job.headers['tenant'], next),
 * };
 */
export interface Middleware {
  /**
   * Runs around each job that your code adds. Set headers, and call `next`, which writes the job. If you throw before that, or
   * never call it, no job of the call is added. Jobs that are added together are written when all have called `next`.
   */
  enqueue?(job: AddingJob, next: () => Promise<void>): unknown;
  /**
   * Runs around each attempt. `next` checks the payload and calls the handler. It rejects only if the attempt has failed, and
   * catching that error does not save the job. What you throw counts as if the handler had thrown it. If you never call `next`,
   * the attempt fails. After `next`, you have up to 5 seconds.
   *
   * @param job its payload is as it was stored, and not checked yet
   */
  run?(job: HandlerJob<unknown>, ctx: MiddlewareContext, next: () => Promise<AttemptEnd>): unknown;
}

/** A job that is about to be added. Only changes to `headers` are stored. */
export interface AddingJob {
  readonly id: string;
  readonly type: string;
  /** Undefined only in `leasehold/client`, if the deployment chooses the queue. */
  readonly queue: string | undefined;
  /** As JSON, so a `Date` is text. */
  readonly payload: unknown;
  /** Starts with the caller's own headers. Up to 8 KiB as JSON. Undefined values are left out. */
  readonly headers: Record<string, string | undefined>;
}

/** What a `run` hook may use. A pull worker has no `env`. */
export type MiddlewareContext = Pick<AttemptContext, 'signal' | 'log' | 'timeLeftMs'> & {
  readonly env: Env | undefined;
};

/** How an attempt ended, if it has not failed. */
export type AttemptEnd =
  | { readonly outcome: 'returned'; readonly result: unknown }
  /** The job continues later: it sleeps, snoozes, pauses, or waits for a signal, its children or a person. */
  | { readonly outcome: 'waiting' }
  /** The job was cancelled, its lease was lost, or the process stops. */
  | { readonly outcome: 'stopped' };

/** The middleware that has one kind of hook, outermost first. Undefined: there is none, and the caller takes its plain way. */
export type Chain = readonly Middleware[] | undefined;

export function pickChain(use: Chain, hook: keyof Middleware): Chain {
  const chain = use?.filter((one) => one[hook] !== undefined);
  return chain?.length ? chain : undefined;
}

interface Addable {
  readonly id?: string | undefined;
  readonly type: string;
  readonly queue?: string | undefined;
  readonly payload?: unknown;
  readonly headers?: object | undefined;
}

/** Passes each job through the `enqueue` hooks, and calls `store` once with all of them. Without hooks, it only calls `store`. */
export function addThrough<Job extends Addable, Stored>(
  chain: Chain,
  jobs: readonly Job[],
  store: (jobs: readonly Job[]) => Promise<Stored>,
): Promise<Stored> {
  return chain === undefined ? store(jobs) : addWithHooks(chain, jobs, store);
}

async function addWithHooks<Job extends Addable, Stored>(
  chain: readonly Middleware[],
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
            // `stored` exists one tick later.
            await Promise.resolve();
            return void (await stored);
          }
          let inner: Promise<void> | undefined;
          await chain[at]?.enqueue?.(adding, () => {
            // A hook may not await it, and an unhandled rejection would end the process.
            (inner ??= enter(at + 1)).catch(() => undefined);
            return inner;
          });
          if (inner === undefined) throw missingNext('enqueue');
          // A hook cannot hide that the job was not added.
          await inner;
        };
        const running = enter(0);
        running.catch(reject);
        hooks.push(running);
      }),
  );
  // This runs in the caller's asynchronous context, and not in that of some job's hooks.
  const stored: Promise<Stored> = Promise.all(arrivals).then(store);
  await Promise.allSettled([stored, ...hooks]);
  await Promise.all(hooks);
  return await stored;
}

export function missingNext(hook: keyof Middleware): LeaseholdError {
  return new LeaseholdError(
    'config_invalid',
    `The "${hook}" hook of a middleware ended without calling next(). Return next(), or throw.`,
  );
}
