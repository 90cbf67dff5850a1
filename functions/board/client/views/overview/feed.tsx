import { useRef } from 'hono/jsx/dom';

import { describeEvent } from '../../describe-event.ts';
import { useBoard, useCell, useLoaded } from '../../hooks.ts';
import { Failure, Link, Moment } from '../../parts/parts.tsx';
import { State, type Look } from '../../parts/state.tsx';
import { jobPath, pathTo, queuePath } from '../../router.ts';
import type { BoardEvent } from '../../wire.ts';

const SHOWN_EVENTS = 10;
const LOOKS: Readonly<Record<string, Look>> = {
  claimed: 'running',
  progressed: 'running',
  step: 'running',
  completed: 'done',
  failed: 'retrying',
  lease_expired: 'retrying',
  dead: 'dead',
  escalated: 'person',
  paused: 'paused',
  cancelled: 'cancelled',
  discarded: 'discarded',
};

/** The latest event of each job or queue. The list holds still while the pointer or the focus is in it. */
export function Feed() {
  const { latest, clock } = useBoard();
  const live = useCell(latest);
  useCell(clock); // to catch up after the pointer has left
  const { value, error, reload } = useLoaded<{ readonly events: readonly BoardEvent[] }>(
    '/v1/events?order=newest&limit=50',
  );
  const list = useRef<HTMLOListElement>(null);
  const shown = useRef<readonly BoardEvent[]>([]);
  if (!list.current?.matches(':hover, :focus-within'))
    shown.current = newestOf([...live, ...(value?.events ?? [])]);
  return (
    <section class="now" aria-labelledby="now-title">
      <div class="section-head">
        <h2 id="now-title">Latest events</h2>
        <Link to={pathTo('history', { view: 'events' })} class="end small">
          All events
        </Link>
      </div>
      {error === undefined ? null : <Failure error={error} retry={reload} />}
      {shown.current.length === 0 && <p class="quiet">New events appear here automatically.</p>}
      <ol class="feed" ref={list}>
        {shown.current.map((event) => (
          <Line key={event.id} event={event} />
        ))}
      </ol>
    </section>
  );
}

function newestOf(events: readonly BoardEvent[]): readonly BoardEvent[] {
  const bySubject = new Map<string | null, BoardEvent>();
  for (const event of events.toSorted(
    (left, right) => Date.parse(right.at) - Date.parse(left.at),
  )) {
    const subject = event.job_id ?? event.queue;
    if (event.type !== 'heartbeat' && !bySubject.has(subject)) bySubject.set(subject, event);
  }
  return [...bySubject.values()].slice(0, SHOWN_EVENTS);
}

function Line({ event }: { readonly event: BoardEvent }) {
  const { what, detail } = describeEvent(event);
  const { job_id, job_type, queue, actor } = event;
  return (
    <li>
      <State look={LOOKS[event.type] ?? 'waiting'}>{''}</State>
      <p class="clip">
        <b>{what}</b>{' '}
        <Link to={job_id === null ? queuePath(queue ?? '') : jobPath(job_id)}>
          {job_type ?? queue ?? 'job'}
        </Link>
        <small>{detail === '' ? actor : `${detail} · ${actor}`}</small>
      </p>
      <Moment at={event.at} />
    </li>
  );
}
