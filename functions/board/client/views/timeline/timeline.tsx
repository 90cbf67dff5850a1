import { useEffect, useState } from 'hono/jsx/dom';

import { useBoard, useChanges, useLoaded } from '../../hooks.ts';
import { duration } from '../../parts/format.ts';
import { Folded } from '../../parts/hidden-value.tsx';
import { Ago, Button, Code, errorText, Failure, Moment, StateBadge } from '../../parts/parts.tsx';
import type { BoardEvent, Job } from '../../wire.ts';
import { axisOf, entriesOf, type Entry } from './entries.ts';
import { StepDetails } from './step-details.tsx';

interface History {
  readonly events: readonly BoardEvent[];
  readonly next_after: string | null;
}

/** Attempts, steps, waits, signals, children and questions, oldest first. All other events show on demand. */
export function Timeline({ job }: { readonly job: Job }) {
  const { id } = job;
  const { api } = useBoard();
  const path = `/v1/jobs/${encodeURIComponent(id)}/events?limit=200`;
  const first = useLoaded<History>(path);
  const [more, setMore] = useState<readonly BoardEvent[]>([]);
  const [after, setAfter] = useState<string | null>(null);
  const [allEvents, setAllEvents] = useState(false);
  useEffect(() => setAfter(first.value?.next_after ?? null), [first.value]);
  useChanges(({ events }) => {
    const ours = events.filter((event) => event.job_id === id);
    if (ours.length > 0) setMore((was) => [...was, ...ours]);
  });
  const all = new Map([...(first.value?.events ?? []), ...more].map((event) => [event.id, event]));
  const events = [...all.values()].toSorted((left, right) => sequence(left) - sequence(right));
  const entries = entriesOf(job, events, allEvents);
  const axis = axisOf(entries);
  return (
    <section class="panel" aria-labelledby="timeline">
      <div class="panel-head">
        <h2 id="timeline">Timeline</h2>
        <button
          type="button"
          class="link"
          aria-pressed={allEvents ? 'true' : 'false'}
          onClick={() => setAllEvents(!allEvents)}
        >
          All events
        </button>
      </div>
      {first.error === undefined ? null : <Failure error={first.error} retry={first.reload} />}
      <ol class="timeline">
        {entries.map((entry) => (
          <Row key={entry.key} job={job} entry={entry} axis={axis} />
        ))}
      </ol>
      {after === null ? null : (
        <Button
          onClick={() => {
            void api.get<History>(`${path}&after=${after}`).then((page) => {
              setMore((was) => [...was, ...page.events]);
              setAfter(page.next_after);
            });
          }}
        >
          Load later events
        </Button>
      )}
    </section>
  );
}

function Row(props: {
  readonly job: Job;
  readonly entry: Entry;
  readonly axis: ReturnType<typeof axisOf>;
}) {
  const { job, entry, axis } = props;
  const { started_at, ended_at, state, attempt, step } = entry;
  return (
    <li class={`entry is-${state ?? 'event'} ${step ? 'step' : ''}`}>
      <Moment at={started_at} />
      <p>
        <span class="entry-name">{entry.name}</span> {state && <StateBadge state={state} />}{' '}
        <span class="quiet">{entry.detail}</span>
      </p>
      <span class="track">
        <i style={{ left: `${axis(started_at)}%`, right: `${100 - axis(ended_at)}%` }} />
      </span>
      <span class="event-actor quiet">
        {state &&
          (ended_at === null ? <Ago at={started_at} plain /> : duration(started_at, ended_at))}
      </span>
      <div class="actions">
        {step && <StepDetails job={job} step={step} />}
        {attempt?.error ? (
          <>
            <span class="error-text">{errorText(attempt.error)}</span>
            <Folded title="Diagnostics">
              <Code value={attempt} />
            </Folded>
          </>
        ) : null}
      </div>
    </li>
  );
}

function sequence({ id }: BoardEvent): number {
  return Number(id.slice(1));
}
