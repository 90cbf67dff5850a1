import { useState } from 'preact/hooks';

import type { ApiResult } from '../../../../../shared/client/connection.ts';
import type { LogEvent } from '../../../../../shared/history/api.ts';
import type { Job } from '../../../../../shared/jobs/schemas.ts';
import { useBoard, useResource } from '../../hooks.ts';
import { millis } from '../../parts/format.ts';
import { Button, Failure } from '../../parts/parts.tsx';
import { axisOf } from './axis.ts';
import { entriesOf } from './entries.ts';
import { BarRow, EventRow } from './row.tsx';

/** A narrower part of the ruler has no room for its duration. */
const MIN_LABEL_PERCENT = 11;

type History = ApiResult<'getJobHistory'>;

/** Attempts, steps, waits, signals, children and questions, oldest first. All other events show on demand. */
export function Timeline({ job }: { readonly job: Job }) {
  const { id } = job;
  const { call, clock } = useBoard();
  const now = new Date(clock.value).toISOString();
  const [allEvents, setAllEvents] = useState(false);
  const history = useResource<History>([id], {
    async load(signal, after, before) {
      const page = await call('getJobHistory', { id, limit: 200, after }, { signal });
      return withEvents(page, before?.events ?? []);
    },
    next: (page) => page.next_after,
    update: (page, change) =>
      withEvents(
        page,
        change.events.filter((event) => event.job_id === id),
      ),
  });
  const events = history.value?.events ?? [];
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
  // From claim to report, a short job mostly waits for the others of its batch.
  const workMs = entries
    .filter(({ waited_from, byPerson }) => waited_from !== undefined && !byPerson)
    .reduce(
      (sum, { attempt, started_at }) =>
        sum + (attempt?.run_ms ?? Math.max(0, Date.parse(now) - Date.parse(started_at))),
      0,
    );
  return (
    <section class="section fall-section" aria-label="Timeline">
      <div class="section-head">
        <h2>Timeline</h2>
        <span class="small quiet">
          {axis.workMs > 0 && `${millis(to - from)} in total, ${millis(workMs)} of work`}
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
      {history.error === undefined ? null : (
        <Failure error={history.error} retry={history.reload} />
      )}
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
      {history.value?.next_after && <Button onClick={history.loadMore}>Load later events</Button>}
    </section>
  );
}

function withEvents(page: History, more: readonly LogEvent[]): History {
  if (more.length === 0) return page;
  const all = new Map([...page.events, ...more].map((event) => [event.id, event]));
  return {
    ...page,
    events: [...all.values()].toSorted((left, right) => sequence(left) - sequence(right)),
  };
}

function sequence({ id }: LogEvent): number {
  return Number(id.slice(1));
}
