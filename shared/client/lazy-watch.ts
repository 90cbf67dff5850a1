// Not in client.ts, because a bundler without code splitting would then count watch.ts as a part of the client.
import type { JobResult } from '../jobs/job-status.ts';
import type { WatchToken } from '../output/tokens.ts';
import type { WatchedJob, WatchOptions } from './watch.ts';

/**
 * Follows one job until it succeeds, is cancelled or dies. It yields a full snapshot at the start and after each change, and
 * reconnects automatically. Its code loads on first use, so a service that only adds jobs does not pay for it.
 *
 * @param token the result of `jobs.watchToken`
 * @throws {WatchError} if the token has expired and there is no `refresh`, or the job does not exist
 * @example for await (const { progress, text } of watch(token)) show(progress, text);
 */
export async function* watch<J>(
  token: WatchToken<J>,
  options?: WatchOptions,
): AsyncGenerator<WatchedJob<JobResult<J>>, void> {
  yield* (await import('./watch.ts')).watch(token, options);
}
