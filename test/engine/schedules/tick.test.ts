import { callValue } from '../../../shared/database/call-sql.ts';
import pg from 'pg';
import { beforeEach, describe, expect, test, vi } from 'vitest';

import { createTypeParsers } from '../../../shared/database/driver.ts';
import { dispatch } from '../../../shared/dispatch/dispatcher.ts';
import type { Declared } from '../../../shared/dispatch/platform.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { useApp } from '../../support/app.ts';
import { SERVED, TICKING_APP, withSchedules } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const db = app.database;
const schedules = withSchedules(app);

const MINUTE_MS = 60_000;

async function minutes(name: string): Promise<number[]> {
  return (await schedules.fired(name)).map(({ slot }) => Date.parse(slot) / MINUTE_MS);
}

/** All minutes from the first to the last, without gaps or duplicates. */
function withoutGaps(slots: readonly number[]): number[] {
  return slots.map((_, at) => (slots[0] ?? 0) + at);
}

function failAlways(routine: string): void {
  const match = new RegExp(`leasehold\\.${routine}\\(`);
  app.http.endpoint.faults.next({ kind: 'sql_error', code: '42501' }, { match, times: 1000 });
}

describe('a tick', () => {
  test('fires schedules, and the next poll launches workers for their jobs', async () => {
    await schedules.put('first');
    await schedules.pass(61);
    await schedules.tick();
    expect(app.wakes.at(-1)).toBeLessThan(Date.now() + 1000);
    await dispatch(app.deps());
    expect(app.launched).toMatchObject([{ task: 'work', queue: SERVED }]);
  });

  test.each([
    ['due_schedules', 'poll_query_failed', 'old_data_deleted'],
    ['retain', 'maintenance_failed', 'schedules_fired'],
  ])('continues when %s fails, and is not recorded', async (routine, event, other) => {
    await schedules.put('any');
    await schedules.pass(61);
    failAlways(routine);
    await schedules.tick();
    expect(app.log.lines).toContainEqual({
      level: 'error',
      event,
      fields: expect.objectContaining({ sql_state: '42501' }) as unknown,
    });
    expect(app.log.events).toContain(other);
    expect(await callValue(app.http.sql, 'last_maintenance', { name: 'tick' })).toBeNull();
  });

  test('runs retention when its poll fails, then throws, and is not recorded', async () => {
    failAlways('due_queues');
    await expect(schedules.tick()).rejects.toMatchObject({ code: 'database_error' });
    expect(app.log.events).toContain('old_data_deleted');
    expect(await callValue(app.http.sql, 'last_maintenance', { name: 'tick' })).toBeNull();
  });

  test('continues when the schedules in the code are rejected, then throws, and is not recorded', async () => {
    await schedules.put('any');
    await schedules.pass(61);
    const declared = { apply: () => Promise.reject(new Error('rejected')) } as unknown as Declared;
    await expect(schedules.tick({ declared })).rejects.toThrow('rejected');
    expect(app.log.events).toEqual(expect.arrayContaining(['schedules_fired', 'old_data_deleted']));
    expect(await callValue(app.http.sql, 'last_maintenance', { name: 'tick' })).toBeNull();
  });

  test('is asked for again when another version of the code may be gone, also after an earlier wake-up', async () => {
    const now = Date.now();
    const clock = { now: () => now };
    await schedules.tick({ clock, declared: { hash: 0, apply: async () => 30_000 } });
    await dispatch(app.deps({ clock }));
    expect(app.wakes).toEqual([now + 30_000, now + 30_000]);
    await schedules.tick({ clock });
    expect(app.wakes).toHaveLength(2);
  });

  test('runs retention once per hour, whichever tick comes first', async () => {
    await Promise.all([schedules.tick(), schedules.tick(), schedules.tick()]);
    await schedules.tick();
    expect(app.log.events.filter((event) => event === 'old_data_deleted')).toHaveLength(1);
  });

  test('runs few queries and writes nothing when there is nothing to do', async () => {
    await schedules.tick();
    const requests = app.http.endpoint.requests;
    await schedules.tick();
    expect(app.http.endpoint.requests - requests).toBeLessThanOrEqual(6);
    expect(await countWritesOfTick()).toBe(0);
  });
});

describe('the first tick after an idle time fails', () => {
  test.each([
    ['the database does not wake', { kind: 'sql_error', code: '57P03' }],
    ['the platform in between answers 500', { kind: 'status', status: 500 }],
    ['the connection drops', { kind: 'drop_before' }],
  ] as const)('%s: the next one covers everything', { tags: 'slow' }, async (_, fault) => {
    await schedules.put('idle', { missed: 'all' });
    await schedules.pass(300);
    app.http.endpoint.faults.next(fault, { times: 1000 });
    const cold = { schema: { verified: false } };
    await expect(schedules.tick(cold)).rejects.toMatchObject({ code: 'database_unavailable' });
    expect(await minutes('idle')).toEqual([]);

    app.http.endpoint.faults.clear();
    await schedules.tick(cold);
    const slots = await minutes('idle');
    expect(slots.length).toBeGreaterThanOrEqual(5);
    expect(slots).toEqual(withoutGaps(slots));
  });

  test('one lost request does not make the tick fail', async () => {
    await schedules.put('idle');
    await schedules.pass(61);
    app.http.endpoint.faults.next({ kind: 'drop_before' });
    await schedules.tick({ schema: { verified: false } });
    expect((await minutes('idle')).length).toBeGreaterThan(0);
  });

  test('a successful tick is recorded, a failed one is not', async () => {
    app.http.endpoint.faults.next({ kind: 'sql_error', code: '57P03' }, { times: 1000 });
    await expect(schedules.tick()).rejects.toMatchObject({ code: 'database_unavailable' });
    app.http.endpoint.faults.clear();
    expect(await callValue(app.http.sql, 'last_maintenance', { name: 'tick' })).toBeNull();
    await schedules.tick();
    const at = await callValue(app.http.sql, 'last_maintenance', { name: 'tick' });
    expect(at).toBeInstanceOf(Date);
    await schedules.tick();
    expect(await callValue(app.http.sql, 'last_maintenance', { name: 'tick' })).toEqual(at);
  });
});

describe('a tick takes long, and its caller disconnects and calls again', () => {
  const NAMES = Array.from({ length: 12 }, (_, at) => `slow ${at}`);
  const DELAY_MS = 250;

  beforeEach(async () => {
    for (const name of NAMES) {
      await schedules.put(name, { missed: 'all' });
    }
    await schedules.pass(300);
  });

  /** Each firing takes long. The tick is aborted while some firings are running. */
  async function hangUpDuringFirings(): Promise<void> {
    const slow = app.http.endpoint.faults.next(
      { kind: 'delay', ms: DELAY_MS },
      { match: /fire_schedule/, times: 1000 },
    );
    const caller = new AbortController();
    const first = schedules.tick({}, caller.signal);
    await slow.fired;
    caller.abort(new Error('the caller hung up'));
    await first;
  }

  async function expectEachSlotOnce(): Promise<void> {
    for (const name of NAMES) {
      const slots = await minutes(name);
      expect(slots.length).toBeGreaterThanOrEqual(5);
      expect(slots).toEqual(withoutGaps(slots));
    }
    const { rows } = await db.pool.query<{ extra: number }>(
      `select (select count(*) from leasehold.job_state)::int
         - (select count(*) from leasehold.schedule_slots)::int as extra`,
    );
    expect(rows).toEqual([{ extra: 0 }]);
  }

  test(
    'the tick stops between two transactions, and the next tick does the rest',
    { tags: 'slow' },
    async () => {
      await hangUpDuringFirings();
      const undecided = await db.pool.query(
        'select 1 from leasehold.schedules where next_slot_at <= clock_timestamp()',
      );
      expect(undecided.rows.length).toBeGreaterThan(0);
      expect(app.wakes.at(-1)).toBeLessThan(Date.now() + 1000);
      expect(app.log.events).not.toContain('maintenance_failed');
      app.http.endpoint.faults.clear();
      await schedules.tick();
      await expectEachSlotOnce();
    },
  );

  test(
    'if the platform lets the first tick continue, the ticks share the work and no slot is lost or doubled',
    { tags: 'slow' },
    async () => {
      // All three read the same schedules, and each fires its first one before any fires a second.
      const [haveRead, haveFired] = [new Set<number>(), new Set<number>()];
      const all = (ticks: Set<number>) => vi.waitUntil(() => ticks.size === 3, { timeout: 20_000 });
      const tick = (start: number) => {
        let firings = 0;
        const query: Sql['query'] = async (text, ...rest) => {
          const isFiring = text.includes('fire_schedule');
          if (isFiring) await all(firings++ === 0 ? haveRead : haveFired);
          const rows = await app.http.sql.query(text, ...rest);
          if (text.includes('due_schedules')) haveRead.add(start);
          if (isFiring) haveFired.add(start);
          return rows as never;
        };
        return schedules.tick({ random: { next: () => start }, sql: { ...app.http.sql, query } });
      };
      await Promise.all([0, 0.37, 0.74].map(tick));
      await expectEachSlotOnce();
      const decided = app.log.lines
        .filter(({ event }) => event === 'schedules_fired')
        .map(({ fields }) => Number(fields['decided']));
      expect(decided).toHaveLength(3);
      expect(decided.every((count) => count > 0)).toBe(true);
      expect(decided.reduce((sum, count) => sum + count, 0)).toBe(NAMES.length);
    },
  );
});

/** Runs a tick in one transaction, whose statistics count the rows that it writes. */
async function countWritesOfTick(): Promise<number> {
  const client = await db.pool.connect();
  const query: Sql['query'] = async (text, values) =>
    (await client.query({ text, values: [...values], types: createTypeParsers(pg.types) }))
      .rows as never;
  const count = async (): Promise<number> => {
    const { rows } = await client.query<{ written: string }>(
      `select sum(n_tup_ins + n_tup_upd + n_tup_del) as written from pg_stat_xact_user_tables where schemaname = 'leasehold'`,
    );
    return Number(rows[0]?.written);
  };
  try {
    await client.query('begin');
    const before = await count();
    await schedules.tick({ sql: { query } });
    expect(app.log.events).not.toContain('maintenance_failed');
    return (await count()) - before;
  } finally {
    await client.query('rollback');
    client.release();
  }
}
