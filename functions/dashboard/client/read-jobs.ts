/** Pages through `listJobs`. Each request only searches for 100 ms, so a short or empty page isn't necessarily the last. */
import type { ApiInput } from '../../../shared/client/connection.ts';
import type { JobSearchPage } from '../../../shared/jobs/schemas.ts';
import type { ApiCaller } from './problem.ts';

/**
 * The maximum number of requests to make to fill one page of jobs. A caller that wants several pages gets one more request per
 * extra page. Without a limit, a filter that matches nothing would scan the entire history.
 */
export const MAX_REQUESTS = 20;

export type JobQuery = ApiInput<'listJobs'> & { readonly limit: number };

/** The jobs from all pages read so far, with the last page's cursor. */
export interface ReadJobs extends JobSearchPage {
  /**
   * True if the search hit its request limit before it found enough jobs. Older jobs may still match, so the view must show how
   * far back the search went.
   */
  readonly gaveUp: boolean;
}

interface ReadOptions {
  readonly signal: AbortSignal;
  /**
   * How many jobs to find. Default: the query's `limit`. The result may have more, because we keep the whole last page. The
   * cursor points to the end of that page, so any jobs that we cut off would be skipped.
   */
  readonly wanted?: number;
  readonly onPage?: (found: ReadJobs) => void;
}

/** Reads pages until it has enough jobs, reaches the oldest job, or gives up. */
export async function readJobs(
  call: ApiCaller,
  query: JobQuery,
  { signal, wanted = query.limit, onPage }: ReadOptions,
): Promise<ReadJobs> {
  let jobs: JobSearchPage['jobs'] = [];
  let { cursor } = query;
  for (let left = MAX_REQUESTS + Math.floor((wanted - 1) / query.limit); ; left -= 1) {
    const page = await call('listJobs', { ...query, cursor }, { signal });
    jobs = [...jobs, ...page.jobs];
    const next = jobs.length < wanted ? page.next_cursor : null;
    const found = { ...page, jobs, gaveUp: next !== null && left <= 1 };
    onPage?.(found);
    if (next === null || found.gaveUp) return found;
    cursor = next;
  }
}
