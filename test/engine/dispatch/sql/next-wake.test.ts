import { describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { readPoll } from '../../../../shared/dispatch/poll.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { advanceClock, readClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, expireLease } from '../../../support/sql/lease-core.ts';

const SERVED = ['mine'];

const db = await useDatabase();

/** Seconds until the next wake-up, rounded. null: none is needed. */
async function nextIn(served: readonly string[] = SERVED): Promise<number | null> {
  const { next_at: nextAt, now } = await readPoll(db.sql, { limit: 10, perQueue: 10, served });
  return nextAt === null ? null : Math.round((nextAt.getTime() - now.getTime()) / 1000);
}

async function configure(queue: string, settings: Record<string, unknown>): Promise<void> {
  await callValue(db.sql, 'configure_queue', { queue, settings, actor: 'test' });
}

describe('leasehold.next_wake', () => {
  test('null without later jobs; jobs that are due need no wake-up', async () => {
    expect(await nextIn()).toBeNull();
    await addJob(db.sql, { queue: 'mine' });
    expect(await nextIn()).toBeNull();
  });

  test('the earliest job of any priority in all served queues', async () => {
    for (const [priority, delayMs] of [
      ['low', 30_000],
      ['urgent', 40_000],
      ['normal', 50_000],
    ] as const) {
      await addJob(db.sql, { queue: 'mine', priority, delay_ms: delayMs });
    }
    await addJob(db.sql, { queue: 'mine' });
    expect(await nextIn()).toBe(30);
    await addJob(db.sql, { queue: 'mine too', delay_ms: 20_000 });
    expect(await nextIn()).toBe(30);
    expect(await nextIn(['mine', 'mine too'])).toBe(20);
  });

  test('the end of a lease, in any queue', async () => {
    const id = await addJob(db.sql, { queue: 'elsewhere' });
    await claimJob(db.sql, 'elsewhere');
    expect(await nextIn()).toBe(30);
    await expireLease(db.pool, id);
    expect(await nextIn()).toBeNull();
  });

  test('a later job that waits for its ordering key', async () => {
    await addJob(db.sql, { queue: 'mine', ordering_key: 'k' });
    await addJob(db.sql, { queue: 'mine', ordering_key: 'k', delay_ms: 25_000 });
    expect(await nextIn()).toBe(25);
  });

  test('not for pull queues, queues of other deployments and paused queues', async () => {
    await configure('mine', { delivery: 'pull' });
    await addJob(db.sql, { queue: 'mine', delay_ms: 20_000 });
    await addJob(db.sql, { queue: 'elsewhere', delay_ms: 20_000 });
    expect(await nextIn()).toBeNull();
    await configure('mine', { delivery: 'handler' });
    expect(await nextIn()).toBe(20);
    await callValue(db.sql, 'set_queue_paused', { queue: 'mine', paused: true, actor: 'test' });
    expect(await nextIn()).toBeNull();
  });

  test('for a queue at its rate limit, when it may start the next job', async () => {
    await configure('mine', { rate_limit_units: 2, rate_limit_per_ms: 60_000 });
    for (let job = 0; job < 3; job += 1) await addJob(db.sql, { queue: 'mine' });
    await claimJob(db.sql, 'mine');
    await claimJob(db.sql, 'mine');
    breaksInvariant('accepted_is_kept');
    await db.pool.query('delete from leasehold.job_state where lane = 0');
    await advanceClock(db.pool, '20 s');
    expect(await nextIn()).toBe(40);
    await advanceClock(db.pool, '50 s');
    expect(await nextIn()).toBeNull();
  });

  test('the next time of a schedule, unless it is paused', async () => {
    const name = 'nightly';
    const at = new Date((await readClock(db.pool)) + 3_600_000).toISOString();
    const schedule = {
      name,
      cron: '0 3 * * *',
      time_zone: 'UTC',
      queue: 'mine',
      type: 't',
      payload: null,
      priority: 'normal',
      max_attempts: null,
      missed: 'latest',
      missed_limit: 1,
      overlap: 'allow',
    } as const;
    await callValue(db.sql, 'put_schedule', { schedule, next_slot_at: at, actor: 'test' });
    expect(await nextIn()).toBe(3600);
    await addJob(db.sql, { queue: 'mine', delay_ms: 60_000 });
    expect(await nextIn()).toBe(60);
    breaksInvariant('accepted_is_kept');
    await db.pool.query('delete from leasehold.job_state');
    await callValue(db.sql, 'set_schedule_paused', { name, paused: true, actor: 'maria' });
    expect(await nextIn()).toBeNull();
  });
});

test('a queue with due jobs needs a timer for later jobs of each priority, unless it is paused or not served', async () => {
  await addJob(db.sql, { queue: 'mine' });
  for (const [index, priority] of (['urgent', 'high', 'normal', 'low'] as const).entries()) {
    await addJob(db.sql, { queue: 'mine', priority, delay_ms: (20 - index) * 1000 });
    expect(await nextIn()).toBe(20 - index);
  }
  expect(await nextIn(['other'])).toBeNull();
  await claimJob(db.sql, 'mine');
  await callValue(db.sql, 'set_queue_paused', { queue: 'mine', paused: true, actor: 'test' });
  // Only the lease still counts.
  expect(await nextIn()).toBe(30);
});

test('the earliest quiet queue sets the timer, also behind a pull queue', async () => {
  await configure('pull', { delivery: 'pull' });
  await addJob(db.sql, { queue: 'pull', delay_ms: 5000 });
  await addJob(db.sql, { queue: 'a', delay_ms: 30_000 });
  await addJob(db.sql, { queue: 'b', delay_ms: 10_000, priority: 'high' });
  await addJob(db.sql, { queue: 'b', delay_ms: 20_000 });
  expect(await nextIn(['pull', 'a', 'b'])).toBe(10);
});

test('the earliest expiry sets the timer, in any queue', async () => {
  for (const seconds of [20, 10])
    await addJob(db.sql, { queue: 'elsewhere', expires_in_seconds: seconds });
  expect(await nextIn()).toBe(10);
});

test('a rate limit counts from the oldest start of its own queue, and only while a job is due', async () => {
  for (const queue of ['mine', 'mine', 'other']) {
    await configure(queue, { rate_limit_units: 2, rate_limit_per_ms: 60_000 });
    await addJob(db.sql, { queue });
    await claimJob(db.sql, queue, 'worker', 600);
    await advanceClock(db.pool, '10 s');
  }
  expect(await nextIn()).toBe(570);
  await addJob(db.sql, { queue: 'mine' });
  expect(await nextIn()).toBe(30);
});
