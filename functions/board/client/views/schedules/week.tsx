import { useMemo } from 'preact/hooks';

import type { ScheduleSummary } from '../../../../../shared/schedules/api.ts';
import { useBoard } from '../../hooks.ts';
import { dayText, midnight, viewerZone } from '../../parts/calendar.ts';
import { nextRuns } from './timetable.ts';

const HOUR_MS = 3_600_000;
const WEEK_MS = 168 * HOUR_MS;
/** Each row calculates up to 168 times, which keeps the browser busy. */
const MAX_ROWS = 12;

/** One row per schedule, with a mark for each hour in which it runs. */
export function Week({ schedules }: { readonly schedules: readonly ScheduleSummary[] }) {
  const now = Math.floor(useBoard().clock.peek() / 60_000) * 60_000;
  const days = [1, 2, 3, 4, 5, 6, 7].map((day) => midnight(now, day));
  return (
    <section class="section week" aria-labelledby="week-title">
      <div class="section-head">
        <h2 id="week-title">Next 7 days</h2>
        <span class="small quiet">
          {viewerZone()}
          {schedules.length > MAX_ROWS && `, first ${MAX_ROWS} schedules`}
        </span>
      </div>
      <ol>
        {schedules.slice(0, MAX_ROWS).map((schedule) => (
          <Row key={schedule.name} schedule={schedule} now={now} />
        ))}
        <li key="" class="days" aria-hidden="true">
          {days.map((day) => (
            <i key={day} style={{ left: `${(100 * (day - now)) / WEEK_MS}%` }}>
              {dayText(day).slice(0, 3)}
            </i>
          ))}
        </li>
      </ol>
    </section>
  );
}

function Row({ schedule, now }: { readonly schedule: ScheduleSummary; readonly now: number }) {
  const runs = useMemo(
    () => nextRuns(schedule, now, { untilMs: now + WEEK_MS, gapMs: HOUR_MS - 1 }),
    [schedule.cron, schedule.time_zone, now],
  );
  const [look, path] = schedule.paused
    ? ['off', 'M0 7H168']
    : runs.length >= WEEK_MS / HOUR_MS
      ? ['often', 'M0 4H168v6H0z']
      : ['tick', runs.map((run) => `M${(run - now) / HOUR_MS} 1v12`).join('')];
  return (
    <li>
      <span class="clip">{schedule.name}</span>
      <svg viewBox="0 0 168 14" preserveAspectRatio="none" aria-hidden="true">
        <path class={look} d={path} />
      </svg>
    </li>
  );
}
