/** `leasehold/client`: adds jobs from other services, over HTTP, as plain JSON, and watches one job. */
import type * as Watching from '../../shared/client/watch.ts';

export { createClient } from '../../shared/client/client.ts';
export type { Client } from '../../shared/client/client.ts';
export type { ClientOptions } from '../../shared/client/connection.ts';
export { LeaseholdApiError } from '../../shared/client/connection.ts';
export type { WatchedJob, WatchError, WatchOptions } from '../../shared/client/watch.ts';
export type { WatchToken } from '../../shared/output/tokens.ts';

/**
 * Follows one job until it has succeeded, was cancelled or is dead. It yields all that is known so far, at first and after each
 * change. It reconnects by itself. Its code loads on first use, so a service that only adds jobs does not pay for it.
 *
 * @param token what `jobs.watchToken` has returned
 * @throws {WatchError} if the token has expired and there is no `refresh`, or the job does not exist
 * @example for await (const { progress, text } of watch(token)) show(progress, text);
 */
export const watch: typeof Watching.watch = async function* (...args) {
  yield* (await import('../../shared/client/watch.ts')).watch(...args);
};
