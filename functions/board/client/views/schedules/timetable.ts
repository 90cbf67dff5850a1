/** A cron expression in words and as times. The server calculates the times with the same code. */
import cronstrue from 'cronstrue';

import { cronProblem, slotTimes, zoneProblem } from '../../../../../shared/schedules/slots.ts';

/** "30 7 * * 1" → "Every Monday at 07:30". Returns the expression itself if there are no words for it. */
export function cronWords(cron: string): string {
  try {
    return cronstrue
      .toString(cron, { use24HourTimeFormat: true })
      .replace(/^At ([\d:]+)$/, 'Every day at $1')
      .replace(/^At ([\d:]+), only on (\w+day)$/, 'Every $2 at $1');
  } catch {
    return cron;
  }
}

/** The runs after a time, in milliseconds; none for an invalid timetable. Runs within `gapMs` after another are left out. */
export function nextRuns(
  { cron, time_zone }: { readonly cron: string; readonly time_zone: string },
  afterMs: number,
  { count = Infinity, untilMs = Infinity, gapMs = 0 },
): readonly number[] {
  if (cronProblem(cron) ?? zoneProblem(time_zone)) return [];
  const times = slotTimes(cron, time_zone);
  const runs: number[] = [];
  let next = times.nextAfter(afterMs);
  while (next !== null && next <= untilMs && runs.length < count) {
    runs.push(next);
    next = times.nextAfter(next + gapMs);
  }
  return runs;
}
