/** The loop behind a write by a filter, for the dashboard and the command line. */
import type { ActionResponse, DryRun } from '../api/actions.ts';

/**
 * One call of `retryJobs` or `cancelJobs` changes a limited number of jobs. This repeats it until all are done.
 *
 * @param total receives the sum and the cursor. After an error, pass it again to continue with the part that failed
 * @param send makes one call, and chooses its idempotency key
 * @param shouldContinue is called between two parts
 */
export async function resolveMatching(
  total: ActionResponse,
  send: (cursor: string | undefined) => Promise<ActionResponse>,
  shouldContinue: () => boolean,
): Promise<void> {
  do {
    const part = await send(total.next_cursor);
    if (part.preview) throw new Error('The service responded with a dry run.');
    total.count += part.count;
    if (part.undos !== undefined) total.undos = (total.undos ?? 0) + part.undos;
    total.results.push(...part.results);
    total.next_cursor = part.next_cursor;
  } while (total.next_cursor !== undefined && shouldContinue());
}

export function toDryRun({ count, preview }: ActionResponse): DryRun {
  if (preview === undefined) throw new Error('The service changed jobs in a dry run.');
  return { count, ...preview };
}
