import { uuidv7 } from 'uuidv7';
import { describe, expect, onTestFinished, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { advanceClock, JITTER, setRandom } from '../../../support/clock.ts';
import { createTestDatabase } from '../../../support/database.ts';
import {
  addBatch,
  addJob,
  claimJob,
  expireLease,
  makeDue,
  newJob,
  tryClaim,
} from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const lab = withQueue(await useDatabase());
const { db } = lab;

const error = { code: 'timeout', message: 'No answer.' };
const expectEmpty = async (queue: string): Promise<void> =>
  expect(await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() })).toBeUndefined();
const addKeyedJob = (queue: string, orderingKey: string, more = {}): Promise<string> =>
  addJob(db.sql, { queue, ordering_key: orderingKey, ...more });

describe('an ordering key', () => {
  test('S1.14 only the first unfinished job of a key can start, and other jobs are not delayed', async () => {
    const a1 = await addKeyedJob('order', 'A');
    const a2 = await addKeyedJob('order', 'A', { priority: 'urgent' });
    const b1 = await addKeyedJob('order', 'B');
    const free = await addJob(db.sql, { queue: 'order' });
    const first = await claimJob(db.sql, 'order');
    expect(first.job_id).toBe(a1);
    expect(
      [await claimJob(db.sql, 'order'), await claimJob(db.sql, 'order')].map((job) => job.job_id),
    ).toEqual([b1, free]);
    await expectEmpty('order');
    expect(await callValue(db.sql, 'get_job', { job_id: a2 })).toMatchObject({
      state: 'queued',
      waiting_for: 'ordering_key',
    });
    expect(
      await callSql(db.sql, 'blocked_keys', { queue: 'order', limit: 10, after: null }),
    ).toEqual([{ ordering_key: 'A', waiting: 1, blocked_by: a1, blocked_by_state: 'running' }]);
    await callRow(db.sql, 'complete', first);
    expect((await claimJob(db.sql, 'order')).job_id).toBe(a2);
  });

  test('jobs start in the order in which they were added, whatever their due times, also in a batch', async () => {
    const jobs = [3000, 0, 1000].map((delayMs, i) =>
      newJob({ queue: 'added', ordering_key: 'A', delay_ms: delayMs, payload: i }),
    );
    await addBatch(db.sql, jobs);
    await expectEmpty('added');
    for (const job of jobs) {
      await makeDue(db.pool, job.id);
      const lease = await claimJob(db.sql, 'added');
      expect(lease.job_id).toBe(job.id);
      await callRow(db.sql, 'complete', lease);
    }
  });

  test('while the first job waits for a retry, its key waits and other keys continue', async () => {
    const a1 = await addKeyedJob('retry', 'A');
    const a2 = await addKeyedJob('retry', 'A');
    await addKeyedJob('retry', 'A');
    await callValue(db.sql, 'configure_queue', {
      queue: 'retry',
      settings: { backoff_initial_ms: 3_600_000 },
      actor: 'test',
    });
    await callRow(db.sql, 'fail', {
      ...(await claimJob(db.sql, 'retry')),
      error,
      class: 'transient',
    });
    const b1 = await addKeyedJob('retry', 'B');
    expect((await claimJob(db.sql, 'retry')).job_id).toBe(b1);
    for (let i = 0; i < 10; i += 1) await expectEmpty('retry');
    await makeDue(db.pool, a1);
    const again = await claimJob(db.sql, 'retry');
    expect(again.job_id).toBe(a1);
    await callRow(db.sql, 'complete', again);
    expect((await claimJob(db.sql, 'retry')).job_id).toBe(a2);
  });

  test('S1.14 key_after_death: block: a dead job blocks its key until it is cancelled', async () => {
    const a1 = await addKeyedJob('block', 'A');
    const a2 = await addKeyedJob('block', 'A');
    await callRow(db.sql, 'fail', {
      ...(await claimJob(db.sql, 'block')),
      error,
      class: 'permanent',
    });
    await expectEmpty('block');
    const late = await addKeyedJob('block', 'A');
    await expectEmpty('block');
    expect(
      await callSql(db.sql, 'blocked_keys', { queue: 'block', limit: 10, after: null }),
    ).toEqual([{ ordering_key: 'A', waiting: 2, blocked_by: a1, blocked_by_state: 'dead' }]);
    await callSql(db.sql, 'cancel_dead', { job_ids: [a1], reason: 'not needed', actor: 'maria' });
    const next = await claimJob(db.sql, 'block');
    expect(next.job_id).toBe(a2);
    await callRow(db.sql, 'complete', next);
    expect((await claimJob(db.sql, 'block')).job_id).toBe(late);
  });

  test('S1.14 key_after_death: block: a retried job is the first of its key again', async () => {
    const a1 = await addKeyedJob('again', 'A');
    const a2 = await addKeyedJob('again', 'A');
    await callRow(db.sql, 'fail', {
      ...(await claimJob(db.sql, 'again')),
      error,
      class: 'permanent',
    });
    await callSql(db.sql, 'retry', { job_ids: [a1], reason: 'fixed', actor: 'maria' });
    const back = await claimJob(db.sql, 'again');
    expect(back.job_id).toBe(a1);
    await expectEmpty('again');
    await callRow(db.sql, 'complete', back);
    expect((await claimJob(db.sql, 'again')).job_id).toBe(a2);
  });

  test('S1.14 key_after_death: continue: the next job can start after a dead one', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'continue',
      settings: { key_after_death: 'continue' },
      actor: 'test',
    });
    await addKeyedJob('continue', 'A');
    const a2 = await addKeyedJob('continue', 'A');
    await callRow(db.sql, 'fail', {
      ...(await claimJob(db.sql, 'continue')),
      error,
      class: 'permanent',
    });
    expect((await claimJob(db.sql, 'continue')).job_id).toBe(a2);
  });

  test('S1.14 a dead job blocks its key only in its own queue', async () => {
    await addKeyedJob('one', 'same');
    await callRow(db.sql, 'fail', {
      ...(await claimJob(db.sql, 'one')),
      error,
      class: 'permanent',
    });
    const other = await addKeyedJob('two', 'same');
    expect((await claimJob(db.sql, 'two')).job_id).toBe(other);
  });

  test('a crashed job runs again before the next one of its key', async () => {
    const a1 = await addKeyedJob('crash', 'A', { max_attempts: 2 });
    const a2 = await addKeyedJob('crash', 'A');
    await callValue(db.sql, 'configure_queue', {
      queue: 'crash',
      settings: { key_after_death: 'continue' },
      actor: 'test',
    });
    await claimJob(db.sql, 'crash');
    await expireLease(db.pool, a1);
    expect(await claimJob(db.sql, 'crash')).toMatchObject({ job_id: a1, attempt: 2 });
    await expireLease(db.pool, a1);
    expect((await claimJob(db.sql, 'crash')).job_id).toBe(a2);
    expect((await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: a1 }))?.state).toBe(
      'dead',
    );
  });

  test('the next job can start when those before it were cancelled', async () => {
    const a1 = await addKeyedJob('cancel', 'A');
    const a2 = await addKeyedJob('cancel', 'A');
    const a3 = await addKeyedJob('cancel', 'A');
    await callValue(db.sql, 'cancel', { job_id: a2, actor: 'test' });
    await callValue(db.sql, 'cancel', { job_id: a1, actor: 'test' });
    expect((await claimJob(db.sql, 'cancel')).job_id).toBe(a3);
  });

  test('key_concurrency lets several jobs of a key run at once, started in order', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'pair',
      settings: { key_concurrency: 2 },
      actor: 'test',
    });
    const ids = [
      await addKeyedJob('pair', 'A'),
      await addKeyedJob('pair', 'A'),
      await addKeyedJob('pair', 'A'),
    ];
    const first = await claimJob(db.sql, 'pair');
    const second = await claimJob(db.sql, 'pair');
    expect([first.job_id, second.job_id]).toEqual(ids.slice(0, 2));
    await expectEmpty('pair');
    await callRow(db.sql, 'complete', second);
    expect((await claimJob(db.sql, 'pair')).job_id).toBe(ids[2]);
  });

  test('2,000 jobs of a blocked key do not delay other keys', { tags: 'slow' }, async () => {
    const head = await addKeyedJob('deep', 'A');
    await callRow(db.sql, 'fail', {
      ...(await claimJob(db.sql, 'deep')),
      error,
      class: 'permanent',
    });
    for (let i = 0; i < 2; i += 1) {
      await enqueueBatch(db.sql, {
        jobs: Array.from({ length: 1000 }, () => newJob({ queue: 'deep', ordering_key: 'A' })),
        actor: 'test',
      });
    }
    const b = await addKeyedJob('deep', 'B');
    expect((await claimJob(db.sql, 'deep')).job_id).toBe(b);
    expect(
      await callSql(db.sql, 'blocked_keys', { queue: 'deep', limit: 10, after: null }),
    ).toEqual([{ ordering_key: 'A', waiting: 1000, blocked_by: head, blocked_by_state: 'dead' }]);
  });

  test.each(['producer', 'worker'])(
    'a job that is added while the one before it completes is never left waiting, if the %s begins',
    async (first) => {
      const head = await lab.start({ ordering_key: 'A' });
      const next = newJob({ queue: lab.queue, ordering_key: 'A' });
      const add = (sql: Sql) => addJob(sql, next);
      const complete = (sql: Sql) => callRow(sql, 'complete', head);
      await (first === 'producer' ? lab.overlap(add, complete) : lab.overlap(complete, add));
      expect((await lab.claim()).job_id).toBe(next.id);
    },
  );

  test.each([8, 50])(
    'two batches with the same %i keys in opposite order do not deadlock',
    { tags: 'slow' },
    async (count) => {
      const { queue } = lab;
      const keys = Array.from({ length: count }, (_, i) => `k${i}`);
      const toJob = (key: string): NewJob =>
        newJob({ queue, ordering_key: key, dedup_key: key, on_duplicate: 'replace' });
      await lab.configure({});
      // A third producer has the key in the middle. So both batches take the locks that they can get, and then continue together.
      const batches = await lab.inTransaction(async (gate) => {
        await addJob(gate, toJob(`k${count / 2}`));
        const started = [keys, keys.toReversed()].map((inOrder) =>
          lab.inTransaction((sql) =>
            enqueueBatch(sql, { jobs: inOrder.map(toJob), actor: 'test' }),
          ),
        );
        await lab.untilBlocked(() => 2);
        return started;
      });
      await Promise.all(batches);
      const { rows } = await db.pool.query(
        `select count(*)::int as jobs, count(*) filter (where lane < 9)::int as open from leasehold.job_state where queue = $1`,
        [queue],
      );
      expect(rows).toEqual([{ jobs: count, open: count }]);
    },
  );

  test(
    'completing, ending, retrying and cancelling jobs of the same keys at once does not deadlock',
    { tags: 'slow', timeout: 60_000 },
    async () => {
      // Postgres counts deadlocks per database, and other files cause some in that of the fixture.
      const db = await createTestDatabase();
      onTestFinished(() => db.drop());
      await callValue(db.sql, 'configure_queue', {
        queue: 'mixed',
        settings: { key_after_death: 'continue', backoff_initial_ms: 0 },
        actor: 'test',
      });
      const work = async (owner: string): Promise<boolean> => {
        const taken = await tryClaim(db.sql, { queue: 'mixed', owner, claim_id: uuidv7() });
        if (taken === undefined) return false;
        await callRow(db.sql, 'complete', { ...taken, owner });
        return true;
      };
      for (let round = 0; round < 6; round += 1) {
        const jobs = Array.from({ length: 15 }, (_, i) =>
          newJob({ queue: 'mixed', ordering_key: `k${i % 5}`, max_attempts: 1 }),
        );
        await addBatch(db.sql, jobs);
        const leases = [];
        for (const seconds of [30, 30, 30, 1, 1])
          leases.push(await claimJob(db.sql, 'mixed', 'w', seconds));
        await advanceClock(db.pool, '2 s');
        // In every second round, claims take expired leases first.
        await setRandom(db.pool, round % 2 === 0 ? JITTER : 0);
        const { rows } = await db.pool.query<{ job_id: string }>(
          `select job_id from leasehold.dead_jobs where queue = 'mixed'`,
        );
        const dead = rows.map((row) => row.job_id);
        await Promise.all([
          ...leases.slice(0, 3).map((lease) => callRow(db.sql, 'complete', lease)),
          work('x'),
          work('y'),
          ...(dead.length > 0
            ? [
                callSql(db.sql, 'retry', { job_ids: dead, reason: 'round', actor: 'test' }),
                callSql(db.sql, 'cancel_dead', {
                  job_ids: dead.toReversed(),
                  reason: 'round',
                  actor: 'test',
                }),
              ]
            : []),
        ]);
        while (await work('z'));
      }
      const { rows: deadlocks } = await db.pool.query(
        'select deadlocks::int from pg_stat_database where datname = current_database()',
      );
      expect(deadlocks).toEqual([{ deadlocks: 0 }]);
    },
  );
});
