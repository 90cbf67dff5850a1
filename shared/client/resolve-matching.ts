/** The loop behind bulk retries and discards, for the dashboard and the command line. */
import type { DryRun, Resolved } from '../api/escalation.ts';

/**
 * One call of `retryMatching` or `discardMatching` changes a limited number of jobs. This repeats it until all are done.
 *
 * @param total receives the sum and the cursor. After an error, pass it again to continue with the part that failed
 * @param send makes one call, and chooses its idempotency key
 * @param shouldContinue is called between two parts
 */
export async function resolveMatching(
  total: Resolved,
  send: (cursor: string | undefined) => Promise<DryRun | Resolved>,
  shouldContinue: () => boolean,
): Promise<void> {
  do {
    const part = await send(total.next_cursor);
    if ('dry_run' in part) throw new Error('The service responded with a dry run.');
    total.resolved += part.resolved;
    total.jobs.push(...part.jobs);
    total.next_cursor = part.next_cursor;
  } while (total.next_cursor !== undefined && shouldContinue());
}
