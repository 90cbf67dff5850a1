// This wrapper is kept out of client.ts. Otherwise a bundler without code splitting would always bundle watch.ts with the client.
import type { SentResult } from '../jobs/job-status.ts';
import type { WatchToken } from '../output/tokens.ts';
import type { WatchedJob, WatchOptions } from './watch.ts';

/**
 * Follows a job until it succeeds, is cancelled or fails permanently. Yields a full snapshot at the start and after each change,
 * and reconnects automatically. The implementation is loaded on first use, so a service that only adds jobs never loads it.
 *
 * @param token the result of `jobs.watchToken`
 * @throws {WatchError} if the token has expired and there is no `refresh`, or the job does not exist
 * @example for await (const { progress, text } of watch(token)) show(progress, text);
 */
export async function* watch<J>(
  token: WatchToken<J>,
  options?: WatchOptions,
): AsyncGenerator<WatchedJob<SentResult<J>>, void> {
  yield* (await import('./watch.ts')).watch(token, options);
}
