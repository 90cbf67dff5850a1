import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';

import type { ApiInput } from '../../../../../shared/client/connection.ts';
import type { PastDashboard } from '../../../../../shared/api/history.ts';
import type { LogEvent } from '../../../../../shared/history/schemas.ts';
import { LOG_EVENT_TYPES } from '../../../../../shared/history/event-types.ts';
import { JOB_STATES } from '../../../../../shared/jobs/states.ts';
import { call, clock, go } from '../../dashboard-state.ts';
import {
  describeEvent,
  fitsLog,
  MAX_LISTED_EVENTS,
  withNews,
  withOlder,
  type LogFilter,
  type LogList,
} from '../../event-log.ts';
import { useResource, type Loaded } from '../../hooks.ts';
import { FilterSelect, QueueSelect } from '../../parts/filters.tsx';
import {
  clockTime,
  counted,
  localInput,
  MAX_LOCAL_INPUT,
  parseLocalInput,
  sentence,
  shortId,
} from '../../parts/format.ts';
import { Answer, Columns, Head, type TabProps } from '../../parts/page.tsx';
import { Button, Empty, Failure, Link, Loading, Moment } from '../../parts/parts.tsx';
import { getStateLook, State } from '../../parts/state.tsx';
import { jobPath, pathTo, queuePath, type Filters, type Query } from '../../router.ts';
import { ActorFilter } from './actor-filter.tsx';
import { Changes } from './changes.tsx';

const TABS = [
  { view: undefined, name: 'Changes', Tab: Changes },
  { view: 'events', name: 'Full history', Tab: AllEvents },
  { view: 'jobs', name: 'Jobs at a point in time', Tab: PastJobs },
] as const;

export function HistoryView({ query }: { readonly query: Filters }) {
  const open = TABS.find(({ view }) => view === query['view']) ?? TABS[0];
  const change = (next: Query): void => go(pathTo('history', { ...query, ...next }), 'replace');
  return (
    <>
      <Head title="History" />
      <nav class="tabs" aria-label="History">
        {TABS.map(({ view, name }) => (
          <Link
            key={name}
            to={pathTo('history', { view, queue: query['queue'] })}
            current={view === open.view}
          >
            {name}
          </Link>
        ))}
      </nav>
      <div class="history">
        <open.Tab query={query} change={change} />
      </div>
    </>
  );
}

const HOUR_MS = 60 * 60 * 1000;
const STEPS = [
  ['A minute ago', HOUR_MS / 60],
  ['An hour ago', HOUR_MS],
  ['A day ago', 24 * HOUR_MS],
] as const;

/** Shows the jobs as they were at a chosen time, reconstructed from the event log. */
function PastJobs({ query, change }: TabProps) {
  const [anHourAgo] = useState(new Date(clock.peek() - HOUR_MS).toISOString());
  const { at = anHourAgo, queue, state } = query;
  const choose = (ms: number): void => change({ at: new Date(ms).toISOString() });
  // Back must return to the same moment.
  useLayoutEffect(() => {
    if (query['at'] === undefined) change({ at });
  }, [query]);
  return (
    <>
      <div class="filters">
        <TimeFilter at={at} choose={choose} />
        <QueueSelect value={queue} change={change} />
        <FilterSelect
          name="state"
          label="State"
          all="All states"
          options={JOB_STATES}
          value={state}
          change={change}
        />
        {STEPS.map(([name, ms]) => (
          <Button key={name} onClick={() => choose(clock.peek() - ms)}>
            {name}
          </Button>
        ))}
      </div>
      {Date.parse(at) > clock.peek() + 1000 ? (
        <Empty title="This time has not come yet">Choose an earlier one.</Empty>
      ) : (
        <Past key={JSON.stringify([at, queue, state])} at={at} queue={queue} state={state} />
      )}
    </>
  );
}

/** The browser forgets a half-typed number whenever we set this field, so we leave it alone while it has the focus. */
function TimeFilter({
  at,
  choose,
}: {
  readonly at: string;
  readonly choose: (ms: number) => void;
}) {
  const input = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    if (input.current && input.current !== document.activeElement)
      input.current.value = localInput(Date.parse(at));
  }, [at]);
  return (
    <label>
      Time
      <input
        ref={input}
        type="datetime-local"
        class="input"
        step={1}
        max={MAX_LOCAL_INPUT}
        onChange={(event) => {
          const chosen = parseLocalInput(event.currentTarget.value, Date.parse(at));
          if (!Number.isNaN(chosen)) choose(chosen);
        }}
      />
    </label>
  );
}

/** The pages of the last view. The past doesn't change, so Back shows them again. */
let lastPast: { readonly key: string; readonly pages: PastDashboard } | undefined;

function Past(filter: {
  readonly at: string;
  readonly queue: string | undefined;
  readonly state: string | undefined;
}) {
  const input = { ...filter, limit: 100 } as ApiInput<'readPastDashboard'>;
  const key = JSON.stringify(input);
  const { value, error, reload, loadMore } = useResource<PastDashboard>([input], {
    async load(signal, before, first) {
      if (!before && lastPast?.key === key) return lastPast.pages;
      const read = (from?: string) =>
        call('readPastDashboard', { ...input, before: from }, { signal });
      let page = await read(before);
      const head = first ?? page;
      // An empty page only means that none of the jobs that it examined match.
      for (let pages = 1; page.jobs.length === 0 && page.next_before && pages < MAX_PAGES; pages++)
        page = await read(page.next_before);
      const jobs = [...(first?.jobs ?? []), ...page.jobs];
      lastPast = { key, pages: { ...head, jobs, next_before: page.next_before } };
      return lastPast.pages;
    },
    next: (page) => page.next_before,
  });
  const failure = error !== undefined && <Failure error={error} retry={reload} />;
  if (value === undefined) return failure || <Loading />;
  const { jobs, next_before: next } = value;
  return (
    <>
      <Answer>
        <strong>As of {clockTime(filter.at, clock.peek())}.</strong> This page does not update.
      </Answer>
      <Then first={value} />
      {jobs.length === 0 && next === null ? (
        <Empty title="No jobs at that time">
          There were no jobs yet, or none match the filters.
        </Empty>
      ) : null}
      {jobs.length === 0 && next !== null && (
        <Empty title="No recent matches">Load more to search older jobs.</Empty>
      )}
      {jobs.length === 0 ? null : (
        <table class="table past">
          <caption class="unseen">Jobs as they were</caption>
          <thead>
            <tr>
              <Columns texts={['Job', 'State then', 'Attempt', 'Worker or reason']} />
            </tr>
          </thead>
          <tbody>
            {jobs.map((job) => (
              <tr key={job.id}>
                <th scope="row">
                  <Link to={jobPath(job.id)} class="name">
                    {job.type}
                  </Link>{' '}
                  <span class="quiet">
                    {job.queue !== job.type && `${job.queue} · `}
                    <span class="mono">{shortId(job.id)}</span>
                  </span>
                </th>
                <td>
                  <State look={getStateLook(job.state)} />
                </td>
                <td>{job.attempt}</td>
                <td>
                  {job.owner === null ? sentence(job.reason ?? '') : job.owner}
                  {job.progress === null ? '' : ` · ${job.progress}`}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {failure}
      {next === null ? null : (
        <Button class="load-more" onClick={loadMore}>
          Load more
        </Button>
      )}
    </>
  );
}

/** Shows how many jobs were in each state at the chosen time, and which queues were paused. */
function Then({ first }: { readonly first: PastDashboard }) {
  const counts = JOB_STATES.map((state) => {
    const count = first.counts?.[state as keyof typeof first.counts] ?? 0;
    return (
      count > 0 && (
        <span key={state}>
          <State look={getStateLook(state)} />{' '}
          <b>{counted({ count, capped: first.capped === true })}</b>
        </span>
      )
    );
  });
  const pauses = first.queues?.map(
    ({ name, paused }) =>
      paused && `${name} was paused${paused.reason ? `: ${paused.reason}` : ''}. `,
  );
  return (
    <p class="then">
      {counts}
      {first.capped === true && (
        <span class="quiet">
          Only the newest jobs were counted, so other states may be missing. Choose a state to look
          further back.
        </span>
      )}
      {pauses?.join('')}
    </p>
  );
}

/** The maximum number of pages that a search reads before it reports "No recent matches". */
const MAX_PAGES = 10;
const NO_EVENTS: LogList = { events: [], older: null };

/** Shows the event log, newest first. New entries appear automatically unless the user is hovering over the list. */
function AllEvents({ query, change }: TabProps) {
  const { queue, actor, type } = query;
  const filter = { queue, actor, type };
  const log = useResource<LogList>([filter], {
    load: async (signal, cursor, before = NO_EVENTS) =>
      withOlder(before, await readOlder(filter, cursor, signal)),
    next: (list) => list.older,
    update: (list, { events }) =>
      // Don't shrink the list if the user has loaded more than the usual maximum number of events.
      withNews(
        list,
        events.filter((event) => fitsLog(filter, event)),
        Math.max(MAX_LISTED_EVENTS, list.events.length),
      ),
  });
  const isFiltered = (queue ?? actor ?? type) !== undefined;
  return (
    <>
      <div class="filters">
        <QueueSelect value={queue} change={change} />
        <FilterSelect
          name="type"
          label="Kind of entry"
          all="All entries"
          options={LOG_EVENT_TYPES}
          value={type}
          change={change}
        />
        <ActorFilter query={query} change={change} />
      </div>
      <Failure error={log.error} retry={log.reload} />
      <Events key={JSON.stringify(query)} log={log} isFiltered={isFiltered} />
    </>
  );
}

/** Reads older pages until it finds a matching event or reaches `MAX_PAGES`. */
async function readOlder(
  filter: LogFilter,
  from: string | undefined,
  signal: AbortSignal,
): Promise<LogList> {
  for (let pages = 1, cursor = from; ; pages += 1) {
    const input = { ...filter, order: 'newest', limit: 100, cursor } as ApiInput<'readEventLog'>;
    const { events: all, next_cursor: older } = await call('readEventLog', input, { signal });
    const events = all.filter((event) => fitsLog(filter, event));
    if (events.length > 0 || older === null || pages === MAX_PAGES) return { events, older };
    cursor = older;
  }
}

function Events(props: { readonly log: Loaded<LogList>; readonly isFiltered: boolean }) {
  const { log, isFiltered } = props;
  const { value: list = NO_EVENTS, loading, error } = log;
  const [held, setHeld] = useState<typeof list | undefined>(undefined);
  return (
    <>
      {list.events.length === 0 && error === undefined ? (
        <Nothing log={log} isFiltered={isFiltered} />
      ) : (
        <ol
          class="events"
          onPointerMove={() => setHeld(held ?? list)}
          onPointerLeave={() => setHeld(undefined)}
        >
          {(held?.older === list.older ? held : list).events.map((event) => (
            <EventLine key={event.id} event={event} />
          ))}
        </ol>
      )}
      {list.older === null ? null : (
        <Button class="load-more" onClick={log.loadMore}>
          {loading ? 'Loading …' : 'Load older entries'}
        </Button>
      )}
    </>
  );
}

function Nothing(props: { readonly log: Loaded<LogList>; readonly isFiltered: boolean }) {
  if (props.log.loading) return <Loading />;
  if (props.log.value?.older)
    return <Empty title="No recent matches">Load older entries to keep searching.</Empty>;
  return (
    <Empty title={props.isFiltered ? 'No entries match these filters' : 'Nothing has happened yet'}>
      {props.isFiltered ? (
        <Link to={pathTo('history', { view: 'events' })}>Show all entries</Link>
      ) : (
        'New entries appear here automatically.'
      )}
    </Empty>
  );
}

/** A row in the event list, showing the time, what happened, the affected job or queue, and the actor. */
function EventLine({ event }: { readonly event: LogEvent }) {
  const { what, detail, tone } = describeEvent(event);
  // Memoize the row, because the list can have a thousand rows and only new ones need rendering.
  return useMemo(
    () => (
      <li class="event">
        <span class="event-time quiet">
          <Moment at={event.at} />
        </span>
        <span class={`event-what tone-${tone}`}>{what}</span>
        <span>
          <Subject event={event} />
        </span>
        <span>{detail}</span>
        <span class="quiet">{event.actor}</span>
      </li>
    ),
    [event],
  );
}

function Subject({ event }: { readonly event: LogEvent }) {
  if (event.job_id !== null) {
    return (
      <Link to={jobPath(event.job_id)}>
        {event.job_type ?? 'job'} <span class="mono">{shortId(event.job_id)}</span>
      </Link>
    );
  }
  return event.queue === null ? null : <Link to={queuePath(event.queue)}>{event.queue}</Link>;
}
