/** Pages through a bulk action on the jobs that match a filter. Used by the dashboard and the command line. */
import type { ActionResponse, DryRun } from '../api/actions.ts';

/**
 * Calls `retryJobs` or `cancelJobs` repeatedly until all matching jobs are processed, because each call changes only a limited
 * number of jobs.
 *
 * @param total accumulates the results and the cursor. After an error, pass the same object again to resume from the failed page
 * @param send requests one page, and is responsible for the request's idempotency key
 * @param shouldContinue called between pages. Return false to stop
 */
export async function resolveMatching(
  total: ActionResponse,
  send: (cursor: string | undefined) => Promise<ActionResponse>,
  shouldContinue: () => boolean,
): Promise<void> {
  do {
    const part = await send(total.next_cursor);
    if (part.preview)
      throw new Error(
        'The service unexpectedly treated this request as a dry run, so the request changed no jobs. Check that the client and the service use the same Leasehold version.',
      );
    total.count += part.count;
    if (part.undos !== undefined) total.undos = (total.undos ?? 0) + part.undos;
    total.results.push(...part.results);
    total.next_cursor = part.next_cursor;
  } while (total.next_cursor !== undefined && shouldContinue());
}

export function toDryRun({ count, preview }: ActionResponse): DryRun {
  if (preview === undefined)
    throw new Error(
      'The service did not treat this request as a dry run, so it may have changed jobs. Check the jobs, and that the client and the service use the same Leasehold version.',
    );
  return { count, ...preview };
}
