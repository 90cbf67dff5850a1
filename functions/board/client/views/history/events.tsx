import { useState } from 'preact/hooks';

import type { ApiInput } from '../../../../../shared/client/connection.ts';
import { LOG_EVENT_TYPES } from '../../../../../shared/history/log.ts';
import { useBoard, useResource, type Loaded } from '../../hooks.ts';
import {
  fitsLog,
  MAX_LISTED_EVENTS,
  withNews,
  withOlder,
  type LogFilter,
  type LogList,
} from '../../log-list.ts';
import { EventLine } from '../../parts/event-line.tsx';
import { FilterSelect, QueueSelect } from '../../parts/filters.tsx';
import { Button, Empty, Failure, Link, Loading } from '../../parts/parts.tsx';
import type { Call } from '../../problem.ts';
import { pathTo } from '../../router.ts';
import { ActorFilter, type TabProps } from './tab.tsx';

/** One search reads at most this many pages before it says that it has found nothing yet. */
const MAX_PAGES = 5;
const NO_EVENTS: LogList = { events: [], older: null };

/** The event log, newest first. New events appear automatically, except while the pointer is on the list. */
export function AllEvents({ query, change }: TabProps) {
  const { queue, actor, type } = query;
  const filter = { queue, actor, type };
  const { call } = useBoard();
  const log = useResource<LogList>([filter], {
    load: async (signal, cursor, before = NO_EVENTS) =>
      withOlder(before, await readOlder(call, filter, cursor, signal)),
    next: (list) => list.older,
    update: (list, { events }) =>
      // Keep everything that the person has loaded, even if it is more than the usual maximum.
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
          label="Kind of event"
          all="All events"
          options={LOG_EVENT_TYPES}
          value={type}
          change={change}
        />
        <ActorFilter query={query} change={change} />
      </div>
      {log.error === undefined ? null : <Failure error={log.error} retry={log.reload} />}
      <Events key={JSON.stringify(query)} log={log} isFiltered={isFiltered} />
    </>
  );
}

/** Reads pages until one has a matching event, but only a few. */
async function readOlder(
  call: Call,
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

function Events({
  log,
  isFiltered,
}: {
  readonly log: Loaded<LogList>;
  readonly isFiltered: boolean;
}) {
  const { value: list = NO_EVENTS, loading, error } = log;
  const [held, setHeld] = useState<typeof list | undefined>(undefined);
  return (
    <>
      {list.events.length === 0 && error === undefined ? (
        <Nothing loading={loading} isFiltered={isFiltered} mayBeOlder={list.older !== null} />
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
          {loading ? 'Loading …' : 'Load older events'}
        </Button>
      )}
    </>
  );
}

function Nothing(props: {
  readonly loading: boolean;
  readonly isFiltered: boolean;
  readonly mayBeOlder: boolean;
}) {
  if (props.loading) return <Loading />;
  if (props.mayBeOlder) {
    return <Empty title="No recent matches">Load older events to keep searching.</Empty>;
  }
  return (
    <Empty title={props.isFiltered ? 'No events match these filters' : 'Nothing has happened yet'}>
      {props.isFiltered ? (
        <Link to={pathTo('history', { view: 'events' })}>Show all events</Link>
      ) : (
        'New events appear here automatically.'
      )}
    </Empty>
  );
}
