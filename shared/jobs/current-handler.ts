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
 * The async context of the running handler. `check` catches `enqueue` and `publish` calls that a replay would repeat. It is unset
 * inside a step, because a replay skips finished steps. Hooks and other jobs use `exit` to run outside this context.
 */
export const currentHandler = /* @__PURE__ */ createAsyncScope<{
  readonly jobId: string;
  readonly check?: Check;
}>();

/**
 * If a handler is calling `jobs.enqueue` or `jobs.publish`, checks that a replay wouldn't repeat the call. This is disabled on
 * Deno, where a handler's async context leaks into incoming requests once the handler imports a module. The check would then hang
 * an unrelated request and fail the job.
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
