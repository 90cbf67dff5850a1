import { describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { Schedule } from '../../../shared/schedules/schemas.ts';
import { slotJobId } from '../../../shared/schedules/slots.ts';
import { useApp } from '../../support/app.ts';
import { dailyAt, TICKING_APP, withSchedules } from './support/with-schedules.ts';
import { breaksInvariant } from '../../support/audit.ts';

const app = await useApp(TICKING_APP);
const db = app.database;
const schedules = withSchedules(app);

const MINUTE_MS = 60_000;

async function countFired(name: string): Promise<number> {
  return (await schedules.fired(name)).length;
}

describe('overlap', () => {
  test.each([
    ['allow', 2],
    ['skip', 1],
  ] as const)(
    '%s, while the job of the slot before is unfinished: %d jobs',
    async (overlap, jobs) => {
      await schedules.put('overlap', { cron: dailyAt(-60), overlap });
      await fireSlot('overlap', -60 - 24 * 60);
      await fireSlot('overlap', -60);
      expect(await countFired('overlap')).toBe(jobs);
    },
  );

  test('skip: slots fire again when the running job has ended', async () => {
    await schedules.put('overlap', { cron: dailyAt(-60), overlap: 'skip' });
    await fireSlot('overlap', -60 - 24 * 60);
    breaksInvariant('accepted_is_kept');
    await db.pool.query('delete from leasehold.job_state');
    await fireSlot('overlap', -60);
    expect(await countFired('overlap')).toBe(2);
  });

  async function fireSlot(name: string, minutesFromNow: number): Promise<void> {
    const schedule: Schedule | null = await callValue(app.http.sql, 'get_schedule', { name });
    const now = Date.now();
    const slot = Math.floor(now / MINUTE_MS + minutesFromNow) * MINUTE_MS;
    await callValue(app.http.sql, 'fire_schedule', {
      name,
      decided_until: schedule?.decided_until ?? '',
      slots: [
        {
          at: new Date(slot).toISOString(),
          job_id: await slotJobId({ schedule: name, slot, now, round: 0 }),
        },
      ],
      until: new Date(now).toISOString(),
      next_slot_at: null,
    });
  }
});
