import { describe, expect, test } from 'vitest';

import { callSql } from '../../../shared/database/call-sql.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import type { DueSchedule } from '../../../shared/schedules/fire.ts';
import { slotJobId, slotTimes } from '../../../shared/schedules/slots.ts';
import { useApp } from '../../support/app.ts';
import { untilBlocked } from '../../support/locks.ts';
import { dailyAt, TICKING_APP, withSchedules } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const db = app.database;
const schedules = withSchedules(app);

const MINUTE_MS = 60_000;

async function countFired(name: string): Promise<number> {
  return (await schedules.fired(name)).length;
}

/** Damages all schedules, so that they offer the slots of the last seconds again. */
async function forgetDecisions(seconds: number): Promise<void> {
  await db.pool.query(
    `update leasehold.schedules set decided_until = decided_until - make_interval(secs => $1), next_slot_at = now()`,
    [seconds],
  );
}

describe('each scheduled time creates exactly one job', () => {
  test('with two ticks at once, where one waits for a row that the other has locked', async () => {
    await schedules.put('shared');
    await schedules.pass(61);
    const [due] = await callSql<'due_schedules', DueSchedule>(app.http.sql, 'due_schedules', {
      limit: 1,
    });
    const slot = Math.floor((due?.now.getTime() ?? 0) / MINUTE_MS) * MINUTE_MS;
    const first = await db.pool.connect();
    try {
      await first.query('begin');
      const { rows } = await first.query(
        'select leasehold.fire_schedule($1, $2, $3, $4, null) as made',
        [
          'shared',
          due?.schedule.decided_until,
          JSON.stringify([
            {
              at: new Date(slot).toISOString(),
              job_id: await slotJobId({ schedule: 'shared', slot, now: slot, round: 0 }),
            },
          ]),
          due?.now,
        ],
      );
      expect(rows).toEqual([{ made: 1 }]);
      const second = fireSchedules(app.deps());
      await untilBlocked(db.pool);
      await first.query('commit');
      expect(await second).toMatchObject({ decided: 0, elsewhere: 1, jobs: 0, failed: 0 });
    } finally {
      first.release();
    }
    expect(await countFired('shared')).toBe(1);
  });

  test('with many ticks at once over many schedules', { tags: 'slow' }, async () => {
    const names = Array.from({ length: 10 }, (_, at) => `many ${at}`);
    for (const name of names) {
      await schedules.put(name, { missed: 'all' });
    }
    await schedules.pass(300);
    const reports = await Promise.all(Array.from({ length: 4 }, () => fireSchedules(app.deps())));
    expect(sum(reports.map(({ decided }) => decided))).toBe(names.length);
    for (const name of names) {
      const slots = (await schedules.fired(name)).map(({ slot }) => Date.parse(slot) / MINUTE_MS);
      expect(slots.length).toBe(5);
      expect(slots).toEqual(slots.map((_, at) => (slots[0] ?? 0) + at));
    }
  });

  test.each(['drop_before', 'drop_after_commit'] as const)(
    'when a tick is killed halfway (%s) and the next one finishes the work',
    async (kind) => {
      const names = ['killed 1', 'killed 2', 'killed 3'];
      for (const name of names) {
        await schedules.put(name, { missed: 'all' });
      }
      await schedules.pass(300);
      // Every attempt of the second firing fails, and the tick fails with it.
      const killed = new AbortController();
      const { sql } = app.deps();
      let firings = 0;
      const dying = app.deps({
        sql: {
          query: (text, values, options) => {
            if (text.includes('fire_schedule')) firings += 1;
            if (firings === 2) {
              app.http.endpoint.faults.next({ kind }, { match: /fire_schedule/ });
              killed.abort(new Error('killed'));
            }
            return sql.query(text, values, { ...options, signal: killed.signal });
          },
        },
      });
      await expect(fireSchedules(dying, killed.signal)).rejects.toThrow('killed');
      app.http.endpoint.faults.clear();

      await fireSchedules(app.deps());
      for (const name of names) {
        const slots = (await schedules.fired(name)).map(({ slot }) => Date.parse(slot) / MINUTE_MS);
        expect(slots.length).toBe(5);
        expect(slots).toEqual(slots.map((_, at) => (slots[0] ?? 0) + at));
      }
    },
  );

  test('when an answer was lost', async () => {
    await schedules.put('lost');
    await schedules.pass(61);
    const { fired } = app.http.endpoint.faults.next(
      { kind: 'drop_after_commit' },
      { match: /fire_schedule/ },
    );
    await fireSchedules(app.deps());
    await fired;
    const jobs = await countFired('lost');
    await fireSchedules(app.deps());
    expect(await countFired('lost')).toBe(jobs);
    expect(jobs).toBeGreaterThan(0);
  });

  test('when the slot has already fired, whatever the schedule has stored', async () => {
    await schedules.put('again', { missed: 'all' });
    await schedules.pass(300);
    await fireSchedules(app.deps());
    const before = await schedules.fired('again');
    await forgetDecisions(300);
    await fireSchedules(app.deps());
    expect((await schedules.fired('again')).slice(0, before.length)).toEqual(before);
    const { rows } = await db.pool.query<{ jobs: number }>(
      "select count(*)::int as jobs from leasehold.jobs where headers ->> 'schedule' = 'again'",
    );
    expect(rows[0]?.jobs).toBe((await schedules.fired('again')).length);
  });

  test('when the job of the slot was deleted, or is too old to get the same id again', async () => {
    await schedules.put('daily', { cron: dailyAt(-120), missed: 'all' });
    await schedules.pass(4 * 24 * 60 * 60);
    expect(await fireSchedules(app.deps())).toMatchObject({ jobs: 4 });
    // This is the state long after retention has run.
    await db.pool.query('delete from leasehold.job_state; delete from leasehold.jobs');
    await forgetDecisions(4 * 24 * 60 * 60);
    expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, jobs: 0 });
    const { rows } = await db.pool.query('select 1 from leasehold.jobs');
    expect(rows).toEqual([]);
  });

  test('an unrelated job with the id of a slot does not stop the schedule', async () => {
    await schedules.put('taken', { missed: 'latest', cron: dailyAt(10) });
    await schedules.pass(20 * 60);
    const [due] = await callSql<'due_schedules', DueSchedule>(app.http.sql, 'due_schedules', {
      limit: 1,
    });
    const now = due?.now.getTime() ?? 0;
    const times = slotTimes(due?.schedule.cron ?? '', 'UTC');
    const [slot = 0] = times.between(now - 20 * MINUTE_MS, now, 1);
    const taken = await slotJobId({ schedule: 'taken', slot, now, round: 0 });
    await db.pool.query(
      "select leasehold.enqueue($1, 'other', 'other', '{}', p_actor => 'someone')",
      [taken],
    );
    expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, jobs: 1, failed: 0 });
    const [fired] = await schedules.fired('taken');
    expect(fired?.jobId).toBe(await slotJobId({ schedule: 'taken', slot, now, round: 1 }));
  });
});

describe('one schedule does not stop the others', () => {
  test('when this runtime does not know its time zone or time', async () => {
    await schedules.put('broken', { time_zone: 'UTC' });
    await db.pool.query(
      "update leasehold.schedules set time_zone = 'Mars/Base' where name = 'broken'",
    );
    await schedules.put('whole');
    await schedules.pass(61);
    expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, failed: 1 });
    expect(app.log.lines).toContainEqual({
      level: 'error',
      event: 'schedule_failed',
      fields: {
        schedule: 'broken',
        code: 'invalid_request',
        error: expect.stringContaining('time zone') as unknown,
      },
    });
    expect(await countFired('whole')).toBeGreaterThan(0);
  });

  test('one tick handles more schedules than fit into one read', { tags: 'slow' }, async () => {
    await db.pool.query(
      `select leasehold.put_schedule(
         jsonb_build_object('name', 's' || i, 'cron', '* * * * *', 'time_zone', 'UTC', 'queue', 'q', 'type', 't',
           'payload', i),
         clock_timestamp() - interval '1 second', 'test')
       from generate_series(1, 105) i`,
    );
    expect(await fireSchedules(app.deps())).toMatchObject({ decided: 105, failed: 0 });
    expect(await callSql(app.http.sql, 'due_schedules', { limit: 1 })).toEqual([]);
  });
});

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}
