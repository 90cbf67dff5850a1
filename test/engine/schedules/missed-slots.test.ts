import { describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { Schedule } from '../../../shared/schedules/schemas.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { useApp } from '../../support/app.ts';
import { dailyAt, TICKING_APP, withSchedules } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const schedules = withSchedules(app);

const MINUTE_MS = 60_000;
const DAY_SECONDS = 24 * 60 * 60;

async function countFired(name: string): Promise<number> {
  return (await schedules.fired(name)).length;
}

describe('a schedule that fires every minute, when ticks stop', () => {
  test('loses no slot in 30 or 61 seconds', async () => {
    for (const seconds of [30, 61]) {
      const name = `stopped ${seconds}`;
      const stopped = await schedules.put(name);
      await schedules.pass(seconds);
      await fireSchedules(app.deps());
      const now = Date.parse(
        (await callValue<'get_schedule', Schedule | null>(app.http.sql, 'get_schedule', { name }))
          ?.decided_until ?? '',
      );
      const first = Math.floor(Date.parse(stopped.decided_until) / MINUTE_MS) + 1;
      expect(await countFired(name)).toBe(Math.floor(now / MINUTE_MS) - first + 1);
    }
  });

  test.each([
    ['skip', 10 * 60, 1],
    ['latest', 10 * 60, 1],
    ['all', 10 * 60, 10],
    ['skip', 3 * DAY_SECONDS, 1],
    ['latest', 3 * DAY_SECONDS, 1],
    ['all', 3 * DAY_SECONDS, 11],
  ] as const)('missed %s, for %d s: %d jobs', async (missed, seconds, jobs) => {
    await schedules.put('stopped', { missed });
    await schedules.pass(seconds);
    await fireSchedules(app.deps());
    expect(await countFired('stopped')).toBe(jobs);
    expect(await fireSchedules(app.deps())).toMatchObject({ jobs: 0 });
    expect(app.log.events.includes('schedule_slots_missed')).toBe(jobs < seconds / 60 - 1);
  });

  test.each([
    ['skip', 0],
    ['latest', 1],
    ['all', 3],
  ] as const)('a daily slot missed for 3 days, %s: %d', async (missed, jobs) => {
    await schedules.put('daily', { cron: dailyAt(-120), missed });
    await schedules.pass(3 * DAY_SECONDS);
    await fireSchedules(app.deps());
    expect(await countFired('daily')).toBe(jobs);
  });

  test('still creates the job of a slot that is older than a day', async () => {
    await schedules.put('daily', { cron: dailyAt(-120), missed: 'all' });
    await schedules.pass(3 * DAY_SECONDS);
    await fireSchedules(app.deps());
    const [oldest] = await schedules.fired('daily');
    expect(Date.parse(oldest?.slot ?? '')).toBeLessThan(Date.now() - 2 * DAY_SECONDS * 1000);
  });
});
