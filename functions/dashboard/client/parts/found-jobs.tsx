/** Loads the first few jobs that match a filter, for views that have no button to continue the search. */
import { call } from '../dashboard-state.ts';
import { useResource } from '../hooks.ts';
import { readJobs, type JobQuery, type ReadJobs } from '../read-jobs.ts';
import { Moment } from './parts.tsx';

export function useJobs(query: JobQuery) {
  return useResource([query], { load: (signal) => readJobs(call, query, { signal }) });
}

/**
 * Shows how far back in time a search got, if it gave up before it had checked all jobs. If several searches gave up, shows the
 * search that covered the least time.
 */
export function SearchGap({ of }: { readonly of: readonly (ReadJobs | undefined)[] }) {
  const at = of
    .flatMap((found) => (found?.gaveUp && found.searched_back_to) || [])
    .toSorted()
    .at(-1);
  return at ? (
    <p class="small quiet">
      Only searched back to <Moment at={at} />. Older jobs may match too.
    </p>
  ) : null;
}
