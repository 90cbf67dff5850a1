/**
 * Computes run times for the page Schedules, so that its script needs no copy of the cron library.
 */
import { invalidRequest } from '../../shared/lib/errors.ts';
import { slotTimes } from '../../shared/schedules/slots.ts';
import type { Route } from '../http/route.ts';

const HOUR_MS = 3_600_000;
const WEEK_MS = 168 * HOUR_MS;
const NEXT_RUNS = 5;
/** As many as the week's chart has rows. The limit bounds the time of a request. */
const MAX_SCHEDULES = 12;

/**
 * Responds with a list of times in milliseconds for each pair of `cron` and `time_zone`: the next
 * five runs, or with `week`, at most one for each hour of the next seven days. An invalid pair gets
 * 400.
 */
export const scheduleRuns: Route = {
  method: 'GET',
  path: '/dashboard/schedule-runs',
  access: 'any_token',
  database: false,
  handle: (context, { clock }) => {
    const { cron: crons = [], time_zone: zones = [], week } = context.req.queries();
    if (crons.length > MAX_SCHEDULES)
      throw invalidRequest([
        { path: 'cron', message: `may be given ${MAX_SCHEDULES} times at most` },
      ]);
    return context.json(
      crons.map((cron, at) => listRuns(cron, zones[at] ?? '', clock.now(), week !== undefined)),
    );
  },
};

function listRuns(cron: string, timeZone: string, now: number, isWeek: boolean): number[] {
  const times = slotTimes(cron, timeZone);
  const runs: number[] = [];
  let next = times.nextAfter(now);
  while (next !== null && (isWeek ? next <= now + WEEK_MS : runs.length < NEXT_RUNS)) {
    runs.push(next);
    next = times.nextAfter(isWeek ? next + HOUR_MS - 1 : next);
  }
  return runs;
}
