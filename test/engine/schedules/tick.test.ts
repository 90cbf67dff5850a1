import { callValue } from '../../../shared/database/call-sql.ts';
import pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, test, vi } from 'vitest';

import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { dispatch } from '../../../shared/dispatch/dispatcher.ts';
import type { Declared } from '../../../shared/dispatch/platform.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { createTickWorld, SERVED } from './support/tick-world.ts';
import type { TickWorld } from './support/tick-world.ts';

let world: TickWorld;
beforeAll(async () => {
  world = await createTickWorld();
});
afterAll(() => world.close());
beforeEach(() => world.reset());

const MINUTE_MS = 60_000;

async function minutes(name: string): Promise<number[]> {
  return (await world.fired(name)).map(({ slot }) => Date.parse(slot) / MINUTE_MS);
}

/** All minutes from the first to the last, without gaps or duplicates. */
function withoutGaps(slots: readonly number[]): number[] {
  return slots.map((_, at) => (slots[0] ?? 0) + at);
}

function failAlways(routine: string): void {
  const match = new RegExp(`leasehold\\.${routine}\\(`);
  world.http.endpoint.faults.next({ kind: 'sql_error', code: '42501' }, { match, times: 1000 });
}

describe('a tick', () => {
  test('fires schedules, and the next poll launches workers for their jobs', async () => {
    await world.put('first');
    await world.pass(61);
    await world.tick();
    expect(world.wakes.at(-1)).toBeLessThan(Date.now() + 1000);
    await dispatch(world.deps());
    expect(world.launched).toMatchObject([{ task: 'work', queue: SERVED }]);
  });

  test.each([
    ['due_schedules', 'poll_query_failed', 'old_data_deleted'],
    ['retain', 'maintenance_failed', 'schedules_fired'],
  ])('continues when %s fails, and is not recorded', async (routine, event, other) => {
    await world.put('any');
    await world.pass(61);
    failAlways(routine);
    await world.tick();
    expect(world.log.lines).toContainEqual({
      level: 'error',
      event,
      fields: expect.objectContaining({ sql_state: '42501' }) as unknown,
    });
    expect(world.log.events).toContain(other);
    expect(await callValue(world.http.sql, 'last_maintenance', { name: 'tick' })).toBeNull();
  });

  test('runs retention when its poll fails, then throws, and is not recorded', async () => {
    failAlways('due_queues');
    await expect(world.tick()).rejects.toMatchObject({ code: 'database_error' });
    expect(world.log.events).toContain('old_data_deleted');
    expect(await callValue(world.http.sql, 'last_maintenance', { name: 'tick' })).toBeNull();
  });

  test('continues when the schedules in the code are rejected, then throws, and is not recorded', async () => {
    await world.put('any');
    await world.pass(61);
    const declared = { apply: () => Promise.reject(new Error('rejected')) } as unknown as Declared;
    await expect(world.tick({ declared })).rejects.toThrow('rejected');
    expect(world.log.events).toEqual(
      expect.arrayContaining(['schedules_fired', 'old_data_deleted']),
    );
    expect(await callValue(world.http.sql, 'last_maintenance', { name: 'tick' })).toBeNull();
  });

  test('is asked for again when another version of the code may be gone, also after an earlier wake-up', async () => {
    const now = Date.now();
    const clock = { now: () => now };
    await world.tick({ clock, declared: { hash: 0, apply: async () => 30_000 } });
    await dispatch(world.deps({ clock }));
    expect(world.wakes).toEqual([now + 30_000, now + 30_000]);
    await world.tick({ clock });
    expect(world.wakes).toHaveLength(2);
  });

  test('runs retention once per hour, whichever tick comes first', async () => {
    await Promise.all([world.tick(), world.tick(), world.tick()]);
    await world.tick();
    expect(world.log.events.filter((event) => event === 'old_data_deleted')).toHaveLength(1);
  });

  test('runs few queries and writes nothing when there is nothing to do', async () => {
    await world.tick();
    const requests = world.http.endpoint.requests;
    await world.tick();
    expect(world.http.endpoint.requests - requests).toBeLessThanOrEqual(5);
    expect(await countWritesOfTick()).toBe(0);
  });
});

describe('the first tick after an idle time fails', () => {
  test.each([
    ['the database does not wake', { kind: 'sql_error', code: '57P03' }],
    ['the platform in between answers 500', { kind: 'status', status: 500 }],
    ['the connection drops', { kind: 'drop_before' }],
  ] as const)('%s: the next one covers everything', async (_, fault) => {
    await world.put('idle', { missed: 'all' });
    await world.pass(300);
    world.http.endpoint.faults.next(fault, { times: 1000 });
    const cold = { schema: { verified: false } };
    await expect(world.tick(cold)).rejects.toMatchObject({ code: 'database_unavailable' });
    expect(await minutes('idle')).toEqual([]);

    world.http.endpoint.faults.clear();
    await world.tick(cold);
    const slots = await minutes('idle');
    expect(slots.length).toBeGreaterThanOrEqual(5);
    expect(slots).toEqual(withoutGaps(slots));
  });

  test('one lost request does not make the tick fail', async () => {
    await world.put('idle');
    await world.pass(61);
    world.http.endpoint.faults.next({ kind: 'drop_before' });
    await world.tick({ schema: { verified: false } });
    expect((await minutes('idle')).length).toBeGreaterThan(0);
  });

  test('a successful tick is recorded, a failed one is not', async () => {
    world.http.endpoint.faults.next({ kind: 'sql_error', code: '57P03' }, { times: 1000 });
    await expect(world.tick()).rejects.toMatchObject({ code: 'database_unavailable' });
    world.http.endpoint.faults.clear();
    expect(await callValue(world.http.sql, 'last_maintenance', { name: 'tick' })).toBeNull();
    await world.tick();
    const at = await callValue(world.http.sql, 'last_maintenance', { name: 'tick' });
    expect(at).toBeInstanceOf(Date);
    await world.tick();
    expect(await callValue(world.http.sql, 'last_maintenance', { name: 'tick' })).toEqual(at);
  });
});

describe('a tick takes long, and its caller disconnects and calls again', () => {
  const NAMES = Array.from({ length: 12 }, (_, at) => `slow ${at}`);
  const DELAY_MS = 250;

  beforeEach(async () => {
    for (const name of NAMES) {
      await world.put(name, { missed: 'all' });
    }
    await world.pass(300);
  });

  /** Each firing takes long. The tick is aborted while some firings are running. */
  async function hangUpDuringFirings(): Promise<void> {
    const slow = world.http.endpoint.faults.next(
      { kind: 'delay', ms: DELAY_MS },
      { match: /fire_schedule/, times: 1000 },
    );
    const caller = new AbortController();
    const first = world.tick({}, caller.signal);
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
    const { rows } = await world.database.pool.query<{ extra: number }>(
      `select (select count(*) from leasehold.job_state)::int
         - (select count(*) from leasehold.schedule_slots)::int as extra`,
    );
    expect(rows).toEqual([{ extra: 0 }]);
  }

  test('the tick stops between two transactions, and the next tick does the rest', async () => {
    await hangUpDuringFirings();
    const undecided = await world.database.pool.query(
      'select 1 from leasehold.schedules where next_slot_at <= clock_timestamp()',
    );
    expect(undecided.rows.length).toBeGreaterThan(0);
    expect(world.wakes.at(-1)).toBeLessThan(Date.now() + 1000);
    expect(world.log.events).not.toContain('maintenance_failed');
    world.http.endpoint.faults.clear();
    await world.tick();
    await expectEachSlotOnce();
  });

  test('if the platform lets the first tick continue, the ticks share the work and no slot is lost or doubled', async () => {
    // All three read the same schedules, and each fires its first one before any fires a second.
    const [haveRead, haveFired] = [new Set<number>(), new Set<number>()];
    const all = (ticks: Set<number>) => vi.waitUntil(() => ticks.size === 3, { timeout: 20_000 });
    const tick = (start: number) => {
      let firings = 0;
      const query: Sql['query'] = async (text, ...rest) => {
        const isFiring = text.includes('fire_schedule');
        if (isFiring) await all(firings++ === 0 ? haveRead : haveFired);
        const rows = await world.http.sql.query(text, ...rest);
        if (text.includes('due_schedules')) haveRead.add(start);
        if (isFiring) haveFired.add(start);
        return rows as never;
      };
      return world.tick({ random: { next: () => start }, sql: { ...world.http.sql, query } });
    };
    await Promise.all([0, 0.37, 0.74].map(tick));
    await expectEachSlotOnce();
    const decided = world.log.lines
      .filter(({ event }) => event === 'schedules_fired')
      .map(({ fields }) => Number(fields['decided']));
    expect(decided).toHaveLength(3);
    expect(decided.every((count) => count > 0)).toBe(true);
    expect(decided.reduce((sum, count) => sum + count, 0)).toBe(NAMES.length);
  });
});

/** Runs a tick in one transaction of a new session, whose statistics count only the rows that this tick writes. */
async function countWritesOfTick(): Promise<number> {
  const pool = new pg.Pool({ connectionString: world.database.pgUrl, max: 1 });
  try {
    await pool.query('begin');
    await world.tick({ sql: createPgSql(pool, NODE_PORTS) });
    expect(world.log.events).not.toContain('maintenance_failed');
    const { rows } = await pool.query<{ written: string }>(
      `select sum(n_tup_ins + n_tup_upd + n_tup_del) as written from pg_stat_xact_user_tables
       where schemaname = 'leasehold'`,
    );
    return Number(rows[0]?.written);
  } finally {
    await pool.end();
  }
}
