import { useRef } from 'preact/hooks';

import type { LogEvent } from '../../../../../shared/history/api.ts';
import { describeEvent } from '../../describe-event.ts';
import { useBoard, useLoaded } from '../../hooks.ts';
import { Failure, Link, Moment } from '../../parts/parts.tsx';
import { State, type Look } from '../../parts/state.tsx';
import { jobPath, pathTo, queuePath } from '../../router.ts';

const SHOWN_EVENTS = 10;
/** The shape of an event, and the words after the name of its job or queue. */
const LINES: Readonly<Record<string, readonly [Look, string]>> = {
  created: ['waiting', 'was added'],
  claimed: ['running', 'started'],
  progressed: ['running', 'is running'],
  step: ['running', 'is running'],
  suspended: ['waiting', 'is waiting'],
  completed: ['done', 'is done'],
  failed: ['retrying', 'failed'],
  lease_expired: ['retrying', 'lost its worker'],
  retried: ['waiting', 'was retried'],
  dead: ['dead', 'is dead'],
  escalated: ['person', 'needs a person'],
  cancelled: ['cancelled', 'was cancelled'],
  discarded: ['discarded', 'was discarded'],
  paused: ['paused', 'was paused'],
  resumed: ['running', 'was resumed'],
  configured: ['done', 'has new settings'],
};

/** The latest event of each job or queue, without repeats. The list holds still while the pointer or the focus is in it. */
export function Feed() {
  const { latest, clock } = useBoard();
  const live = latest.value;
  void clock.value; // to catch up after the pointer has left
  const { value, error, reload } = useLoaded('readEventLog', { order: 'newest', limit: 50 });
  const list = useRef<HTMLOListElement>(null);
  const shown = useRef<readonly LogEvent[]>([]);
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

function newestOf(events: readonly LogEvent[]): readonly LogEvent[] {
  const bySubject = new Map<string | null, LogEvent>();
  for (const event of events.toSorted(
    (left, right) => Date.parse(right.at) - Date.parse(left.at),
  )) {
    const subject = event.job_id ?? event.queue;
    if (event.type !== 'heartbeat' && !bySubject.has(subject)) bySubject.set(subject, event);
  }
  const byKind = new Map<string, LogEvent>();
  for (const event of bySubject.values()) {
    const kind = `${event.type} ${event.queue} ${event.job_type}`;
    if (!byKind.has(kind)) byKind.set(kind, event);
  }
  return [...byKind.values()].slice(0, SHOWN_EVENTS);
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
