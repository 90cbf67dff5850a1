import { describeWait } from '../../../../../shared/jobs/wait-reason.ts';
import type { Overview, QueueOverview } from '../../../../../shared/queues/schemas.ts';
import { healthOf, total } from '../../health.ts';
import { useBoard } from '../../hooks.ts';
import { rangeOf, type Range } from '../../parts/choice.tsx';
import { plural } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { Answer, Head } from '../../parts/page.tsx';
import { Failure, Link, Loading } from '../../parts/parts.tsx';
import { useLive } from '../../parts/use-live.ts';
import { pathTo, type Filters } from '../../router.ts';
import { Charts } from '../charts/charts.tsx';
import { useStats } from '../charts/use-stats.ts';
import { FirstRun } from '../first-run/first-run.tsx';
import { TEST_TYPE } from '../first-run/snippets.ts';
import { Feed } from './feed.tsx';
import { QueueTable } from './queue-table.tsx';

/** The board teaches the first job while it has fewer jobs than this, and all are test jobs. */
const FIRST_JOBS = 20;

export function OverviewView({ query }: { readonly query: Filters }) {
  const board = useBoard();
  const seen = board.overview.value;
  const failure = board.overviewFailure.value;
  let isNew = true;
  const newest = useLive(
    'listJobs',
    { limit: FIRST_JOBS },
    (event) => isNew && event.type === 'created',
  );
  if (newest.value)
    isNew =
      newest.value.next_cursor === null &&
      newest.value.jobs.every(({ type }) => type === TEST_TYPE);
  const error = newest.value && seen ? undefined : (newest.error ?? failure);
  const range = rangeOf(query['range'], seen?.queues);
  return (
    <>
      <Head title="Overview">
        {board.may('enqueue') && (
          <Link to={pathTo('new-job')} class="button">
            <Icon name="plus" />
            New job
          </Link>
        )}
      </Head>
      {error !== undefined ? (
        <Failure error={error} retry={board.reload} />
      ) : seen === undefined || newest.value === undefined ? (
        <Loading />
      ) : isNew ? (
        <>
          <FirstRun />
          {seen.queues.some(({ name }) => name !== TEST_TYPE) && (
            <QueueTable queues={seen.queues} range={range} stats={undefined} />
          )}
        </>
      ) : (
        <Dashboard seen={seen} range={range} />
      )}
    </>
  );
}

function Dashboard({ seen, range }: { readonly seen: Overview; readonly range: Range }) {
  const { go } = useBoard();
  const stats = useStats(range);
  return (
    <div class="split">
      <div>
        <Summary queues={seen.queues} />
        <QueueTable queues={seen.queues} range={range} stats={stats.value} />
        {seen.left_out > 0 && (
          <p class="section quiet">Not shown: {plural(seen.left_out, 'more queue')}.</p>
        )}
        <Charts
          stats={stats}
          range={range}
          subject="all queues"
          onRange={(next) => go(pathTo('overview', { range: next }), 'replace')}
        />
      </div>
      <Feed />
    </div>
  );
}

function Summary({ queues }: { readonly queues: readonly QueueOverview[] }) {
  const now = useBoard().clock.value;
  const needy = queues.filter(
    (queue) =>
      queue.dead.count > 0 || ['stalled', 'circuit_open', 'late'].includes(healthOf(queue, now)),
  ).length;
  const paused = queues.filter((queue) => queue.paused !== null).length;
  const { count, capped } = total(queues, (queue) => queue.escalated);
  const stalled = queues.filter((queue) => healthOf(queue, now) === 'stalled');
  // The shortest of their silences is true of all of them.
  const since = stalled
    .map(({ wait_reason }) => wait_reason?.since ?? '')
    .toSorted()
    .at(-1);
  return (
    <Answer>
      {since && (
        <>
          <strong class="act">
            {describeWait({ cause: 'no_worker', since }, now)} in{' '}
            {stalled.length === 1 ? stalled[0]?.name : plural(stalled.length, 'queue')}.
          </strong>{' '}
        </>
      )}
      <strong>
        {needy === 0
          ? 'No job is dead or late.'
          : `${needy} of ${plural(queues.length, 'queue')} ${needy === 1 ? 'needs' : 'need'} you.`}
      </strong>
      {count > 0 && (
        <>
          {' '}
          <Link to={pathTo('needs-a-person')}>{plural(count, 'job', 'jobs', capped)}</Link>{' '}
          {count === 1 ? 'needs' : 'need'} a person.
        </>
      )}
      {paused > 0 && ` ${plural(paused, 'queue is', 'queues are')} paused.`}
    </Answer>
  );
}
