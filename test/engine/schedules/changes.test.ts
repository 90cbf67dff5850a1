import { describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { Schedule } from '../../../shared/schedules/schemas.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { useApp } from '../../support/app.ts';
import { dailyAt, TICKING_APP, withSchedules } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const db = app.database;
const schedules = withSchedules(app);

const MINUTE_MS = 60_000;

async function pause(name: string, paused: boolean): Promise<Schedule | null> {
  return await callValue(app.http.sql, 'set_schedule_paused', { name, paused, actor: 'maria' });
}

/** Every minute since the last decision that is not in a pause. Call this before a tick. */
async function undecidedSlots(): Promise<string[]> {
  const { rows } = await db.pool.query<{ slot: string }>(
    `select leasehold.iso(m) as slot
     from leasehold.schedules s
     cross join generate_series(
       date_trunc('minute', s.decided_until) + interval '1 minute', clock_timestamp(), interval '1 minute') m
     where not m <@ s.pauses
     order by m`,
  );
  return rows.map(({ slot }) => slot);
}

async function firedSlots(name: string): Promise<string[]> {
  return (await schedules.fired(name)).map(({ slot }) => slot);
}

async function countFired(name: string): Promise<number> {
  return (await schedules.fired(name)).length;
}

describe('a schedule that is changed', () => {
  test('uses the new times from now on, and still fires the old ones that were due', async () => {
    await schedules.put('edited');
    await schedules.pass(61);
    const due = await undecidedSlots();
    await schedules.put('edited', { cron: dailyAt(-60) });
    expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1 });
    expect(await firedSlots('edited')).toEqual(due);
    const [next] = await nextSlot('edited');
    expect(Date.parse(next ?? '') - Date.now()).toBeGreaterThan(22 * 60 * MINUTE_MS);
  });

  test.each([
    ['all', 10],
    ['latest', 1],
    ['skip', 0],
  ] as const)(
    'catches up by the policy %s, across several changes and a pause',
    async (missed, count) => {
      const policy = { missed, missed_limit: 50 };
      await schedules.put('edited', policy);
      await schedules.pass(300);
      await pause('edited', true);
      await schedules.pass(300);
      await pause('edited', false);
      const due = await undecidedSlots();
      await schedules.put('edited', { ...policy, time_zone: 'Asia/Tokyo' });
      await schedules.pass(300);
      due.push(...(await undecidedSlots()));
      await schedules.put('edited', { ...policy, cron: dailyAt(-60) });
      await schedules.pass(3600);
      await fireSchedules(app.deps());
      expect(due).toHaveLength(10);
      expect(await firedSlots('edited')).toEqual(due.slice(10 - count));
    },
  );

  test('fires no time of the new expression from before the change', async () => {
    await schedules.put('edited', { cron: dailyAt(5), missed: 'all' });
    const due = await nextSlot('edited');
    await schedules.pass(600);
    await schedules.put('edited', { missed: 'all' });
    await fireSchedules(app.deps());
    expect(await firedSlots('edited')).toEqual(due);
  });

  test('does not fire for a tick that read the old times', async () => {
    await schedules.put('edited');
    await schedules.pass(61);
    const { sql } = app.deps();
    const report = await fireSchedules(
      app.deps({
        sql: {
          query: async (text, values, options) => {
            if (text.includes('fire_schedule'))
              await schedules.put('edited', { cron: dailyAt(-60) });
            return await sql.query(text, values, options);
          },
        },
      }),
    );
    expect(report).toMatchObject({ decided: 0, elsewhere: 1, jobs: 0 });
    expect(await schedules.fired('edited')).toEqual([]);
  });

  test('starts afresh when it is deleted and created again with the same name', async () => {
    await schedules.put('again', { missed: 'all' });
    await schedules.pass(300);
    await fireSchedules(app.deps());
    const before = await schedules.fired('again');
    await callValue(app.http.sql, 'delete_schedule', { name: 'again', actor: 'maria' });
    expect(await fireSchedules(app.deps())).toMatchObject({ decided: 0 });
    await schedules.put('again', { cron: dailyAt(-60), missed: 'all' });
    await fireSchedules(app.deps());
    expect(await schedules.fired('again')).toEqual(before);
  });

  test('still sees its running job when it is created again, so overlap "skip" works', async () => {
    await schedules.put('again', { overlap: 'skip' });
    await schedules.pass(61);
    await fireSchedules(app.deps());
    const [{ jobId } = { jobId: null }] = (await schedules.fired('again')).toReversed();
    await callValue(app.http.sql, 'delete_schedule', { name: 'again', actor: 'maria' });
    expect(await schedules.put('again', { overlap: 'skip' })).toMatchObject({ last_job_id: jobId });
  });

  test('still fires an overdue slot when it is saved again with the same times', async () => {
    const stopped = await schedules.put('same');
    await schedules.pass(61);
    const put = await schedules.put('same', { payload: 'new' });
    expect(put).toMatchObject({ decided_until: stopped.decided_until, payload: 'new' });
    await fireSchedules(app.deps());
    expect(await countFired('same')).toBeGreaterThan(0);
  });

  test('fires slots from before the pause when it is resumed, and logs the slots of the pause', async () => {
    await schedules.put('paused', { missed: 'all' });
    await schedules.pass(300);
    await pause('paused', true);
    expect(await fireSchedules(app.deps())).toMatchObject({ decided: 0 });
    await schedules.pass(300);
    await pause('paused', false);
    const wanted = await undecidedSlots();
    expect(wanted).toHaveLength(5);
    await fireSchedules(app.deps());
    expect(await firedSlots('paused')).toEqual(wanted);
    expect(app.log.lines).toContainEqual({
      level: 'warn',
      event: 'schedule_slots_missed',
      fields: expect.objectContaining({ schedule: 'paused', paused: true }) as object,
    });
  });

  test(
    'loses no slot between two pauses that both end before the next tick',
    { tags: 'slow' },
    async () => {
      await schedules.put('twice', { missed: 'all', missed_limit: 50 });
      for (const paused of [true, false, true, false]) {
        await schedules.pass(300);
        await pause('twice', paused);
      }
      const wanted = await undecidedSlots();
      expect(wanted).toHaveLength(10);
      await fireSchedules(app.deps());
      expect(await firedSlots('twice')).toEqual(wanted);
    },
  );

  test('records nothing for a pause without a slot', async () => {
    await schedules.put('daily', { cron: dailyAt(60) });
    const before: Schedule | null = await callValue(app.http.sql, 'get_schedule', {
      name: 'daily',
    });
    await pause('daily', true);
    await pause('daily', false);
    expect(await callValue(app.http.sql, 'get_schedule', { name: 'daily' })).toMatchObject({
      next_slot_at: before?.next_slot_at,
      decided_until: before?.decided_until,
    });
    const { rows } = await db.pool.query('select pauses::text from leasehold.schedules');
    expect(rows).toEqual([{ pauses: '{}' }]);
  });

  test('ignores a resume when it is not paused', async () => {
    const stopped = await schedules.put('running');
    await schedules.pass(61);
    expect(await pause('running', false)).toMatchObject({
      decided_until: stopped.decided_until,
      next_slot_at: stopped.next_slot_at,
    });
  });
});

describe('the time zone rules change between two ticks', () => {
  test('a time that exists only under the old rules does not fire', async () => {
    await schedules.put('moved', { cron: dailyAt(-60) });
    // The old rules gave this time for the next slot. Under today's rules it is no slot.
    await storeNextSlot(29);
    await schedules.pass(30 * 60);
    expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, jobs: 0 });
    const [next] = await nextSlot('moved');
    expect(next).toMatch(/:00\.000Z$/);
    expect(Date.parse(next ?? '')).toBeGreaterThan(Date.now());
  });

  test('a slot that is earlier under the new rules still fires', async () => {
    await schedules.put('earlier', { cron: dailyAt(60) });
    await storeNextSlot(119);
    await schedules.pass(120 * 60);
    expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, jobs: 1 });
  });
});

/** Stores the next slot as a runtime with other rules has computed it. */
async function storeNextSlot(inMinutes: number): Promise<void> {
  await db.pool.query(
    'update leasehold.schedules set next_slot_at = now() + make_interval(mins => $1)',
    [inMinutes],
  );
}

async function nextSlot(name: string): Promise<(string | null | undefined)[]> {
  return [
    (await callValue<'get_schedule', Schedule | null>(app.http.sql, 'get_schedule', { name }))
      ?.next_slot_at,
  ];
}
