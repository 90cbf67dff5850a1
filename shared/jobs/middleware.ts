/**
 * Middleware: the app's own code around adding a job, and around each attempt. It usually carries something from a request to
 * the handler, such as a tenant or a trace, in the headers of the job.
 *
 * Every way to add a job from code calls `addThrough`. `shared/worker/run-hooks.ts` has the other half, and context.ts the type
 * `Middleware`.
 */
import type { Addable, EnqueueMiddleware } from './enqueue-hooks.ts';

/** The middleware with an `enqueue` hook, outermost first. Undefined: there is none, and the caller takes its plain way. */
export type Chain = readonly EnqueueMiddleware[] | undefined;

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
  chain: Chain,
  jobs: readonly Job[],
  store: (jobs: readonly Job[]) => Promise<Stored>,
): Promise<Stored> {
  if (chain === undefined) return store(jobs);
  return import('./enqueue-hooks.ts').then(({ addWithHooks }) => addWithHooks(chain, jobs, store));
}
