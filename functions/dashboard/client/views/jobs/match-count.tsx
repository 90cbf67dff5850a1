import { JOB_STATES } from '../../../../../shared/jobs/states.ts';
import { call, clock } from '../../dashboard-state.ts';
import { useReloads, useResource } from '../../hooks.ts';
import { plural, wholeNumber } from '../../parts/format.ts';
import { Button, Moment } from '../../parts/parts.tsx';
import type { Filters } from '../../router.ts';

/** Says how many jobs match a filter, by state. It always takes one line, so that no row moves. */
export function MatchCount({ filter }: { readonly filter: Filters }) {
  const counted = useResource([filter], {
    load: async (signal) => ({
      counts: await call('countJobs', filter, { signal }),
      at: new Date(clock.peek()).toISOString(),
    }),
  });
  const { value, error, loading, reload } = counted;
  // Without a tag, a count may read 100,000 jobs, which is too much to repeat after each change.
  useReloads(counted, ({ job_id }) => job_id !== null && 'tag' in filter && !value?.counts.capped);
  let text = error ? 'The jobs could not be counted.' : 'Counting …';
  if (value && !error) {
    const { total, capped } = value.counts;
    const states = JOB_STATES.filter((state) => !filter['state'] && value.counts[state] > 0);
    const parts = states.map((state) => `${wholeNumber(value.counts[state])} ${state}`);
    text = `${capped ? 'At least ' : ''}${plural(total, 'matching job')}`;
    if (parts.length > 0) text += `: ${parts.join(', ')}`;
  }
  return (
    <p class="match-count">
      <span title={text}>{text}</span>
      {value && !error && (
        <span class="quiet">
          as of <Moment at={value.at} />
        </span>
      )}
      {(value ?? error) !== undefined && (
        <Button class="link" onClick={() => loading || reload()}>
          Count again
        </Button>
      )}
    </p>
  );
}
