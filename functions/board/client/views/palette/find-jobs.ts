import type { ApiInput } from '../../../../../shared/client/connection.ts';
import type { JobSearchPage, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import type { Call } from '../../problem.ts';

export interface FoundJobs {
  /** Dead jobs first, then the newest. */
  readonly jobs: readonly JobSummary[];
  /** Older jobs have not been searched. Null: all jobs have. */
  readonly backTo: string | null;
  readonly done: boolean;
}

const SHOWN_JOBS = 6;
/** Each request searches a part of the jobs. The Jobs page can search further. */
export const MAX_REQUESTS = 20;

/** Searches from the newest job backwards, and yields all that it has found after each request. */
export async function* findJobs(
  call: Call,
  search: string,
  signal: AbortSignal,
): AsyncGenerator<FoundJobs> {
  const read = (query: ApiInput<'listJobs'>): Promise<JobSearchPage> =>
    call('listJobs', { search, limit: SHOWN_JOBS, ...query }, { signal });
  // Ask for dead jobs separately, or newer jobs of the same customer would hide them.
  const [dead, first] = await Promise.all([read({ state: 'dead' }), read({})]);
  const found = new Map(dead.jobs.map((job) => [job.id, job]));
  for (let page = first, requests = 2; ; requests += 1) {
    for (const job of page.jobs) found.set(job.id, job);
    const cursor = found.size < SHOWN_JOBS && requests < MAX_REQUESTS ? page.next_cursor : null;
    const jobs = [...found.values()].toSorted(
      (left, right) => Number(right.state === 'dead') - Number(left.state === 'dead'),
    );
    yield { jobs: jobs.slice(0, SHOWN_JOBS), backTo: page.searched_back_to, done: cursor === null };
    if (cursor === null) return;
    page = await read({ cursor });
  }
}
