import { callValue } from '../../../shared/database/call-sql.ts';
import { expect, test } from 'vitest';

import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { untilBlocked } from '../../support/locks.ts';

const database = await useDatabase();

const turn = { name: 'retention', every_seconds: 3600 } as const;

const pass = (seconds: number) => advanceClock(database.pool, seconds * 1000);

test('when several callers ask, one gets the turn; the next turn comes after the interval', async () => {
  const { sql } = database;
  expect(await callValue(sql, 'begin_maintenance', turn)).toBe(true);
  expect(await callValue(sql, 'begin_maintenance', turn)).toBe(false);
  expect(await callValue(sql, 'begin_maintenance', { ...turn, name: 'tick' })).toBe(true);
  await pass(3590);
  expect(await callValue(sql, 'begin_maintenance', turn)).toBe(false);
  await pass(11);
  expect(await callValue(sql, 'begin_maintenance', turn)).toBe(true);
});

test.each([
  ['the first turn', 0],
  ['a later turn', 4000],
])('when two callers ask at once for %s, one gets it', async (_, aged) => {
  const { pool, sql } = database;
  if (aged > 0) {
    await callValue(sql, 'begin_maintenance', turn);
    await pass(aged);
  }
  const [first, second] = [await pool.connect(), await pool.connect()];
  try {
    await first.query('begin');
    const asked = "select leasehold.begin_maintenance('retention', 3600) as taken";
    expect((await first.query(asked)).rows).toEqual([{ taken: true }]);
    // This caller saw no turn taken. Now it waits for the row of the first caller.
    const late = second.query(asked);
    await untilBlocked(pool);
    await first.query('commit');
    expect((await late).rows).toEqual([{ taken: false }]);
  } finally {
    first.release();
    second.release();
  }
});

test('the time of the last turn can be read without taking a turn', async () => {
  const { sql } = database;
  expect(await callValue(sql, 'last_maintenance', { name: 'tick' })).toBeNull();
  await callValue(sql, 'begin_maintenance', { name: 'tick', every_seconds: 300 });
  const at = await callValue(sql, 'last_maintenance', { name: 'tick' });
  const { rows } = await database.pool.query('select clock_timestamp() - $1 < $2 as recent', [
    at,
    '10 seconds',
  ]);
  expect(rows).toEqual([{ recent: true }]);
});

test.each([
  [null, 60],
  ['', 60],
  ['x'.repeat(129), 60],
  ['tick', -1],
  ['tick', 86_401],
  ['tick', null],
])('refuses %j every %j seconds', async (name, seconds) => {
  await expect(
    database.pool.query('select leasehold.begin_maintenance($1, $2)', [name, seconds]),
  ).rejects.toMatchObject({ code: 'LH001' });
});

test('a task that holds its cursor blocks no dispatcher, no pass and no time-out', async () => {
  const task = await database.pool.connect();
  try {
    await task.query(`begin; select leasehold.retain(10, 24);
      select from leasehold.maintenance where kind = 'cursor' for update`);
    const { rows } = await database.pool.query(
      `select set_config('lock_timeout', '1s', true), leasehold.check_environment('production') is null
         and leasehold.elect_leader('["q"]', gen_random_uuid(), 5) and leasehold.begin_maintenance('stats', 60)
         and leasehold.shrink_maintenance_page('roll_up_stats', 8) as is_done`,
    );
    expect(rows).toMatchObject([{ is_done: true }]);
  } finally {
    await task.query('rollback');
    task.release();
  }
});
