import { useMemo, useRef, useState } from 'preact/hooks';

import { DELAY_WORDS } from '../../../../../shared/health/wait-reason.ts';
import { millis, span } from '../../../../../shared/lib/durations.ts';
import type { QueueDocument, QueueOverview } from '../../../../../shared/queues/schemas.ts';
import type { ErrorGroup, Stats } from '../../../../../shared/api/stats.ts';
import {
  call,
  clock,
  generation,
  go,
  may,
  overview,
  reloadAll,
  session,
} from '../../dashboard-state.ts';
import { getProblems, getSuccessRate } from '../../health.ts';
import { FollowsEvents, getEvents, useLive, useResource } from '../../hooks.ts';
import {
  Charts,
  getTitle,
  OTHER,
  useErrors,
  useEscalatedFailures,
  useStats,
} from '../../parts/charts.tsx';
import { getRange, type Range } from '../../parts/filters.tsx';
import {
  counted,
  minuteText,
  percent,
  plural,
  secondsSince,
  shortId,
  wholeNumber,
} from '../../parts/format.ts';
import { SearchGap } from '../../parts/found-jobs.tsx';
import { ifCurrent, VerdictAge } from '../../parts/freshness.tsx';
import { Icon } from '../../parts/icon.tsx';
import { Columns, Head } from '../../parts/page.tsx';
import { Ago, Button, Empty, Failure, Link, Loading, LoadStatus } from '../../parts/parts.tsx';
import { getStateLook, Ring, State } from '../../parts/state.tsx';
import { isRejected } from '../../problem.ts';
import { readJobs } from '../../read-jobs.ts';
import {
  jobPath,
  PAGE_NAMES,
  pathTo,
  queuePath,
  withQuery,
  type Filters,
  type Query,
} from '../../router.ts';
import { Group, toJobFilter } from '../errors.tsx';
import { Board } from './board.tsx';
import { Settings } from './settings.tsx';
import {
  describeHeld,
  getStatus,
  NO_PROBLEM,
  PauseButton,
  ProblemList,
  whyWaiting,
} from './status.tsx';
import { TaskLists } from './task-lists.tsx';
import { Changes, Steps } from './trends.tsx';

const SHOWN_GROUPS = 3;

export function QueueView({ name, query }: { readonly name: string; readonly query: Filters }) {
  const health = overview.value?.queues.find((each) => each.name === name);
  const matters = getEvents(['configured', 'paused', 'resumed', 'deleted'], name);
  const loaded = useLive('getQueue', { queue: name }, matters);
  const { value: queue, error, reload } = loaded;
  const isPull = queue?.delivery === 'pull';
  const isMissing = isRejected(error, 404);
  const current = health ?? queue;
  const parent = isPull ? 'boards' : 'overview';
  return (
    <>
      <Head title={name} crumb={{ name: PAGE_NAMES[parent], to: pathTo(parent) }}>
        {queue && (
          <a class="button plain not-phone" href="#settings-title">
            Settings
          </a>
        )}
        {current && <PauseButton queue={current} class={current.paused ? 'primary' : ''} />}
        {may('enqueue') && (
          <Link
            to={pathTo('new-job', { queue: name })}
            class={isPull ? 'button' : 'button not-phone'}
          >
            <Icon name="plus" />
            {isPull ? 'Add a task' : 'New job'}
          </Link>
        )}
      </Head>
      {queue && (
        <a class="to-settings" href="#settings-title">
          Limits and settings
        </a>
      )}
      {isMissing && (
        <Empty title="No queue has this name">
          <Link to={pathTo('overview')}>All queues</Link>
        </Empty>
      )}
      {!isMissing && <LoadStatus of={loaded} />}
      {queue && !isMissing && isPull && (
        <>
          {health && needsSummary(health) && <Summary queue={health} groups={[]} />}
          <Board queue={queue} />
          {health?.board && <TaskLists queue={health} board={health.board} />}
          <AsOf />
        </>
      )}
      {queue && !isMissing && (
        <FollowsEvents.Provider value={!isPull}>
          <Details queue={queue} health={health} query={query} onSaved={reload} />
        </FollowsEvents.Provider>
      )}
    </>
  );
}

/** Whether there is more to say about a pull queue than its board shows. It is normal that its tasks wait for someone. */
function needsSummary(queue: QueueOverview): boolean {
  return (
    queue.paused !== null ||
    getProblems(overview.value, queue.name).length > 0 ||
    (queue.wait_reason?.cause !== 'worker' && whyWaiting(queue, clock.value) !== '')
  );
}

/** Says when the charts below a board were loaded, because they don't follow events. */
function AsOf() {
  const at = useMemo(() => clock.peek(), [generation.value]);
  return (
    <div class="band-head as-of">
      <span class="quiet">Charts and errors as of {minuteText(at)}</span>
      <Button class="link" onClick={reloadAll}>
        Refresh
      </Button>
    </div>
  );
}

/** A queue's errors, charts and settings. They are the whole page of a queue that has no board. */
function Details(props: {
  readonly queue: QueueDocument;
  readonly health: QueueOverview | undefined;
  readonly query: Filters;
  readonly onSaved: () => void;
}) {
  const { queue, health, query } = props;
  const { name } = queue;
  const isPull = queue.delivery === 'pull';
  const range = getRange(query['range'], overview.value?.queues);
  const errors = useErrors({ range: '24h', queue: name });
  const groups = errors.value?.groups ?? [];
  return (
    <div class="split">
      <div>
        {!isPull && health && <Summary queue={health} groups={groups} />}
        {!isPull && <Board queue={queue} />}
        <Failure error={errors.error} retry={errors.reload} />
        {groups.length > 0 && <Errors queue={name} groups={groups} />}
        <TypeCharts queue={name} range={range} fit={!query['range']} type={query['type']} />
        <Steps queue={name} range={range} type={query['type']} />
        <Changes queue={name} type={query['type']} />
        {(!isPull || (overview.value && !health)) && <Running queue={queue} />}
      </div>
      <div class="now beside">
        <div>
          {health && <Waiting queue={health} />}
          {health?.parked.count ? <Blocked queue={name} /> : null}
        </div>
        <Settings queue={queue} onSaved={props.onSaved} />
      </div>
    </div>
  );
}

function Summary(props: { readonly queue: QueueOverview; readonly groups: readonly ErrorGroup[] }) {
  const { queue, groups } = props;
  const now = clock.value;
  const problems = getProblems(overview.value, queue.name);
  const status = getStatus(queue, problems, groups, now);
  const why = whyWaiting(queue, now);
  const isSaid =
    `${status?.title} ${status?.detail}`.includes(why) ||
    queue.paused !== null ||
    problems.some(({ kind }) => kind === 'no_worker');
  return (
    <div class="answer">
      <p>
        <strong>
          {problems.length === 0 || queue.paused
            ? (status?.title ?? ifCurrent(NO_PROBLEM))
            : `${plural(problems.length, 'problem needs', 'problems need')} attention`}
          .
        </strong>
        <VerdictAge />
      </p>
      <ProblemList problems={problems} />
      <p class="aside">
        {status?.detail ||
          [
            `${counted(queue.running)} running, ${counted(queue.queued)} queued`,
            ...describeHeld(queue),
          ].join(', ')}
        .{!isSaid && ` ${why}.`}
      </p>
    </div>
  );
}

function Errors(props: { readonly queue: string; readonly groups: readonly ErrorGroup[] }) {
  const { queue, groups } = props;
  const [byKey, setByKey] = useState(false);
  const top = Math.max(...groups.map(({ trend }) => Math.max(...trend)));
  return (
    <section aria-labelledby="errors-title">
      <div class="band-head">
        <h2 id="errors-title">Errors</h2>
        {groups.length > SHOWN_GROUPS && (
          <Link to={pathTo('errors', { queue })}>Show all {groups.length}</Link>
        )}
        <Button class="link" onClick={() => setByKey(!byKey)}>
          Group by {byKey ? 'error' : 'key'}
        </Button>
      </div>
      {byKey ? (
        <Keys queue={queue} groups={groups} />
      ) : (
        <ul class="groups">
          {groups.slice(0, SHOWN_GROUPS).map((group) => (
            <Group key={`${group.type} ${group.fingerprint}`} group={group} top={top} />
          ))}
        </ul>
      )}
    </section>
  );
}

const COUNTED_JOBS = 200;

/**
 * Shows the ordering keys or tenants with the most errors. Stats aren't broken down by key, so this counts a sample of each error
 * group's newest jobs.
 */
function Keys({ queue, groups }: Parameters<typeof Errors>[0]) {
  const read = async (group: ErrorGroup, signal: AbortSignal) => {
    const filter = { ...toJobFilter(group), limit: COUNTED_JOBS };
    return { ...(await readJobs(call, filter, { signal })), title: getTitle(group) };
  };
  const largest = groups.filter(({ type }) => type !== OTHER).slice(0, 5);
  const { value, error, reload } = useResource([queue], {
    load: (signal) => Promise.all(largest.map((one) => read(one, signal))),
  });
  if (!value) return error === undefined ? <Loading /> : <Failure error={error} retry={reload} />;
  const all = value.flatMap(({ jobs, title }) =>
    jobs.slice(0, COUNTED_JOBS).map((job) => ({ key: job.ordering_key ?? '', title })),
  );
  const keys = [...Map.groupBy(all, ({ key }) => key)].toSorted(
    (a, b) => b[1].length - a[1].length,
  );
  return (
    <ul class="list section" aria-label="Errors by key">
      {keys.slice(0, 10).map(([key, jobs]) => (
        <li key={key}>
          <Link to={pathTo('jobs', { queue, ordering_key: key })} class="name clip">
            {key || 'No key'}
          </Link>
          <b>
            {jobs.length} of {all.length}
          </b>
          <small class="clip">{[...new Set(jobs.map(({ title }) => title))].join(' · ')}</small>
        </li>
      ))}
      <li class="small quiet">
        <div>
          Counts up to {COUNTED_JOBS} recent jobs for each of the 5 most common errors.
          <SearchGap of={value} />
        </div>
      </li>
    </ul>
  );
}

/** Shows how many of a queue's jobs are waiting, broken down by reason. */
function Waiting({ queue }: { readonly queue: QueueOverview }) {
  const list = (filter: Filters): string => pathTo('jobs', { queue: queue.name, ...filter });
  const due = list({ state: 'queued' });
  const rows = [
    { name: 'Queued', jobs: queue.due, to: due, at: queue.oldest_due_at },
    { name: 'Queued behind an earlier job with the same key', jobs: queue.parked, to: due },
    { name: 'Retrying', jobs: queue.retrying, to: list({ state: 'retrying' }) },
    ...Object.entries(queue.delayed_by).map(([waiting_for, jobs]) => ({
      name: DELAY_WORDS[waiting_for],
      jobs,
      to: list({ waiting_for }),
      at: null,
    })),
    {
      name: 'Escalated',
      jobs: queue.escalated,
      to: pathTo('needs-a-person', { queue: queue.name }),
      at: queue.oldest_escalated_at,
    },
  ];
  return (
    <section aria-labelledby="waiting-title">
      <div class="section-head">
        <h2 id="waiting-title">Not running</h2>
        <Link to={pathTo('jobs', { queue: queue.name })} class="end small">
          Show all jobs
        </Link>
      </div>
      <ul class="list">
        {rows.map(({ name, jobs, to, at }) =>
          jobs.count === 0 ? (
            <li key={name} class="quiet">
              <span>{name}</span>
              <span>–</span>
            </li>
          ) : (
            <li key={name}>
              <Link to={to}>{name}</Link>
              <b>{counted(jobs)}</b>
              {at && (
                <small>
                  Oldest: <Ago at={at} />
                </small>
              )}
            </li>
          ),
        )}
        {queue.oldest_job && (
          <li>
            <Link to={jobPath(queue.oldest_job.id)}>Oldest unfinished job</Link>
            <Ago at={queue.oldest_job.since} />
          </li>
        )}
      </ul>
    </section>
  );
}

const BLOCKERS: Readonly<Record<string, string>> = {
  dead: 'a dead job',
  escalated: 'a job that needs a person',
  running: 'a running job',
};

/** Lists the first ten ordering keys that have jobs blocked behind an earlier job. */
function Blocked({ queue }: { readonly queue: string }) {
  const { value, error, reload } = useLive(
    'listBlockedKeys',
    { queue, limit: 10 },
    (event) => event.queue === queue && event.type !== 'heartbeat',
  );
  return (
    <section aria-labelledby="blocked-title">
      <div class="section-head">
        <h2 id="blocked-title">Blocked keys</h2>
        {value?.next_cursor && <span class="small quiet">the first {value.keys.length}</span>}
      </div>
      <Failure error={error} retry={reload} />
      <ul class="list">
        {value?.keys.map(({ ordering_key, waiting, blocked_by, blocked_by_state: state }) => (
          <li key={ordering_key}>
            <State look={getStateLook(state ?? '')}>
              <Link to={pathTo('jobs', { queue, ordering_key })} class="name clip">
                {ordering_key}
              </Link>
            </State>
            <span>
              {blocked_by && (
                <Link to={jobPath(blocked_by)} class="button little">
                  Open that job
                </Link>
              )}
            </span>
            <small>
              {plural(waiting, 'job')} behind {BLOCKERS[state ?? ''] ?? 'an earlier job'}
            </small>
          </li>
        ))}
      </ul>
    </section>
  );
}

/** Lists a queue's newest running jobs, with their holders, progress and leases. */
function Running({ queue }: { readonly queue: QueueDocument }) {
  const now = clock.value;
  const filter = { queue: queue.name, state: 'running' } as const;
  const { value, error, reload } = useLive(
    'listJobs',
    { ...filter, limit: 8 },
    (event) => event.queue === queue.name && event.type !== 'created',
  );
  if (error !== undefined) return <Failure error={error} retry={reload} />;
  if (!value?.jobs.length) return null;
  return (
    <section class="section running-now" aria-labelledby="running-title">
      <div class="section-head">
        <h2 id="running-title">Running now</h2>
        <Link to={pathTo('jobs', filter)} class="end small">
          Show all running jobs
        </Link>
      </div>
      <ul class="list">
        {value.jobs.map(({ id, type, lease }) => {
          const left = lease ? -secondsSince(lease.expires_at, now) : 0;
          return (
            <li key={id}>
              <span class="clip">
                <Link to={jobPath(id)} class="name">
                  {type}
                </Link>{' '}
                <code class="quiet">{shortId(id)}</code>
              </span>
              <span class="state small quiet">
                {left > 0 ? `Lease: ${span(left)}` : 'No recent report'}
                <Ring left={left / queue.lease_seconds} />
              </span>
              <small class="clip">
                <b>{lease?.owner}</b>
                {lease?.owner === session.actor && ' (you)'}
                {lease?.progress && ` · ${lease.progress}`}
              </small>
            </li>
          );
        })}
      </ul>
    </section>
  );
}

/** Shows a queue's charts and a table of its job types. Selecting a type filters the charts to that type. */
function TypeCharts(props: {
  readonly queue: string;
  readonly range: Range;
  readonly fit: boolean;
  readonly type: string | undefined;
}) {
  const { queue, range, fit, type } = props;
  const stats = useStats(range, fit, queue, type);
  const pathWith = (query: Query): string =>
    withQuery(queuePath(queue), { range: fit ? undefined : range, type, ...query });
  const failing = getProblems(overview.value, queue).find(({ kind }) => kind === 'failing');
  const hasEscalated = useEscalatedFailures(queue);
  // Keep the old rows while new stats load, so that the link that the user clicked doesn't lose focus.
  const parts = useRef<Stats['parts']>([]);
  if (stats.value)
    parts.current = stats.value.parts.toSorted((left, right) =>
      left.name.localeCompare(right.name),
    );
  return (
    <>
      <Charts
        stats={stats}
        range={range}
        fit={fit}
        queue={queue}
        subject={type ?? 'all types'}
        onRange={(next) => go(pathWith({ range: next }), 'replace')}
      />
      <div class="section types">
        <table class="short" aria-label="Job types" hidden={parts.current.length === 0}>
          <thead>
            <tr>
              <Columns
                texts={['Job type']}
                numbers={['Done', 'Failed', 'Success', 'Retries', 'Median wait', 'Median run']}
              />
            </tr>
          </thead>
          <tbody>
            {parts.current.map(({ name, total }) => (
              <tr key={name}>
                <th scope="row">
                  {name === OTHER ? name : <Link to={pathWith({ type: name })}>{name}</Link>}
                </th>
                <td class="num">{wholeNumber(total.done)}</td>
                <td class="num">{wholeNumber(total.dead + total.expired)}</td>
                <td class="num">
                  {percent(
                    getSuccessRate(
                      total.success_rate,
                      name === failing?.type || hasEscalated(queue, name),
                    ),
                  )}
                </td>
                <td class="num">{wholeNumber(total.retried)}</td>
                <td class="num">{millis(total.wait_p50_ms)}</td>
                <td class="num">{millis(total.run_p50_ms)}</td>
              </tr>
            ))}
          </tbody>
        </table>
        {type && (
          <Link to={pathWith({ type: undefined })} class="button little">
            Show all types
          </Link>
        )}
      </div>
    </>
  );
}
