/**
 * Lets `jobs.enqueue` and `jobs.publish` find out which job is calling them, and whether a replay would repeat the call. See
 * `shared/worker/adders.ts`.
 */
import { createAsyncScope } from '../lib/web-ports.ts';
import { pickChain } from './middleware.ts';
import type { Chain } from './middleware.ts';

/** Returns undefined if the call may proceed. Otherwise it returns a promise to give the caller in place of the result. */
type Check = (verb: 'enqueue' | 'publish', args: unknown[]) => Promise<never> | undefined;

/**
 * The async context of the running handler. `check` is unset inside a step, because a finished step isn't rerun on replay. Hooks
 * and other jobs run outside this context, using `exit`.
 */
export const currentHandler = /* @__PURE__ */ createAsyncScope<{
  readonly jobId: string;
  readonly check?: Check;
}>();

/**
 * Applies the running handler's `check` to a call on `jobs`, except on Deno. After a handler imports a module, Deno runs incoming
 * requests in that handler's context, so the check would hang an unrelated request and fail the job.
 */
export const checkCaller: Check = (verb, args) =>
  'Deno' in globalThis ? undefined : currentHandler.get()?.check?.(verb, args);

/**
 * Returns the app's `enqueue` hooks, wrapped to run outside the handler's context. This lets a hook add jobs no matter what code
 * triggered it.
 */
export function pickEnqueueHooks(use: Chain['hooks']): Chain['hooks'] {
  return pickChain(use, 'enqueue')?.map((one) => ({
    enqueue: (job, next) => currentHandler.exit(() => one.enqueue?.(job, next)),
  }));
}
