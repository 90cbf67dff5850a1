import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { enqueue } from '../../../../shared/jobs/enqueue.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { advanceClock, setRandom } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addBatch,
  addJob,
  attemptsOf,
  claimJob,
  claimJobs,
  eventTypes,
  expireLease,
  newJob,
  tryClaim,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

/** Values of `random()` with which a claim takes expired leases before or after new jobs of their priority. */
const EXPIRED_FIRST = 0.49;
const NEW_FIRST = 0.5;

describe('leasehold.reap_expired_lease, as part of a claim', () => {
  test('S1.7 S2.2 the next worker takes a job with an expired lease at once, without any other process', async () => {
    const jobId = await addJob(db.sql, { queue: 'crash' });
    const first = await claimJob(db.sql, 'crash', 'dies');
    await expireLease(db.pool, jobId);
    const second = await claimJob(db.sql, 'crash', 'lives');
    expect(second).toMatchObject({ job_id: jobId, attempt: 2, owner: 'lives' });
    expect(await attemptsOf(db.pool, jobId)).toMatchObject([
      {
        fencing_token: first.fencing_token,
        owner: 'dies',
        outcome: 'lease_expired',
        next_state: 'pending',
      },
    ]);
    expect(await eventTypes(db.pool, jobId)).toEqual([
      'created',
      'claimed',
      'lease_expired',
      'claimed',
    ]);
  });

  test('a job that crashes its function again and again waits with backoff, and lets others pass', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'killer',
      settings: { backoff_initial_ms: 3_600_000, backoff_max_ms: 86_400_000 },
      actor: 'test',
    });
    const killer = await addJob(db.sql, { queue: 'killer' });
    for (let i = 0; i < 2; i += 1) {
      await claimJob(db.sql, 'killer');
      await expireLease(db.pool, killer);
    }
    await setRandom(db.pool, EXPIRED_FIRST);
    const healthy = await addJob(db.sql, { queue: 'killer' });
    expect((await claimJob(db.sql, 'killer')).job_id).toBe(healthy);
    expect(
      await tryClaim(db.sql, { queue: 'killer', owner: 'w', claim_id: uuidv7() }),
    ).toBeUndefined();
    const job = await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: killer });
    expect(job).toMatchObject({ state: 'retrying', waiting_for: 'time', attempt: 2 });
  });

  test('S1.10 a job that never reports is dead after its last attempt, with the reason; crash test (f)', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'hangs',
      settings: { backoff_initial_ms: 0 },
      actor: 'test',
    });
    const jobId = await addJob(db.sql, { queue: 'hangs', max_attempts: 3 });
    for (let attempt = 1; attempt <= 3; attempt += 1) {
      const job = await claimJob(db.sql, 'hangs');
      expect(job.attempt).toBe(attempt);
      await expireLease(db.pool, jobId);
    }
    expect(
      await tryClaim(db.sql, { queue: 'hangs', owner: 'w', claim_id: uuidv7() }),
    ).toBeUndefined();
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'dead',
      attempt: 3,
      payload: { to: 'a@example.com' },
      dead: { reason: 'lease_expired', error: { code: 'lease_expired' } },
      attempts: [
        { outcome: 'lease_expired' },
        { outcome: 'lease_expired' },
        { next_state: 'dead' },
      ],
    });
  });

  test.each([EXPIRED_FIRST, NEW_FIRST])(
    'many jobs without attempts left do not hide good jobs, if random() is %d',
    async (random) => {
      await setRandom(db.pool, random);
      const queue = `graves ${random}`;
      for (let i = 0; i < 9; i += 1) {
        await addJob(db.sql, { queue, max_attempts: 1 });
        await claimJob(db.sql, queue);
      }
      await advanceClock(db.pool, '31 s');
      const healthy = await addJob(db.sql, { queue });
      expect((await claimJob(db.sql, queue)).job_id).toBe(healthy);
      for (let i = 0; i < 2; i += 1) {
        expect(await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() })).toBeUndefined();
      }
      const { rows } = await db.pool.query(
        'select count(*)::int as n from leasehold.dead_jobs where queue = $1',
        [queue],
      );
      expect(rows).toEqual([{ n: 9 }]);
    },
  );

  test('crashed jobs take only about every second turn, so new jobs can start', async () => {
    for (let i = 0; i < 4; i += 1) {
      await addJob(db.sql, { queue: 'shared' });
      await claimJob(db.sql, 'shared');
    }
    await advanceClock(db.pool, '31 s');
    for (let i = 0; i < 4; i += 1) await addJob(db.sql, { queue: 'shared' });
    const attempts = [];
    for (const random of [0, EXPIRED_FIRST, NEW_FIRST, 0.99]) {
      await setRandom(db.pool, random);
      attempts.push((await claimJob(db.sql, 'shared')).attempt);
    }
    expect(attempts).toEqual([2, 2, 1, 1]);
  });

  test(
    'leasehold.next_expired_lease: when many leases expire together, the urgent job is taken first and the low one last',
    { tags: 'slow' },
    async () => {
      const priorities = [
        'low',
        ...Array.from({ length: 39 }, () => 'normal' as const),
        'urgent',
      ] as const;
      const ids = [];
      for (const priority of priorities) {
        ids.push(await addJob(db.sql, { queue: 'outage', priority }));
        await claimJob(db.sql, 'outage', 'dies');
      }
      await advanceClock(db.pool, '31 s');
      const order = [];
      for (const _ of ids) order.push((await claimJob(db.sql, 'outage', 'lives')).job_id);
      expect([order[0], order.at(-1)]).toEqual([ids.at(-1), ids[0]]);
    },
  );

  test(
    'the tick ends expired leases while a producer adds jobs with their ordering keys',
    { tags: 'slow' },
    async () => {
      const queue = 'held keys';
      const keyed = Array.from({ length: 120 }, (_, i) =>
        newJob({ queue, max_attempts: 1, ordering_key: `key ${i}` }),
      );
      await addBatch(db.sql, keyed);
      for (const limit of [100, 20]) {
        await claimJobs(db.sql, {
          queue,
          owner: 'dies',
          claim_id: uuidv7(),
          limit,
          lease_seconds: 600,
        });
      }
      await advanceClock(db.pool, '601 s');
      const producer = await db.pool.connect();
      try {
        await producer.query('begin');
        await producer.query(`select leasehold.enqueue_batch($1, 'producer')`, [
          JSON.stringify(keyed.map((job) => ({ ...job, id: uuidv7() }))),
        ]);
        expect(await callValue(db.sql, 'reap', { queue, limit: 100, actor: 'tick' })).toBe(100);
      } finally {
        await producer.query('rollback');
        producer.release();
      }
      expect(await callValue(db.sql, 'reap', { queue, limit: 100, actor: 'tick' })).toBe(20);
    },
  );

  test('a locked row is skipped; crash test (g)', async () => {
    const locked = await addJob(db.sql, { queue: 'locked' });
    const free = await addJob(db.sql, { queue: 'locked' });
    const client = await db.pool.connect();
    try {
      await client.query('begin');
      await client.query('select 1 from leasehold.job_state where job_id = $1 for update', [
        locked,
      ]);
      expect((await claimJob(db.sql, 'locked')).job_id).toBe(free);
      expect(
        await tryClaim(db.sql, { queue: 'locked', owner: 'w', claim_id: uuidv7() }),
      ).toBeUndefined();
    } finally {
      await client.query('rollback');
      client.release();
    }
    expect((await claimJob(db.sql, 'locked')).job_id).toBe(locked);
  });

  test('each of 16 queues returns exactly its own 3 jobs', { tags: 'slow' }, async () => {
    const odd = ['"quoted"', "it's", 'émoji 🦖', 'semi;colon', 'q'.repeat(128)];
    const queues = [...odd, ...Array.from({ length: 11 }, (_, i) => `bulk ${i}`)];
    await addBatch(
      db.sql,
      [...queues, ...queues, ...queues].map((queue) => newJob({ queue })),
    );
    const perQueue = new Map<string, Set<string>>();
    await Promise.all(
      Array.from({ length: 8 }, async (_, worker) => {
        for (let i = worker; i < queues.length; i += 8) {
          const queue = queues[i] ?? '';
          const seen = new Set<string>();
          for (;;) {
            const taken = await tryClaim(db.sql, {
              queue,
              owner: `w${worker}`,
              claim_id: uuidv7(),
            });
            if (taken === undefined) break;
            expect(taken.queue).toBe(queue);
            seen.add(taken.job_id);
          }
          perQueue.set(queue, seen);
        }
      }),
    );
    expect([...perQueue.values()].map((seen) => seen.size)).toEqual(queues.map(() => 3));
    await expect(
      enqueue(db.sql, { job: newJob({ queue: 'q'.repeat(300) }), actor: 'test' }),
    ).rejects.toThrow(/1 to 128 characters/);
  });
});
