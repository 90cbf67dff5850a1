/** Follows the cursor of `listJobs`. A request searches for only 100 ms, so a short or empty page need not be the last. */
import type { ApiInput } from '../../../shared/client/connection.ts';
import type { JobSearchPage } from '../../../shared/jobs/schemas.ts';
import type { ApiCaller } from './problem.ts';

/** For one page of jobs; each further page that is wanted adds a request. Without a bound, a filter that matches nothing would read the whole history. */
export const MAX_REQUESTS = 20;

export type JobQuery = ApiInput<'listJobs'> & { readonly limit: number };

/** The jobs of all pages so far, with the cursor of the last one. */
export interface ReadJobs extends JobSearchPage {
  /** The search ended with too few jobs, although older ones may match. The view must say how far back it looked. */
  readonly gaveUp: boolean;
}

interface ReadOptions {
  readonly signal: AbortSignal;
  /** Default: the query's `limit`. Pages are kept whole so that the cursor skips nothing, so the result can have more jobs. */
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
