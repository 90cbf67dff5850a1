import { useEffect, useState } from 'preact/hooks';

import type { LogEvent } from '../../../../../shared/history/api.ts';
import type { Job } from '../../../../../shared/jobs/schemas.ts';
import { useBoard, useChanges, useLoaded } from '../../hooks.ts';
import { millis } from '../../parts/format.ts';
import { Button, Failure } from '../../parts/parts.tsx';
import { describe } from '../../problem.ts';
import { axisOf } from './axis.ts';
import { entriesOf } from './entries.ts';
import { BarRow, EventRow } from './row.tsx';

/** A narrower part of the ruler has no room for its duration. */
const MIN_LABEL_PERCENT = 11;

/** Attempts, steps, waits, signals, children and questions, oldest first. All other events show on demand. */
export function Timeline({ job }: { readonly job: Job }) {
  const { id } = job;
  const { call, clock, notify } = useBoard();
  const now = new Date(clock.value).toISOString();
  const first = useLoaded('getJobHistory', { id, limit: 200 });
  const [more, setMore] = useState<readonly LogEvent[]>([]);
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
  const periods = entries
    .filter(({ state }) => state)
    .map((entry) => ({
      from: Date.parse(entry.started_at),
      to: Date.parse(entry.ended_at ?? now),
      isWork: entry.waited_from !== undefined && !entry.byPerson,
    }));
  const from = Date.parse(job.created_at);
  const to = Math.max(from, ...periods.map((period) => period.to));
  const axis = axisOf(
    { from, to },
    periods.filter(({ isWork }) => isWork),
  );
  return (
    <section class="section fall-section" aria-label="Timeline">
      <div class="section-head">
        <h2>Timeline</h2>
        <span class="small quiet">
          {axis.workMs > 0 && `${millis(to - from)} in total, ${millis(axis.workMs)} of work`}
        </span>
        <span class="end">
          {axis.stretches.some(({ shortened }) => shortened) && (
            <span class="small quiet shorter">
              <i />
              Long waits are shortened
            </span>
          )}
          <Button class="plain little" onClick={() => setAllEvents(!allEvents)}>
            {allEvents ? 'Fewer events' : 'All events'}
          </Button>
        </span>
      </div>
      {first.error === undefined ? null : <Failure error={first.error} retry={first.reload} />}
      {job.earlier_attempts && (
        <p class="quiet">Only the last {job.attempts.length} attempts have a bar.</p>
      )}
      <div class="fall">
        <div class="ruler" aria-hidden="true">
          <div>
            {axis.stretches.map((part) => (
              <span
                class={part.shortened ? 'short' : ''}
                style={{ left: `${part.left}%`, width: `${part.width}%` }}
              >
                {part.width >= MIN_LABEL_PERCENT && <b>{millis(part.to - part.from)}</b>}
              </span>
            ))}
          </div>
        </div>
        <div class="bars">
          <div class="guides">
            {axis.stretches.map(({ left }) => (
              <i style={{ left: `${left}%` }} />
            ))}
          </div>
          <ol>
            {entries.map((entry) =>
              entry.state ? (
                <BarRow key={entry.key} job={job} entry={entry} axis={axis} now={now} />
              ) : (
                <EventRow key={entry.key} entry={entry} />
              ),
            )}
          </ol>
        </div>
      </div>
      {after === null ? null : (
        <Button
          onClick={() => {
            void call('getJobHistory', { id, limit: 200, after }).then(
              (page) => {
                setMore((was) => [...was, ...page.events]);
                setAfter(page.next_after);
              },
              (error: unknown) => notify(describe(error).what, true),
            );
          }}
        >
          Load later events
        </Button>
      )}
    </section>
  );
}

function sequence({ id }: LogEvent): number {
  return Number(id.slice(1));
}
