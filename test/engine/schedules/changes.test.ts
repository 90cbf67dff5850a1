import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { Schedule } from '../../../shared/schedules/schemas.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { createTickWorld, dailyAt } from './support/tick-world.ts';
import type { TickWorld } from './support/tick-world.ts';

let world: TickWorld;
beforeAll(async () => {
  world = await createTickWorld();
});
afterAll(() => world.close());
beforeEach(() => world.reset());

const MINUTE_MS = 60_000;

async function pause(name: string, paused: boolean): Promise<Schedule | null> {
  return await callValue(world.http.sql, 'set_schedule_paused', { name, paused, actor: 'maria' });
}

/** Every minute since the last decision that is not in a pause. Call this before a tick. */
async function undecidedSlots(): Promise<string[]> {
  const { rows } = await world.database.pool.query<{ slot: string }>(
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
  return (await world.fired(name)).map(({ slot }) => slot);
}

async function countFired(name: string): Promise<number> {
  return (await world.fired(name)).length;
}

describe('a schedule that is changed', () => {
  test('uses the new times from now on, and still fires the old ones that were due', async () => {
    await world.put('edited');
    await world.pass(61);
    const due = await undecidedSlots();
    await world.put('edited', { cron: dailyAt(-60) });
    expect(await fireSchedules(world.deps())).toMatchObject({ decided: 1 });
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
      await world.put('edited', policy);
      await world.pass(300);
      await pause('edited', true);
      await world.pass(300);
      await pause('edited', false);
      const due = await undecidedSlots();
      await world.put('edited', { ...policy, time_zone: 'Asia/Tokyo' });
      await world.pass(300);
      due.push(...(await undecidedSlots()));
      await world.put('edited', { ...policy, cron: dailyAt(-60) });
      await world.pass(3600);
      await fireSchedules(world.deps());
      expect(due).toHaveLength(10);
      expect(await firedSlots('edited')).toEqual(due.slice(10 - count));
    },
  );

  test('fires no time of the new expression from before the change', async () => {
    await world.put('edited', { cron: dailyAt(5), missed: 'all' });
    const due = await nextSlot('edited');
    await world.pass(600);
    await world.put('edited', { missed: 'all' });
    await fireSchedules(world.deps());
    expect(await firedSlots('edited')).toEqual(due);
  });

  test('does not fire for a tick that read the old times', async () => {
    await world.put('edited');
    await world.pass(61);
    const { sql } = world.deps();
    const report = await fireSchedules(
      world.deps({
        sql: {
          query: async (text, values, options) => {
            if (text.includes('fire_schedule')) await world.put('edited', { cron: dailyAt(-60) });
            return await sql.query(text, values, options);
          },
        },
      }),
    );
    expect(report).toMatchObject({ decided: 0, elsewhere: 1, jobs: 0 });
    expect(await world.fired('edited')).toEqual([]);
  });

  test('starts afresh when it is deleted and created again with the same name', async () => {
    await world.put('again', { missed: 'all' });
    await world.pass(300);
    await fireSchedules(world.deps());
    const before = await world.fired('again');
    await callValue(world.http.sql, 'delete_schedule', { name: 'again', actor: 'maria' });
    expect(await fireSchedules(world.deps())).toMatchObject({ decided: 0 });
    await world.put('again', { cron: dailyAt(-60), missed: 'all' });
    await fireSchedules(world.deps());
    expect(await world.fired('again')).toEqual(before);
  });

  test('still sees its running job when it is created again, so overlap "skip" works', async () => {
    await world.put('again', { overlap: 'skip' });
    await world.pass(61);
    await fireSchedules(world.deps());
    const [{ jobId } = { jobId: null }] = (await world.fired('again')).toReversed();
    await callValue(world.http.sql, 'delete_schedule', { name: 'again', actor: 'maria' });
    expect(await world.put('again', { overlap: 'skip' })).toMatchObject({ last_job_id: jobId });
  });

  test('still fires an overdue slot when it is saved again with the same times', async () => {
    const stopped = await world.put('same');
    await world.pass(61);
    const put = await world.put('same', { payload: 'new' });
    expect(put).toMatchObject({ decided_until: stopped.decided_until, payload: 'new' });
    await fireSchedules(world.deps());
    expect(await countFired('same')).toBeGreaterThan(0);
  });

  test('fires slots from before the pause when it is resumed, and logs the slots of the pause', async () => {
    await world.put('paused', { missed: 'all' });
    await world.pass(300);
    await pause('paused', true);
    expect(await fireSchedules(world.deps())).toMatchObject({ decided: 0 });
    await world.pass(300);
    await pause('paused', false);
    const wanted = await undecidedSlots();
    expect(wanted).toHaveLength(5);
    await fireSchedules(world.deps());
    expect(await firedSlots('paused')).toEqual(wanted);
    expect(world.log.lines).toContainEqual({
      level: 'warn',
      event: 'schedule_slots_missed',
      fields: expect.objectContaining({ schedule: 'paused', paused: true }) as object,
    });
  });

  test('loses no slot between two pauses that both end before the next tick', async () => {
    await world.put('twice', { missed: 'all', missed_limit: 50 });
    for (const paused of [true, false, true, false]) {
      await world.pass(300);
      await pause('twice', paused);
    }
    const wanted = await undecidedSlots();
    expect(wanted).toHaveLength(10);
    await fireSchedules(world.deps());
    expect(await firedSlots('twice')).toEqual(wanted);
  });

  test('records nothing for a pause without a slot', async () => {
    await world.put('daily', { cron: dailyAt(60) });
    const before: Schedule | null = await callValue(world.http.sql, 'get_schedule', {
      name: 'daily',
    });
    await pause('daily', true);
    await pause('daily', false);
    expect(await callValue(world.http.sql, 'get_schedule', { name: 'daily' })).toMatchObject({
      next_slot_at: before?.next_slot_at,
      decided_until: before?.decided_until,
    });
    const { rows } = await world.database.pool.query(
      'select pauses::text from leasehold.schedules',
    );
    expect(rows).toEqual([{ pauses: '{}' }]);
  });

  test('ignores a resume when it is not paused', async () => {
    const stopped = await world.put('running');
    await world.pass(61);
    expect(await pause('running', false)).toMatchObject({
      decided_until: stopped.decided_until,
      next_slot_at: stopped.next_slot_at,
    });
  });
});

describe('the time zone rules change between two ticks', () => {
  test('a time that exists only under the old rules does not fire', async () => {
    await world.put('moved', { cron: dailyAt(-60) });
    // The old rules gave this time for the next slot. Under today's rules it is no slot.
    await storeNextSlot(29);
    await world.pass(30 * 60);
    expect(await fireSchedules(world.deps())).toMatchObject({ decided: 1, jobs: 0 });
    const [next] = await nextSlot('moved');
    expect(next).toMatch(/:00\.000Z$/);
    expect(Date.parse(next ?? '')).toBeGreaterThan(Date.now());
  });

  test('a slot that is earlier under the new rules still fires', async () => {
    await world.put('earlier', { cron: dailyAt(60) });
    await storeNextSlot(119);
    await world.pass(120 * 60);
    expect(await fireSchedules(world.deps())).toMatchObject({ decided: 1, jobs: 1 });
  });
});

/** Stores the next slot as a runtime with other rules has computed it. */
async function storeNextSlot(inMinutes: number): Promise<void> {
  await world.database.pool.query(
    'update leasehold.schedules set next_slot_at = now() + make_interval(mins => $1)',
    [inMinutes],
  );
}

async function nextSlot(name: string): Promise<(string | null | undefined)[]> {
  return [
    (await callValue<'get_schedule', Schedule | null>(world.http.sql, 'get_schedule', { name }))
      ?.next_slot_at,
  ];
}
