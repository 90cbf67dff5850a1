/** Tells `jobs.enqueue` and `jobs.publish` which job calls them, and whether a replay would repeat them (`shared/worker/adders.ts`). */
import { createAsyncScope } from '../lib/web-ports.ts';
import { pickChain } from './middleware.ts';
import type { Chain } from './middleware.ts';

/** Returns what the caller gets instead, if the call must not run. */
type Check = (verb: 'enqueue' | 'publish', args: unknown[]) => Promise<never> | undefined;

/** Set in the code of a handler. A step has no `check`, because it is not replayed. Hooks and other jobs run in `exit`. */
export const currentHandler = /* @__PURE__ */ createAsyncScope<{
  readonly jobId: string;
  readonly check?: Check;
}>();

/** Returns the `enqueue` hooks of an app, which may add jobs of their own whoever has caused them to run. */
export function pickEnqueueHooks(use: Chain['hooks']): Chain['hooks'] {
  return pickChain(use, 'enqueue')?.map((one) => ({
    enqueue: (job, next) => currentHandler.exit(() => one.enqueue?.(job, next)),
  }));
}
