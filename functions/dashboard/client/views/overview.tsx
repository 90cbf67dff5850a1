import { useRef, useState } from 'preact/hooks';

import type { LogEvent } from '../../../../shared/history/schemas.ts';
import { roughly } from '../../../../shared/lib/durations.ts';
import type { CappedCount } from '../../../../shared/lib/fields.ts';
import type { Overview, QueueOverview } from '../../../../shared/queues/schemas.ts';
import type { Stats } from '../../../../shared/api/stats.ts';
import { fitToData } from '../../../../shared/stats/fit.ts';
import {
  clock,
  go,
  isStale,
  latestEvents,
  may,
  overview,
  overviewFailure,
  reloadAll,
} from '../dashboard-state.ts';
import { describeEvent } from '../event-log.ts';
import {
  BUSY_SECONDS,
  byNeed,
  countForPerson,
  getProblems,
  getSuccessRate,
  hasFinishedLately,
  total,
} from '../health.ts';
import { useLive, useLoaded } from '../hooks.ts';
import { Charts, Spark, useErrors, useEscalatedFailures, useStats } from '../parts/charts.tsx';
import { getRange, RANGES, type Range } from '../parts/filters.tsx';
import {
  counted,
  namedCounts,
  percent,
  plural,
  secondsSince,
  wholeNumber,
  sentence,
} from '../parts/format.ts';
import { ifCurrent, VerdictAge } from '../parts/freshness.tsx';
import { Icon } from '../parts/icon.tsx';
import { Columns, Head } from '../parts/page.tsx';
import { Button, Failure, Link, Loading, Moment } from '../parts/parts.tsx';
import { State, type Look } from '../parts/state.tsx';
import { jobPath, pathTo, queuePath, type Filters } from '../router.ts';
import { FirstRun, TEST_TYPE } from './first-run.tsx';
import {
  describeHeld,
  getStatus,
  NO_PROBLEM,
  PauseButton,
  ProblemList,
  type Status,
} from './queue/status.tsx';
import { Changes } from './queue/trends.tsx';

/** The overview shows the first-run guide as long as there are only test jobs, and fewer than this many. */
const FIRST_JOBS = 20;

export function OverviewView({ query }: { readonly query: Filters }) {
  const seen = overview.value;
  const failure = overviewFailure.value;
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
  const range = getRange(query['range'], seen?.queues);
  return (
    <>
      <Head title="Overview">
        {may('enqueue') && (
          <Link to={pathTo('new-job')} class="button">
            <Icon name="plus" />
            New job
          </Link>
        )}
      </Head>
      {error !== undefined ? (
        <Failure error={error} retry={reloadAll} />
      ) : seen === undefined || newest.value === undefined ? (
        <Loading />
      ) : isNew ? (
        <>
          {seen.problems.length + seen.retrying_events.count > 0 && <Summary seen={seen} />}
          <FirstRun />
          {seen.queues.some(({ name }) => name !== TEST_TYPE) && (
            <QueueTable seen={seen} range={range} stats={undefined} />
          )}
        </>
      ) : (
        <Activity seen={seen} range={range} fit={!query['range']} />
      )}
    </>
  );
}

function Activity(props: {
  readonly seen: Overview;
  readonly range: Range;
  readonly fit: boolean;
}) {
  const { seen, range, fit } = props;
  const stats = useStats(range, fit);
  return (
    <div class="split">
      <div>
        <Summary seen={seen} />
        <QueueTable
          seen={seen}
          range={range}
          stats={stats.value && fit ? fitToData(stats.value) : stats.value}
        />
        {seen.left_out > 0 && (
          <p class="section quiet">Not shown: {plural(seen.left_out, 'more queue')}.</p>
        )}
        <Changes />
        <Charts
          stats={stats}
          range={range}
          fit={fit}
          subject="all queues"
          onRange={(next) => go(pathTo('overview', { range: next }), 'replace')}
        />
      </div>
      <Feed />
    </div>
  );
}

/**
 * The headline always mentions problems of these kinds, even if another problem is worse, so that one outage can't hide another.
 */
const OUTAGES = ['no_worker', 'failing', 'missed_schedule'] as const;

function Summary({ seen }: { readonly seen: Overview }) {
  const { queues, problems, left_out, retrying_events: unsent } = seen;
  const needy = new Set(problems.flatMap(({ queue }) => queue ?? [])).size;
  // Mention the most severe problem overall, and the most severe problem that has no row in the queue table.
  const unlisted = problems.find(({ queue }) => !queues.some(({ name }) => name === queue));
  const outages = OUTAGES.map((kind) => problems.find((problem) => problem.kind === kind));
  const named = problems.filter((problem) => [problems[0], unlisted, ...outages].includes(problem));
  const paused = queues.filter((queue) => queue.paused !== null).length;
  const { count, capped } = total(queues.map(countForPerson));
  const retrying = total(queues.map((queue) => queue.retrying));
  const throttled = total(queues.flatMap((queue) => queue.delayed_by['limit'] ?? []));
  const isNamed = named.some(
    (each) => (each.kind === 'unanswered' || each.kind === 'dead') && each.count === count,
  );
  // An escalation only becomes a problem after some minutes, so that it doesn't alert at once. But all is not well until then.
  const needPerson = (
    <>
      <Link to={pathTo('needs-a-person')}>{plural(count, 'job', 'jobs', capped)}</Link>{' '}
      {count === 1 ? 'needs' : 'need'} a person.
    </>
  );
  // One quarantined event is a problem of its own, which must not hide a receiver that is down.
  const isUnsentNamed = problems.some(({ kind, cause }) => kind === 'stuck_relay' && !cause);
  const notSent = unsent.count > 0 && !isUnsentNamed && (
    <>
      <Link to={pathTo('outbox')}>{plural(unsent.count, 'event', 'events', unsent.capped)}</Link>{' '}
      could not be sent, and will be tried again.
    </>
  );
  const isCalm = problems.length === 0;
  const headline = isCalm
    ? (count > 0 && needPerson) || notSent || `${ifCurrent(NO_PROBLEM)}.`
    : needy > 1
      ? `${needy} of ${Math.max(needy, queues.length + left_out)} queues need attention.`
      : `${plural(problems.length, 'problem needs', 'problems need')} attention.`;
  return (
    <div class="answer">
      <p>
        <strong>{headline}</strong>
        <VerdictAge />
      </p>
      <ProblemList problems={named} />
      <p class="aside">
        {headline !== notSent && notSent}
        {!isCalm && count > 0 && !isNamed && <> {needPerson}</>}
        {isCalm &&
          retrying.count > 0 &&
          ` ${plural(retrying.count, 'job is', 'jobs are', retrying.capped)} retrying.`}
        {isCalm &&
          throttled.count > 0 &&
          ` ${plural(throttled.count, 'job is', 'jobs are', throttled.capped)} waiting for a limit.`}
        {paused > 0 && ` ${plural(paused, 'queue is', 'queues are')} paused.`}
        {may('work') && <JobsToTake queues={queues} also={count > 0} />}
      </p>
    </div>
  );
}

const NAMED_PULL_QUEUES = 3;

/**
 * Points to the pull queues whose jobs have waited longest, because a person can take a job on their pages. Set `also` after a
 * sentence about jobs that need a person, because these are different jobs.
 */
function JobsToTake({ queues, also }: Pick<Overview, 'queues'> & { readonly also: boolean }) {
  const names = queues
    .filter(({ delivery, paused }) => delivery === 'pull' && paused === null)
    .filter(({ due, expired }) => due.count + expired.count > 0)
    .slice(0, NAMED_PULL_QUEUES)
    .map(({ name }) => name)
    .toSorted();
  if (names.length === 0) return null;
  return (
    <>
      {' '}
      You can {also && 'also '}take a queued job from{' '}
      {names.map((name, at) => (
        <span key={name}>
          {at > 0 && (at < names.length - 1 ? ', ' : ' or ')}
          <Link to={queuePath(name)} label={`Take a task from ${name}`}>
            {name}
          </Link>
        </span>
      ))}
      .
    </>
  );
}

/** The states that get a count column. Dead and escalated jobs are problems, so they appear in the status column instead. */
const COUNTED = ['scheduled', 'queued', 'running', 'waiting', 'retrying'] as const;

const IDLE: Status = { look: 'waiting', title: 'Idle' };
const UNKNOWN: Status = { look: 'waiting', title: 'Unknown' };
const WELL = 'Keeping up';
/** With more queues than this, the table hides the healthy queues below its first few rows, to keep the charts in view. */
const MOST_UNFOLDED = 12;
const FIRST_ROWS = 6;
/** The minimum number of time buckets in a sparkline. With fewer, a single bar could take up most of its width. */
const FEWEST_TREND_STEPS = 10;

function QueueTable(props: {
  readonly seen: Overview;
  readonly range: Range;
  readonly stats: Stats | undefined;
}) {
  const now = clock.value;
  const groups = useErrors({ range: '1h' }).value?.groups ?? [];
  const hasEscalated = useEscalatedFailures();
  const hour = useStats('1h').value;
  const parts = props.stats?.parts ?? [];
  const steps = Math.max(FEWEST_TREND_STEPS, props.stats?.series.done.length ?? 0);
  const [isOpen, setOpen] = useState(false);
  const table = useRef<HTMLTableElement>(null);
  const places = useRef(new Map<string, number>());
  // Keep treating a queue as busy for a few minutes, so that its row doesn't move every time a job starts or ends.
  const busyUntil = useRef(new Map<string, number>()).current;
  for (const queue of props.seen.queues)
    if (![IDLE, UNKNOWN].includes(calmStatus(queue, hour, now)))
      busyUntil.set(queue.name, now + BUSY_SECONDS * 1000);
  const queues = props.seen.queues.toSorted(
    byNeed(props.seen, ({ name }) => (busyUntil.get(name) ?? 0) > now),
  );
  // Freeze the row order while the table is hovered or has focus.
  const isHeld = table.current?.matches(':hover, :focus-within');
  if (isHeld) {
    const placeOf = ({ name }: QueueOverview): number =>
      places.current.get(name) ?? places.current.size;
    queues.sort((left, right) => placeOf(left) - placeOf(right));
  }
  const rows = queues.map((queue, at) => {
    const trouble = getStatus(queue, getProblems(props.seen, queue.name), groups, now);
    const status = trouble ?? calmStatus(queue, hour, now);
    const isUnserved = status.look === 'waiting' && queue.due.count > 0;
    const isHealthy = !trouble && !isStale.value && !isUnserved && !hasDoubt(queue, hour, now);
    const canFold =
      isHealthy && queue.delivery !== 'pull' && at >= FIRST_ROWS && queues.length > MOST_UNFOLDED;
    return { queue, status, canFold };
  });
  const shown = rows.filter(
    ({ queue, canFold }) => isOpen || !canFold || (isHeld && places.current.has(queue.name)),
  );
  places.current = new Map(shown.map(({ queue }, at) => [queue.name, at]));
  const folded = rows.filter(({ canFold }) => canFold).length;
  return (
    <>
      <table class="table queues" ref={table}>
        <caption class="unseen">Queues, most urgent first</caption>
        <thead>
          <tr>
            <th scope="col">Queue</th>
            <th scope="col">
              <span class="unseen">Status</span>
            </th>
            <Columns numbers={['Oldest', ...COUNTED.map(sentence), 'Success']} />
            <th scope="col" class="num total" colspan={2}>
              Done in {RANGES[props.range]}
            </th>
            <th scope="col">
              <span class="unseen">Action</span>
            </th>
          </tr>
        </thead>
        <tbody>
          {shown.map(({ queue, status }) => (
            <Row
              key={queue.name}
              queue={queue}
              now={now}
              part={parts.find(({ name }) => name === queue.name)}
              status={status}
              isFailing={status.isFailing || hasEscalated(queue.name)}
              steps={steps}
            />
          ))}
        </tbody>
      </table>
      {folded > 0 && (
        <p class="folded-queues">
          <Button class="link" onClick={() => setOpen(!isOpen)}>
            {isOpen
              ? `Hide ${plural(folded, 'healthy queue')}`
              : `Show ${plural(folded, 'more healthy queue')}`}
          </Button>
        </p>
      )}
    </>
  );
}

/**
 * Returns the status for a queue that has no problems. It is only "Keeping up" if a job succeeded recently and `hasDoubt` finds
 * no warning signs. It is only "Idle" if it is empty.
 */
function calmStatus(queue: QueueOverview, hour: Stats | undefined, now: number): Status {
  if (isStale.value) return UNKNOWN;
  const { expired, caught } = hour?.parts.find(({ name }) => name === queue.name)?.total ?? {};
  const bad = namedCounts({ 'expired in 1 h': expired, 'caught in 1 h': caught });
  const facts = [...bad, ...describeHeld(queue)];
  const detail = facts.join(', ');
  const dueAt = queue.oldest_due_at ?? queue.oldest_expired_at;
  const isCalm = !hasDoubt(queue, hour, now);
  const isBoard = queue.delivery === 'pull';
  if (isCalm && queue.delayed_by['limit'])
    return { look: 'waiting', title: 'Throttled', detail, to: pathTo('limits') };
  const isBehind =
    queue.parked.count > 0 && queue.oldest_job && secondsSince(queue.oldest_job.since, now) > 60;
  if (hour && isCalm && !isBehind && hasFinishedLately(queue, hour, now))
    return { look: 'done', title: WELL, detail };
  if (queue.running.count > 0 || (queue.wait_reason?.cause === 'backlog' && !isBoard))
    return { look: 'running', title: 'Running', detail };
  const waiting = isBoard ? 'Waiting to be taken' : 'Waiting for a worker';
  const [title, ...rest] = dueAt ? [waiting, ...facts] : facts;
  return title ? { look: 'waiting', title, detail: rest.join(', ') } : IDLE;
}

/**
 * Whether the queue shows warning signs: jobs that are retrying, have expired, have caught errors, or have been due for over a
 * minute.
 */
function hasDoubt(queue: QueueOverview, hour: Stats | undefined, now: number): boolean {
  const { expired = 0, caught = 0 } =
    hour?.parts.find(({ name }) => name === queue.name)?.total ?? {};
  const dueAt = queue.oldest_due_at ?? queue.oldest_expired_at;
  return (
    expired + caught + queue.retrying.count > 0 || (dueAt !== null && secondsSince(dueAt, now) > 60)
  );
}

function Row(props: {
  readonly queue: QueueOverview;
  readonly status: Status;
  readonly isFailing: boolean;
  readonly part: Stats['parts'][number] | undefined;
  /** How many of the latest time buckets the row's sparkline shows. */
  readonly steps: number;
  readonly now: number;
}) {
  const { queue, status, part, steps } = props;
  const { name, oldest_job: oldest } = queue;
  const rate = getSuccessRate(part?.total.success_rate ?? null, props.isFailing);
  const link = (
    <Link to={queuePath(name)} class="name clip">
      {name}
    </Link>
  );
  const countCell = (label: string, jobs: CappedCount, filter: Filters) => (
    <td class={jobs.count === 0 ? 'num zero' : 'num'} data-label={label}>
      {jobs.count === 0 ? (
        '0'
      ) : (
        <Link
          to={pathTo('jobs', { queue: name, ...filter })}
          label={`${counted(jobs)} ${label.toLowerCase()} in ${name}`}
        >
          {counted(jobs)}
        </Link>
      )}
    </td>
  );
  // The last time bucket is incomplete, so omit it if it would look like a drop in throughput.
  const done = part?.done.slice(-steps) ?? [];
  const trend = (done.at(-1) ?? 0) < (done.at(-2) ?? 0) ? done.slice(0, -1) : done;
  const healthy = ['done', 'running', 'waiting'].includes(status.look);
  return (
    <tr>
      <th scope="row">
        <State look={status.look}>{link}</State>
      </th>
      <td class={status === IDLE || status.title === WELL ? 'why quiet' : 'why'}>
        {status.to ? (
          <Link to={status.to} class={healthy ? '' : status.look === 'dead' ? 'act' : 'watch'}>
            {status.title}
          </Link>
        ) : (
          status.title
        )}
        <small title={status.detail}>{status.detail}</small>
      </td>
      <td class={oldest ? 'num' : 'num zero'} data-label="Oldest">
        {oldest ? (
          <Link to={jobPath(oldest.id)}>{roughly(props.now - Date.parse(oldest.since))}</Link>
        ) : (
          '–'
        )}
      </td>
      {COUNTED.map((state) => countCell(sentence(state), queue[state], { state }))}
      <td class={rate === null ? 'num zero' : 'num'} data-label="Success">
        {percent(rate)}
      </td>
      <td class="trend">
        {part && [...trend, ...part.failed].some(Boolean) && (
          <Spark
            done={trend}
            failed={part.failed.slice(-steps)}
            lost={part.lost.slice(-steps)}
            bars="retry"
          />
        )}
      </td>
      <td class="num total">
        {part ? wholeNumber(part.total.done) : <span class="quiet">–</span>}
      </td>
      <td class="num do">
        {status.to && status.action && (
          <Link to={status.to} class="button little">
            {status.action}
          </Link>
        )}
        <PauseButton
          queue={queue}
          class={queue.paused ? 'little' : `little plain ${healthy ? 'on-hover' : ''}`}
          compact={!queue.paused}
        />
      </td>
    </tr>
  );
}

const SHOWN_EVENTS = 10;
/** Maps each event type to its icon and the phrase that follows the job or queue name. */
const LINES: Readonly<Record<string, readonly [Look, string]>> = {
  created: ['waiting', 'was added'],
  claimed: ['running', 'started'],
  progressed: ['running', 'is running'],
  step: ['running', 'is running'],
  suspended: ['waiting', 'is waiting'],
  throttled: ['waiting', 'waited for a limit'],
  completed: ['done', 'is done'],
  failed: ['retrying', 'failed'],
  lease_expired: ['retrying', 'lost its worker'],
  retried: ['waiting', 'was retried'],
  released: ['waiting', 'was released'],
  dead: ['dead', 'is dead'],
  escalated: ['person', 'needs a person'],
  cancelled: ['cancelled', 'was cancelled'],
  paused: ['paused', 'was paused'],
  resumed: ['running', 'was resumed'],
  configured: ['done', 'has new settings'],
};

/**
 * Lists recent events, at most one per job (or per queue, for queue events). Similar events, with the same event type, queue and
 * job type, are reduced to the newest. The list stops updating while it is hovered or has focus.
 */
function Feed() {
  const live = latestEvents.value;
  Reflect.get(clock, 'value'); // Re-render every second to catch up after a hover ends.
  const { value, error, reload } = useLoaded('readEventLog', { order: 'newest', limit: 50 });
  const list = useRef<HTMLOListElement>(null);
  const shown = useRef<readonly LogEvent[]>([]);
  if (!list.current?.matches(':hover, :focus-within'))
    shown.current = getNewest([...live, ...(value?.events ?? [])]);
  return (
    <section class="now" aria-labelledby="now-title">
      <div class="section-head">
        <h2 id="now-title">Latest activity</h2>
        <Link to={pathTo('history', { view: 'events' })} class="end small">
          Full history
        </Link>
      </div>
      <Failure error={error} retry={reload} />
      {shown.current.length === 0 && <p class="quiet">New entries appear here automatically.</p>}
      <ol class="feed" ref={list}>
        {shown.current.map((event) => (
          <Line key={event.id} event={event} />
        ))}
      </ol>
    </section>
  );
}

function getNewest(events: readonly LogEvent[]): readonly LogEvent[] {
  const firstOfEach = (all: readonly LogEvent[], key: (event: LogEvent) => unknown) =>
    [...Map.groupBy(all, key).values()].flatMap((group) => group.slice(0, 1));
  const sorted = events
    .filter(({ type }) => type !== 'heartbeat')
    .toSorted((left, right) => Date.parse(right.at) - Date.parse(left.at));
  const bySubject = firstOfEach(sorted, ({ job_id, queue }) => job_id ?? queue);
  const byKind = firstOfEach(
    bySubject,
    (event) => `${event.type} ${event.queue} ${event.job_type}`,
  );
  return byKind.slice(0, SHOWN_EVENTS);
}

function Line({ event }: { readonly event: LogEvent }) {
  const { what, detail } = describeEvent(event);
  const { job_id, job_type, queue, actor } = event;
  const [look, words] = LINES[event.type] ?? ['waiting', `· ${what}`];
  return (
    <li>
      <State look={look}>{''}</State>
      <p class="clip">
        <Link to={job_id === null ? queuePath(queue ?? '') : jobPath(job_id)}>
          {job_type ?? queue ?? 'job'}
        </Link>{' '}
        {words}
        <small>{detail === '' ? actor : `${detail} · ${actor}`}</small>
      </p>
      <Moment at={event.at} />
    </li>
  );
}
