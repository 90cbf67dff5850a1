import type { ComponentChild } from 'preact';

import type { WorkerList } from '../../../../shared/api/stats.ts';
import { describeProblem } from '../../../../shared/health/problems.ts';
import { clock, overview } from '../dashboard-state.ts';
import { getProblems } from '../health.ts';
import { getEvents, useReloads } from '../hooks.ts';
import { useWorkers } from '../parts/charts.tsx';
import { plural, secondsSince, shortId, wholeNumber } from '../parts/format.ts';
import { SearchGap, useJobs } from '../parts/found-jobs.tsx';
import { Answer, Columns, Head } from '../parts/page.tsx';
import { Ago, Failure, Link, LoadStatus, Moment } from '../parts/parts.tsx';
import { setbackText } from '../parts/state.tsx';
import { jobPath, pathTo, type Filters } from '../router.ts';
import { adviseOnNoWorker } from './queue/status.tsx';

const LATELY_SECONDS = 5 * 60;
const MAX_LOST_JOBS = 20;

type Row = WorkerList['workers'][number];

/**
 * The Workers page, which lists the workers that ran jobs recently. It doesn't say whether a worker is up or down. We can't know,
 * because idle workers don't send heartbeats.
 */
export function WorkersView({ query }: { readonly query: Filters }) {
  const { queue } = query;
  const workers = useWorkers(queue);
  return (
    <>
      <Head title={queue ? `Workers for ${queue}` : 'Workers'}>
        {queue && (
          <Link to={pathTo('workers')} class="button plain">
            Show all workers
          </Link>
        )}
      </Head>
      {queue && <NotStarting name={queue} />}
      <LoadStatus of={workers} />
      {workers.value && <Lists list={workers.value} queue={queue} />}
    </>
  );
}

/** Repeats the problem that leads to this page, with its job and what to do. */
function NotStarting({ name }: { readonly name: string }) {
  const problem = getProblems(overview.value, name).find(({ kind }) => kind === 'no_worker');
  const oldest = overview.value?.queues.find((queue) => queue.name === name)?.oldest_job;
  if (!problem) return null;
  return (
    <div class="note watch">
      <p>
        <b>{describeProblem(problem, clock.value)}.</b> {adviseOnNoWorker(name)}.{' '}
        {oldest && <Link to={jobPath(oldest.id)}>Open the oldest job</Link>}
      </p>
    </div>
  );
}

function Lists({ list, queue }: { readonly list: WorkerList; readonly queue: string | undefined }) {
  const { workers, versions, left_out, complete_until } = list;
  const now = clock.value;
  const active = workers.filter(
    ({ running, last_at }) => running > 0 || secondsSince(last_at, now) < LATELY_SECONDS,
  ).length;
  const count = plural(active, 'worker', 'workers', left_out > 0 && active === workers.length);
  return (
    <>
      <Answer>
        <strong>{active === 0 ? 'No worker' : count} ran jobs in the last 5 minutes.</strong>{' '}
        Workers are listed only after they have run a job.
      </Answer>
      <LostJobs queue={queue} />
      <Table
        title="Workers in the last 24 hours"
        rows={workers.toSorted((left, right) => right.first_at.localeCompare(left.first_at))}
      />
      {left_out > 0 && <p class="section quiet">Not shown: {plural(left_out, 'more worker')}.</p>}
      <Table
        title="Versions in the last 90 days"
        rows={versions.map((one) => ({ ...one, name: one.version, version: null }))}
      />
      {workers.length > 0 && versions.length === 0 && (
        <p class="section quiet">
          To see deployments here and in the charts, pass the <code>version</code> option to{' '}
          <code>leasehold()</code>.
        </p>
      )}
      {complete_until && (
        <p class="section watch">
          Counted up to <Moment at={complete_until} />. Later numbers are incomplete.
        </p>
      )}
    </>
  );
}

/** Lists the jobs whose workers stopped reporting while running them. */
function LostJobs({ queue }: { readonly queue: string | undefined }) {
  const now = clock.peek();
  const loaded = useJobs({ queue, lease: 'expired', limit: MAX_LOST_JOBS });
  useReloads(loaded, getEvents(['lease_expired'], queue));
  const { value, error, reload } = loaded;
  if (error !== undefined) return <Failure error={error} retry={reload} />;
  if (!value || (value.jobs.length === 0 && !value.gaveUp)) return null;
  return (
    <section class="section" aria-labelledby="lost-title">
      <div class="section-head">
        <h2 id="lost-title">Jobs that have lost their worker</h2>
        {value.next_cursor && !value.gaveUp && (
          <span class="small quiet">The newest {value.jobs.length}</span>
        )}
      </div>
      <ul class="list">
        {value.jobs.map((job) => (
          <li key={job.id}>
            <span class="clip">
              <Link to={jobPath(job.id)} class="name">
                {job.type}
              </Link>{' '}
              <code class="quiet">{shortId(job.id)}</code>
              <small class="clip">{setbackText(job, now)}</small>
            </span>
          </li>
        ))}
      </ul>
      <SearchGap of={[value]} />
    </section>
  );
}

const COLUMNS: Record<string, (row: Omit<Row, 'name' | 'version' | 'queues'>) => ComponentChild> = {
  Running: (row) => wholeNumber(row.running),
  Done: (row) => wholeNumber(row.done),
  'Failed attempts': (row) => wholeNumber(row.failed),
  'First job': (row) => <Ago at={row.first_at} />,
  'Last seen': (row) => (row.running > 0 ? 'now' : <Ago at={row.last_at} />),
};

function Table({ title, rows }: { readonly title: string; readonly rows: readonly Row[] }) {
  if (rows.length === 0) return null;
  return (
    <table class="table workers">
      <caption class="unseen">{title}</caption>
      <thead>
        <tr>
          <Columns texts={[title]} numbers={Object.keys(COLUMNS)} />
        </tr>
      </thead>
      <tbody>
        {rows.map(({ name, version, queues, ...row }) => (
          <tr key={name}>
            <td>
              <span class="name">{version ? name.slice(0, -version.length - 1) : name}</span>
              {version && ` · ${version}`}
              <div class="small quiet clip" title={queues.join(', ')}>
                {queues.join(', ')}
              </div>
            </td>
            {Object.entries(COLUMNS).map(([label, show]) => (
              <td key={label} class="num" data-label={label}>
                {show(row)}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
