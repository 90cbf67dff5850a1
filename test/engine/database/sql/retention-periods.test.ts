import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { advanceAllClocks, advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addDead,
  addEscalated,
  addRunning,
  BY_MARIA,
  configure,
  failAs,
} from '../../../support/sql/job-states.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

/** Lets days pass, runs retention, and returns the jobs that are left. */
async function keptAfter(days: number): Promise<string[]> {
  await advanceAllClocks(db.pool, days * 86_400_000);
  await callRow(db.sql, 'retain', { limit: 100, key_hours: 24 });
  const { rows } = await db.pool.query<{ id: string }>('select id from leasehold.jobs order by id');
  return rows.map(({ id }) => id);
}

test('each queue has its own retention, which begins when the job ends', async () => {
  await configure(db.sql, { retention_days: 3 });
  await callRow(db.sql, 'complete', await addRunning(db.sql));
  const other = await addRunning(db.sql, { queue: 'other' });
  await callRow(db.sql, 'complete', other);
  const slow = await addJob(db.sql);
  await advanceAllClocks(db.pool, '2 days');
  await callRow(db.sql, 'complete', await claimJob(db.sql));
  expect(await keptAfter(2)).toEqual([other.job_id, slow]);
  expect(await keptAfter(2)).toEqual([other.job_id]);
});

test('dead_retention_days deletes only dead jobs of its queue, counted from their last death', async () => {
  await configure(db.sql, { dead_retention_days: 3 });
  await addDead(db.sql);
  const kept = [await addEscalated(db.sql), await addDead(db.sql, { queue: 'other' })];
  const twice = await addDead(db.sql);
  await advanceAllClocks(db.pool, '2 days');
  await callRow(db.sql, 'retry', { job_ids: [twice], ...BY_MARIA });
  await failAs(db.sql, await claimJob(db.sql), 'permanent');
  expect(await keptAfter(2)).toEqual([...kept, twice]);
  expect(await keptAfter(10)).toEqual(kept);
});

test('a dead job stays while a job of its own queue and key waits behind it', async () => {
  await configure(db.sql, { dead_retention_days: 1 });
  await addDead(db.sql, { ordering_key: 'free' });
  const kept = [
    await addDead(db.sql, { ordering_key: 'K' }),
    await addJob(db.sql, { ordering_key: 'K' }),
    await addJob(db.sql, { queue: 'other', ordering_key: 'free' }),
    await addJob(db.sql, { queue: 'other', ordering_key: 'free' }),
  ];
  expect(await keptAfter(2)).toEqual(kept);
});

test('each run of a periodic task begins a new interval, and 0 forgets only that task', async () => {
  const begin = (name: string, seconds = 60) =>
    callValue(db.sql, 'begin_maintenance', { name, every_seconds: seconds });
  await begin('a');
  await advanceClock(db.pool, '61 s');
  expect([await begin('a'), await begin('a'), await begin('b')]).toEqual([true, false, true]);
  await begin('a', 0);
  expect([await begin('a'), await begin('b')]).toEqual([true, false]);
});
