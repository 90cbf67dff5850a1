/** Computes run times for the page Schedules, so that its script needs no copy of the cron library. */
import { slotTimes } from '../../shared/schedules/slots.ts';
import type { Route } from '../http/route.ts';

const HOUR_MS = 3_600_000;
const WEEK_MS = 168 * HOUR_MS;
const NEXT_RUNS = 5;

/**
 * Responds with a list of times in milliseconds: the next five runs, or with `week`, at most one
 * for each hour of the next seven days. An invalid `cron` or `time_zone` gets 400.
 */
export const scheduleRuns: Route = {
  method: 'GET',
  path: '/dashboard/schedule-runs',
  access: 'any_token',
  database: false,
  handle: (context, { clock }) => {
    const { cron = '', time_zone: timeZone = '', week } = context.req.query();
    const times = slotTimes(cron, timeZone);
    const now = clock.now();
    const runs: number[] = [];
    let next = times.nextAfter(now);
    while (next !== null && (week ? next <= now + WEEK_MS : runs.length < NEXT_RUNS)) {
      runs.push(next);
      next = times.nextAfter(week ? next + HOUR_MS - 1 : next);
    }
    return context.json(runs);
  },
};
