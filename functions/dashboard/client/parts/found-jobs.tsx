/** For views that show a few jobs of a filter, and have no button that searches further. */
import { call } from '../dashboard-state.ts';
import { useResource } from '../hooks.ts';
import { readJobs, type JobQuery, type ReadJobs } from '../read-jobs.ts';
import { Moment } from './parts.tsx';

export function useJobs(query: JobQuery) {
  return useResource([query], { load: (signal) => readJobs(call, query, { signal }) });
}

/** Says so if a search gave up. Of several, it names the one that got least far. */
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
