import { expect, test, vi } from 'vitest';
import { guardSql } from '../../../../infra/router/guard.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { fillQueue } from './support/full-queue.ts';
import { createTwoDatabases, ENQUEUE, openSession, valueOf } from './support/two-databases.ts';
import { userWith } from '../../../support/database.ts';

const JOBS = 'select count(*)::int from leasehold.jobs';

test('a new queue can be created only in the database where it was placed', async () => {
  const { home, second, move } = await createTwoDatabases();
  await expect(second.pool.query(ENQUEUE)).rejects.toThrow('"emails" lives in another database');
  expect(await move('second')).toMatchObject({ moved: [], placed: ['emails'] });
  await second.pool.query(ENQUEUE);
  await second.pool.query(guardSql('second'));
  await second.pool.query(ENQUEUE);
  await expect(home.pool.query(ENQUEUE)).rejects.toThrow('"emails" lives in another database');
  const producer = await openSession(
    home,
    `set session authorization ${await userWith(home.pool, 'producer')}; set leasehold.is_move = on`,
  );
  await expect(producer.query(ENQUEUE)).rejects.toThrow('lives in another database');
});

test('a frozen queue refuses each kind of write, and other queues work', async () => {
  const { home, move } = await createTwoDatabases();
  await fillQueue(home);
  await addJob(home.sql);
  const calls = [
    `enqueue(leasehold.new_job_id(), 'emails', 'a', '{}')`,
    `claim('emails', 'w', gen_random_uuid())`,
    `heartbeat(job_id, 'w', 1, 99)`,
    `complete(job_id, 'w', 1)`,
    `fail(job_id, 'w', 1, '{}')`,
    `save_step(job_id, 'w', 1, 'two', 'begun')`,
    `signal(job_id, 'go')`,
    `cancel(job_id, 'maria')`,
    `wake_parents()`,
    `configure_queue('emails', '{"weight": 2}')`,
    `delete_schedule('nightly')`,
  ];
  await move('second', {
    frozen: async () => {
      for (const call of calls) {
        const write = home.pool.query(
          `select leasehold.${call} from leasehold.job_state where lane = 0`,
        );
        await expect(write, `leasehold.${call}`).rejects.toMatchObject({ code: 'LH0M1' });
      }
      await addJob(home.sql, { queue: 'other' });
    },
  });
});

test('a move waits for a transaction that has added a job, and takes the job along', async () => {
  const { home, second, move } = await createTwoDatabases();
  await addJob(home.sql);
  const producer = await openSession(home, 'begin');
  let version = '';
  const moving = move('second', {
    live: async () => {
      await producer.query(ENQUEUE);
      version = await valueOf(home, 'select xmin::text from leasehold_guard.queues');
    },
  });
  await vi.waitUntil(() => version, { timeout: 20_000 });
  // The freeze gives way, so that the other writers can go on.
  await until(
    home,
    `select state = 'copying' and xmin <> '${version}' from leasehold_guard.queues`,
  );
  await producer.query('commit');
  await moving;
  expect([await valueOf(home, JOBS), await valueOf(second, JOBS)]).toEqual([0, 2]);
});

test('a transaction with a snapshot from before the move cannot add a job to the old database', async () => {
  const { home, move } = await createTwoDatabases();
  await addJob(home.sql);
  const producer = await openSession(home, 'begin isolation level repeatable read; select');
  await move('second');
  await expect(producer.query(ENQUEUE)).rejects.toMatchObject({ code: '40001' });
});

test('the old rows stay while a call that has read the old placement is under way', async () => {
  const { home, router, move } = await createTwoDatabases();
  await addJob(home.sql);
  const call = await openSession(router, 'begin; table leasehold_router.placements');
  const moving = move('second');
  await until(
    router,
    `exists (select from pg_stat_activity where datname = current_database()
    and application_name = 'leasehold move' and query like '%pg_locks%')`,
  );
  await expect(home.pool.query(ENQUEUE)).rejects.toMatchObject({ code: 'LH0M1' });
  expect(await valueOf(home, JOBS)).toBe(1);
  await call.query('commit');
  await moving;
});

test('retention in the new database leaves the copies alone until their settings have arrived', async () => {
  const { home, second, move } = await createTwoDatabases();
  await home.pool.query(`
    select leasehold.configure_queue('emails', '{"retention_days": 90}');
    insert into leasehold.jobs (id, run_at, created_at, max_attempts, home_lane, queue, type, payload, created_by)
    values (leasehold.min_job_id(now() - interval '60 days'), now(), now(), 1, 3, 'emails', 'old', '{}', 'shop')`);
  await move('second', { history: () => valueOf(second, 'leasehold.retain(100, 24)') });
  expect(await valueOf(second, JOBS)).toBe(1);
});

async function until(database: TestDatabase, condition: string): Promise<void> {
  await vi.waitUntil(() => valueOf<boolean>(database, condition), {
    timeout: 20_000,
    interval: 20,
  });
}
