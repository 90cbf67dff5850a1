/** The jobs that wait for other code, grouped by where they have stopped. */
import { PROBLEM_ADVICE } from '../../../../shared/health/problems.ts';
import type { JobSummary } from '../../../../shared/jobs/schemas.ts';
import { MAX_PAGE_SIZE } from '../../../../shared/lib/limits.ts';
import { call, may, overview } from '../dashboard-state.ts';
import { getEvents, useReloads, useResource } from '../hooks.ts';
import { distinctNames, plural } from '../parts/format.ts';
import { Button, Failure, Link, NeedsScope } from '../parts/parts.tsx';
import { describeCodeWait, State } from '../parts/state.tsx';
import { readJobs } from '../read-jobs.ts';
import { jobPath, pathTo, type Filters } from '../router.ts';
import { askGoOnAll } from './job/actions.ts';

/** Statistics don't count these jobs, so we group this many of each queue's newest. */
const MAX_JOBS = 1000;

export function WaitingForCode({ filter }: { readonly filter: Filters }) {
  const { type, fingerprint } = filter;
  const queues = (overview.value?.queues ?? [])
    .filter(({ name, delayed_by }) => delayed_by['code'] && name === (filter['queue'] ?? name))
    .map(({ name }) => name)
    .toSorted();
  const query = { type, fingerprint, waiting_for: 'code', limit: MAX_PAGE_SIZE } as const;
  const loaded = useResource([queues, query], {
    load: (signal) =>
      Promise.all(
        queues.map((queue) => readJobs(call, { ...query, queue }, { signal, wanted: MAX_JOBS })),
      ),
  });
  useReloads(loaded, getEvents(['released', 'retried', 'cancelled']));
  const groups = (loaded.value ?? []).flatMap(({ jobs, next_cursor }) =>
    [...Map.groupBy(jobs, (job) => `${job.type} ${job.last_error?.fingerprint}`).values()].map(
      (same) => ({ jobs: same, hasMore: next_cursor !== null }),
    ),
  );
  if (groups.length === 0) return <Failure error={loaded.error} retry={loaded.reload} />;
  return (
    <section aria-label="Waiting for code">
      <div class="band-head">
        <h2>Waiting for code</h2>
        <span class="quiet">{groups.length}</span>
      </div>
      <p class="section quiet">
        {PROBLEM_ADVICE.waiting_for_code}. <NeedsScope />
      </p>
      <ul class="groups">
        {groups.map(
          ({ jobs: [job, ...others], hasMore }) =>
            job && <Group key={job.id} job={job} count={others.length + 1} hasMore={hasMore} />,
        )}
      </ul>
    </section>
  );
}

function Group(props: {
  readonly job: JobSummary;
  readonly count: number;
  readonly hasMore: boolean;
}) {
  const { job, count, hasMore } = props;
  const { queue, type } = job;
  const filter = { queue, type, fingerprint: job.last_error?.fingerprint, waiting_for: 'code' };
  return (
    <li class="group">
      <div class="group-row">
        <State look="late">{''}</State>
        <div class="group-what">
          <h3>
            <Link to={jobPath(job.id)}>{describeCodeWait(job)}</Link>
          </h3>
          <p class="small quiet">{distinctNames(queue, type)}</p>
        </div>
        <div class="group-trend" />
        <p class="group-count">
          <Link to={pathTo('jobs', filter)}>{plural(count, 'job', 'jobs', hasMore)}</Link>
        </p>
        <p class="group-seen" />
        <div class="group-do">
          {may('operate') && <Button onClick={() => void askGoOnAll(job)}>Retry anyway</Button>}
        </div>
      </div>
    </li>
  );
}
