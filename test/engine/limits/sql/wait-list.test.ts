/** The order in which waiting jobs get their turn. */
import { expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { countCalls } from '../../../support/sql/count-calls.ts';
import { BY_MARIA, configure, secondsUntil } from '../../../support/sql/job-states.ts';
import { newJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();
async function add(job: object = {}): Promise<string> {
  await db.pool.query(
    `insert into leasehold.limits (id, concurrency) values ('plan', 1) on conflict do nothing`,
  );
  const added = { ...newJob(job), limits: [{ key_id: 'plan:a', cost: 1 }] };
  await callRow(db.sql, 'enqueue_batch', { jobs: [added], actor: 'test' });
  return added.id;
}
const waiting = () =>
  db.select('select job_id from leasehold.tickets where due_at is null order by place');

test('a promoted job keeps its retry time, and a delayed one does not join the list', async () => {
  const id = await add({ retry_for_seconds: 20 });
  const next = await add();
  await add({ delay_ms: 5000 });
  expect(await secondsUntil(db.pool, id, 'retry_until')).toBe(20);
  expect(await waiting()).toEqual([next]);
});

test('a single job with room gets its turn without a list, and keeps that room', async () => {
  await configure(db.sql, {});
  await add();
  expect(await db.select('select turns from leasehold.limit_keys')).toEqual([]);
  const next = await add();
  expect(await waiting()).toEqual([next]);
});

test('a single job passes no job that waits, although there is room', async () => {
  await configure(db.sql, {});
  await add({ queue: 'other' });
  await add({ queue: 'third' });
  await advanceClock(db.pool, '4 s');
  const last = await add();
  expect(await waiting()).toEqual([last]);
});

test('single jobs join the list while no worker takes those that have had their turn', async () => {
  await configure(db.sql, {});
  await add();
  await advanceClock(db.pool, '4 s');
  const next = await add();
  expect(await waiting()).toEqual([next]);
});

test('a single job of a paused queue reserves nothing', async () => {
  await configure(db.sql, {});
  await callRow(db.sql, 'set_queue_paused', { queue: 'emails', paused: true, ...BY_MARIA });
  await add();
  expect(await db.select('select state from leasehold.permits')).toEqual([]);
});

test('a replacement inherits its place in the list, and a cancelled job leaves it', async () => {
  await add();
  await add({ dedup_key: 'a' });
  const [job_id, last] = [await add(), await add()];
  const id = await add({ dedup_key: 'a', on_duplicate: 'replace' });
  await callRow(db.sql, 'cancel', { job_id, ...BY_MARIA });
  expect(await waiting()).toEqual([id, last]);
});

test.for([
  ['4 min', 0, 'high'],
  ['6 min', 0, 'normal'],
  ['6 min', 9, 'normal'],
  ['6 min', 10, 'high'],
] as const)(
  'if normal work has waited %s behind %i new tickets, %s priority goes next',
  async ([age, ahead, priority]) => {
    await add();
    for (let added = 0; added < ahead; added += 1) await add();
    const old = await add();
    await add({ priority: 'high' });
    // New tickets stand before an old one if they are the next steps of older jobs.
    await db.pool.query(
      'update leasehold.tickets set since = since - $2::interval where job_id = $1',
      [old, age],
    );
    await callRow(db.sql, 'promote_waiting', {});
    expect(
      await db.select(
        `select leasehold.lane_priority(flows[1].lane) from leasehold.next_flows('plan:a', 0, '{}', 1)`,
      ),
    ).toEqual([priority]);
  },
);

test('flows with room take turns, without a new search and a check of their workers for each job', async () => {
  await db.pool.query(`insert into leasehold.limits (id, concurrency) values ('plan', 100)`);
  const limits = [{ key_id: 'plan:a', cost: 1 }];
  const jobs = ['a', 'b', 'c', 'd', 'e'].flatMap((type) =>
    Array.from({ length: 8 }, () => ({ ...newJob({ type }), limits })),
  );
  const calls = await countCalls(db.pool, `select leasehold.enqueue_batch($1, 'test')`, [
    JSON.stringify(jobs),
  ]);
  expect(calls).toMatchObject({ end_limit_wait: 40, stall_if_overdue: 5, lacks_workers: 5 });
  expect(calls['next_flows']).toBeLessThanOrEqual(14);
  // The paused clock may give two turns the same time, so sort by the statement that promoted each ticket.
  const types = await db.select<string>(
    'select type from leasehold.tickets order by cmin::text::int',
  );
  expect(types.join('')).toBe(types.slice(0, 5).join('').repeat(8));
});
