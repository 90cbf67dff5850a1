/** Runs the `enqueue` hooks of middleware. `leasehold/client` loads this only if it has such a hook. */
import { LeaseholdError } from '../lib/errors.ts';

/** The half of a `Middleware` that sees new jobs. */
export interface EnqueueMiddleware {
  /**
   * Runs around each job that your code adds. Set headers, and call `next`, which writes the job. If you throw before that, or
   * never call it, no job of the call is added. Jobs that are added together are written when all have called `next`.
   */
  enqueue?(job: AddingJob, next: () => Promise<void>): unknown;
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

export interface Addable {
  readonly id?: string | undefined;
  readonly type: string;
  readonly queue?: string | undefined;
  readonly payload?: unknown;
  readonly headers?: object | undefined;
}

export async function addWithHooks<Job extends Addable, Stored>(
  chain: readonly EnqueueMiddleware[],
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

export function missingNext(hook: 'enqueue' | 'run'): LeaseholdError {
  return new LeaseholdError(
    'config_invalid',
    `The "${hook}" hook of a middleware ended without calling next(). Return next(), or throw.`,
  );
}
