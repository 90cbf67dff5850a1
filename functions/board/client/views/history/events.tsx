import { useState } from 'preact/hooks';

import { LOG_EVENT_TYPES } from '../../../../../shared/history/log.ts';
import { useLiveLog, type LiveLog } from '../../live-log.ts';
import { EventLine } from '../../parts/event-line.tsx';
import { FilterSelect, QueueSelect } from '../../parts/filters.tsx';
import { Button, Empty, Failure, Link, Loading } from '../../parts/parts.tsx';
import { pathTo } from '../../router.ts';
import { ActorFilter, type TabProps } from './tab.tsx';

/** The event log, newest first. New events appear automatically, except while the pointer is on the list. */
export function AllEvents({ query, change }: TabProps) {
  const { queue, actor, type } = query;
  const log = useLiveLog({ queue, actor, type });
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

function Events({ log, isFiltered }: { readonly log: LiveLog; readonly isFiltered: boolean }) {
  const { list, loading, error } = log;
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
