/** What the database keeps and counts for dispatchers. */
import { randomUUID } from 'node:crypto';
import { describe, expect, test } from 'vitest';

import { callSql } from '../../../../shared/database/call-sql.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { untilBlocked } from '../../../support/locks.ts';
import { addJob, claimJob, expireLease } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();
const { sql, pool } = db;

const launch = (queue = 'q') => ({ queue, launch_id: randomUUID() });
const addLaunches = (launches: readonly ReturnType<typeof launch>[], seconds = 600) =>
  callSql(sql, 'add_launches', {
    demands: [{ queue: launches[0]?.queue, weight: 1, slots: 0, missing: 9, seconds }],
    launch_ids: launches.map(({ launch_id }) => launch_id),
    seed: 1,
  });
const claim = (
  more: { limit?: number; lease_seconds?: number; launch_id?: string; worker_id?: string } = {},
) => callSql(sql, 'claim_as_app', { queue: 'q', owner: 'w', claim_id: randomUUID(), ...more });
const readQueue = async () => (await callSql(sql, 'due_queues', { limit: 9, per_queue: 9 }))[0];
const elect = async (holder: string, seconds = 600, served = ['q']) =>
  (await callSql(sql, 'elect_leader', { served, holder, seconds }))[0]?.elect_leader;
const count = async (table: string) =>
  (await pool.query(`select from leasehold.${table}`)).rowCount;

describe('leasehold.add_launches', () => {
  test('records each launch once, and skips unknown queues', async () => {
    await addJob(sql, { queue: 'q' });
    const launches = [launch(), launch()];
    expect([await addLaunches(launches), await addLaunches(launches)]).toEqual([
      launches,
      launches,
    ]);
    await addLaunches([launch('unknown')]);
    expect(await count('launches')).toBe(2);
    expect(await readQueue()).toMatchObject({ launching: 2, workers: 0 });
  });

  test('a launch ends with its first claim, also if that finds no job', async () => {
    await addJob(sql, { queue: 'q' });
    const [first, second] = [launch(), launch()];
    await addLaunches([first, second]);
    await claim(first);
    expect(await readQueue()).toMatchObject({ launching: 1, workers: 1 });
    expect(await claim(second)).toEqual([]);
    expect(await readQueue()).toMatchObject({ launching: 0, workers: 1 });
  });

  test('an expired launch does not count. Retention deletes it, and expired leases of dispatchers', async () => {
    await addJob(sql, { queue: 'q' });
    for (const seconds of [0, 600]) {
      await addLaunches([launch()], seconds);
      await elect(randomUUID(), seconds, [`q${seconds}`]);
    }
    expect(await readQueue()).toMatchObject({ launching: 1 });
    await pool.query('select leasehold.retain(100, 24)');
    expect([await count('launches'), await count(`maintenance where kind = 'dispatcher'`)]).toEqual(
      [1, 1],
    );
  });
});

test('leasehold.due_queues counts each worker once, and the jobs that the concurrency limit lets start', async () => {
  for (let job = 0; job < 6; job += 1) await addJob(sql, { queue: 'q' });
  await claim({ limit: 2, lease_seconds: 600, worker_id: randomUUID() });
  const { job_id: jobId } = await claimJob(sql, 'q');
  expect(await readQueue()).toMatchObject({ due: 3, startable: 3, workers: 2, is_limited: false });
  await pool.query('update leasehold.queues set concurrency = 4');
  expect(await readQueue()).toMatchObject({ due: 3, startable: 1, workers: 2, is_limited: true });
  await expireLease(pool, jobId);
  expect(await readQueue()).toMatchObject({ due: 4, expired: 1, startable: 2, workers: 1 });
  breaksInvariant('queue_limit');
  await pool.query('update leasehold.queues set concurrency = 1');
  expect(await readQueue()).toMatchObject({ startable: 0 });
  await pool.query('update leasehold.queues set paused_at = now()');
  expect(await readQueue()).toMatchObject({ due: 0, startable: 0, workers: 1 });
});

test('S1.16 queues of another deployment do not hide the queues that are served here', async () => {
  for (const queue of ['theirs', 'crashed', 'q']) await addJob(sql, { queue });
  await expireLease(pool, (await claimJob(sql, 'crashed')).job_id);
  const read = (limit: number) =>
    callSql(sql, 'due_queues', { limit, per_queue: 1, served: ['q'] });
  expect(await read(1)).toMatchObject([{ queue: 'q' }]);
  expect(await read(9)).toMatchObject([{ queue: 'q' }, { queue: 'crashed' }]);
});

describe('leasehold.elect_leader', () => {
  const [one, other] = [randomUUID(), randomUUID()];

  test('has one holder per set of queues, and only that one can renew or end the lease', async () => {
    expect([await elect(one), await elect(one), await elect(other)]).toEqual([true, true, false]);
    expect([await elect(other, 0), await elect(other)]).toEqual([false, false]);
    expect(await elect(other, 600, ['another app'])).toBe(true);
    await elect(one, 0);
    expect([await elect(other), await elect(one)]).toEqual([true, false]);
  });

  test('of two calls at once, the second waits for the first and loses', async () => {
    const first = await pool.connect();
    try {
      await first.query(`begin; select leasehold.elect_leader('["q"]', '${one}', 600)`);
      const second = elect(other);
      await untilBlocked(pool);
      await first.query('commit');
      expect(await second).toBe(false);
    } finally {
      first.release();
    }
  });
});

test('only a launch that arrives in time ends an overdue one: the oldest of its queue', async () => {
  for (const queue of ['q', 'other']) await addJob(sql, { queue });
  const [theirs, oldest, newer, late, inTime] = [
    launch('other'),
    launch(),
    launch(),
    launch(),
    launch(),
  ];
  for (const [index, one] of [theirs, oldest, newer, late].entries())
    await addLaunches([one], index);
  await addLaunches([inTime]);
  await advanceClock(pool, '10 s');
  await claim(late);
  await claim(inTime);
  const { rows } = await pool.query(
    'select queue, id as launch_id from leasehold.launches order by expires_at',
  );
  expect(rows).toEqual([theirs, newer]);
});

test('a launch is overdue for five minutes, and only in its own queue', async () => {
  for (const queue of ['q', 'other']) await addJob(sql, { queue });
  await addLaunches([launch()], 0);
  await addLaunches([launch('other')], 10);
  const readOverdue = async () =>
    (await callSql(sql, 'due_queues', { limit: 9, per_queue: 9 }))
      .filter((row) => row.overdue_since !== null)
      .map((row) => row.queue);
  await advanceClock(pool, '1 s');
  expect(await readOverdue()).toEqual(['q']);
  await advanceClock(pool, '5 min');
  expect(await readOverdue()).toEqual(['other']);
});

test('the queue with the longest waiting job comes first, whatever its priority', async () => {
  await addJob(sql, { queue: 'q', priority: 'low' });
  for (const queue of ['a', 'q']) {
    await advanceClock(pool, '1 s');
    await addJob(sql, { queue, priority: 'urgent' });
  }
  expect(await readQueue()).toMatchObject({ queue: 'q', due: 2 });
});

test('a concurrency limit counts all running jobs, also beyond the cap of the poll', async () => {
  for (let job = 0; job < 3; job += 1) await addJob(sql, { queue: 'q' });
  await claim({ limit: 2 });
  await pool.query('update leasehold.queues set concurrency = 2');
  expect(await callSql(sql, 'due_queues', { limit: 9, per_queue: 1 })).toMatchObject([
    { due: 1, startable: 0 },
  ]);
});
