/** The order in which waiting jobs get their turn. */
import { expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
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
        `select leasehold.lane_priority((flow).lane) from leasehold.next_flow('plan:a', 0, '{}')`,
      ),
    ).toEqual([priority]);
  },
);
