/** Pages through a bulk action on the jobs that match a filter. Used by the dashboard and the command line. */
import type { ActionResponse, BackfillResponse, DryRun } from '../api/actions.ts';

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

/**
 * Calls `rerunJobs` until the backfill is whole, and adds up the responses.
 *
 * @param onPage called between pages, with the number of jobs that were added so far
 */
export async function sendBackfill(
  send: (cursor: string | undefined) => Promise<BackfillResponse>,
  onPage: (count: number) => void,
): Promise<BackfillResponse> {
  let total = await send(undefined);
  while (total.next_cursor !== undefined) {
    onPage(total.count);
    const part = await send(total.next_cursor);
    const skipped = { ...total.skipped };
    for (const [outcome, count] of Object.entries(part.skipped))
      skipped[outcome] = (skipped[outcome] ?? 0) + count;
    total = {
      ...part,
      count: total.count + part.count,
      results: [...total.results, ...part.results],
      skipped,
      ordered: total.ordered + part.ordered,
    };
  }
  return total;
}

/** Returns how many of a dry run's matches the backfill would run again. */
export function countReruns({ count, skipped }: BackfillResponse): number {
  return Object.values(skipped).reduce((left, some) => left - some, count);
}

export function toDryRun({ count, preview }: ActionResponse): DryRun {
  if (preview === undefined)
    throw new Error(
      'The service did not treat this request as a dry run, so it may have changed jobs. Check the jobs, and that the client and the service use the same Leasehold version.',
    );
  return { count, ...preview };
}
