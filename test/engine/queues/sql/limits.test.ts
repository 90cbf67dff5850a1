import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { readPoll } from '../../../../shared/dispatch/poll.ts';
import type { QueueSettings } from '../../../../shared/queues/settings.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addBatch,
  addJob,
  claimJob,
  claimJobs,
  expireLease,
  newJob,
  tryClaim,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const claimOne = (queue: string) => tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() });
const takeBatch = (queue: string, limit: number, more = {}) =>
  claimJobs(db.sql, { queue, owner: 'w', claim_id: uuidv7(), limit, ...more });
const updateQueue = (queue: string, settings: QueueSettings) =>
  callValue(db.sql, 'configure_queue', { queue, settings, actor: 'test' });
const addJobs = (queue: string, count: number, more = {}) =>
  addBatch(
    db.sql,
    Array.from({ length: count }, (_, i) => newJob({ queue, payload: i, ...more })),
  );

describe('a concurrency limit', () => {
  test(
    'S1.15 holds for many workers at the same time, and a completed job makes room for another',
    { tags: 'slow' },
    async () => {
      await updateQueue('three', { concurrency: 3 });
      await addJobs('three', 20);
      const answers = await Promise.all(Array.from({ length: 12 }, () => claimOne('three')));
      const taken = answers.flatMap((answer) => (answer !== undefined ? [answer] : []));
      expect(taken).toHaveLength(3);
      const [first] = taken;
      if (first === undefined) throw new Error('nothing taken');
      await callRow(db.sql, 'complete', { ...first, owner: 'w' });
      expect(await claimOne('three')).toBeDefined();
      expect(await claimOne('three')).toBeUndefined();
    },
  );

  test('does not count expired leases, and counts such a job when it is taken again', async () => {
    await updateQueue('expired', { concurrency: 1 });
    const jobId = await addJob(db.sql, { queue: 'expired' });
    await addJob(db.sql, { queue: 'expired' });
    await claimJob(db.sql, 'expired');
    expect(await claimOne('expired')).toBeUndefined();
    await expireLease(db.pool, jobId);
    expect(await claimOne('expired')).toBeDefined();
    expect(await claimOne('expired')).toBeUndefined();
  });

  test('limits a batch, and null removes the limit', async () => {
    await updateQueue('batch', { concurrency: 4 });
    await addJobs('batch', 10);
    expect(await takeBatch('batch', 10)).toHaveLength(4);
    await updateQueue('batch', { concurrency: null });
    expect(await takeBatch('batch', 10)).toHaveLength(6);
  });
});

describe('a rate limit', () => {
  test('limits the starts per interval for all workers together', async () => {
    await updateQueue('rate', {
      rate_limit_units: 7,
      rate_limit_per_ms: 60_000,
      lease_seconds: 600,
    });
    await addJobs('rate', 20);
    expect(await takeBatch('rate', 2)).toHaveLength(2);
    await advanceClock(db.pool, '30 s');
    const answers = await Promise.all(Array.from({ length: 9 }, () => claimOne('rate')));
    expect(answers.filter((answer) => answer !== undefined)).toHaveLength(5);
    // The first two starts leave the interval.
    await advanceClock(db.pool, '31 s');
    expect(await takeBatch('rate', 10)).toHaveLength(2);
    expect(await claimOne('rate')).toBeUndefined();
  });

  test('costs nothing in a queue without limits: no lock, no row', async () => {
    await addJobs('free', 3);
    const client = await db.pool.connect();
    try {
      await client.query('begin');
      await client.query(`select * from leasehold.claim('free', 'w', gen_random_uuid())`);
      const { rows } = await client.query(
        `select (select count(*)::int from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()) as locks,
           (select count(*)::int from leasehold.rate_starts where queue = 'free') as starts`,
      );
      // The one lock is for the claim id.
      expect(rows).toEqual([{ locks: 1, starts: 0 }]);
    } finally {
      await client.query('rollback');
      client.release();
    }
  });
});

describe('taking a batch', () => {
  test('S1.17 returns at most as many jobs as its limit and its lease time allow', async () => {
    await updateQueue('fits', { lease_seconds: 30 });
    await addJobs('fits', 60);
    const jobs = await takeBatch('fits', 20, { seconds_per_job: 10 });
    expect(jobs.map((job) => job.payload)).toEqual([0, 1, 2]);
    expect(jobs.map((job) => job.lease_seconds)).toEqual([30, 30, 30]);
    expect(await takeBatch('fits', 100, { seconds_per_job: 10, lease_seconds: 100 })).toHaveLength(
      10,
    );
    expect(
      await takeBatch('fits', 100, { seconds_per_job: 10, lease_seconds: 100, lease_at_most: 40 }),
    ).toHaveLength(4);
    expect(await takeBatch('fits', 100, { seconds_per_job: 3600 })).toHaveLength(1);
    expect(await takeBatch('fits', 20)).toHaveLength(20);
  });

  test('S1.17 refuses an invalid limit or number of seconds per job', async () => {
    for (const limit of [0, 101])
      await expect(takeBatch('fits', limit)).rejects.toThrow(/limit: must be/);
    for (const secondsPerJob of [0, 3601]) {
      await expect(takeBatch('fits', 1, { seconds_per_job: secondsPerJob })).rejects.toThrow(
        /seconds_per_job: must be/,
      );
    }
    for (const leaseAtMost of [0, 3601]) {
      await expect(takeBatch('fits', 1, { lease_at_most: leaseAtMost })).rejects.toThrow(
        /lease_at_most: must be/,
      );
    }
  });

  test('returns the same leases for a repeated claim id', async () => {
    await addJobs('again', 5);
    const ask = { queue: 'again', owner: 'w', claim_id: uuidv7(), limit: 3 };
    const first = await claimJobs(db.sql, ask);
    const again = await claimJobs(db.sql, ask);
    const named = (jobs: typeof first) =>
      jobs.map((job) => `${job.job_id} ${job.fencing_token}`).sort();
    expect(named(again)).toEqual(named(first));
    expect(again).toHaveLength(3);
  });

  test('takes every job once, also with many workers', { tags: 'slow' }, async () => {
    await addJobs('race', 500);
    const seen: string[] = [];
    await Promise.all(
      Array.from({ length: 8 }, async () => {
        for (;;) {
          const jobs = await takeBatch('race', 20);
          if (jobs.length === 0) return;
          seen.push(...jobs.map((job) => job.job_id));
        }
      }),
    );
    expect(seen).toHaveLength(500);
    expect(new Set(seen).size).toBe(500);
  });

  test('takes jobs by priority', async () => {
    await addJobs('mixed', 2, { priority: 'low' });
    await addJobs('mixed', 2, { priority: 'urgent' });
    const jobs = await takeBatch('mixed', 3);
    expect(jobs.map((job) => job.priority)).toEqual(['urgent', 'urgent', 'low']);
  });
});

describe('leasehold.set_queue_paused', () => {
  test('stops new jobs of one queue, and running jobs continue', async () => {
    await addJobs('paused', 3);
    const running = await claimJob(db.sql, 'paused');
    expect(
      await callValue(db.sql, 'set_queue_paused', {
        queue: 'paused',
        paused: true,
        actor: 'maria',
        reason: 'r',
      }),
    ).toBe(true);
    expect(await claimOne('paused')).toBeUndefined();
    expect(
      (await readPoll(db.sql, { limit: 100, perQueue: 1 })).queues.find(
        ({ queue }) => queue === 'paused',
      ),
    ).toMatchObject({ due: 0, startable: 0, workers: 1 });
    expect((await callRow(db.sql, 'complete', running)).outcome).toBe('succeeded');
    expect(
      await callValue(db.sql, 'set_queue_paused', {
        queue: 'paused',
        paused: true,
        actor: 'maria',
      }),
    ).toBe(false);
    await callValue(db.sql, 'set_queue_paused', { queue: 'paused', paused: false, actor: 'maria' });
    expect(await claimOne('paused')).toBeDefined();
    const { rows } = await db.pool.query(
      `select type, actor from leasehold.queue_events where queue = 'paused' order by id`,
    );
    expect(rows).toEqual([
      { type: 'paused', actor: 'maria' },
      { type: 'resumed', actor: 'maria' },
    ]);
    await expect(db.pool.query('delete from leasehold.queue_events')).rejects.toMatchObject({
      code: 'LH003',
    });
  });

  test('refuses an unknown queue with a suggestion, and does not create it', async () => {
    await addJobs('known queue', 1);
    for (const paused of [true, false]) {
      await expect(
        db.pool.query(`select leasehold.set_queue_paused('knwon queue', $1, 'maria')`, [paused]),
      ).rejects.toMatchObject({
        code: 'LH007',
        hint: expect.stringContaining('Did you mean "known queue"?') as string,
      });
    }
    const { rows } = await db.pool.query(`select from leasehold.queues where name = 'knwon queue'`);
    expect(rows).toEqual([]);
  });

  test('a claim can be repeated after a lost answer, even if the queue was paused since', async () => {
    await addJobs('paused-late', 1);
    const ask = { queue: 'paused-late', owner: 'w', claim_id: uuidv7() };
    const first = await tryClaim(db.sql, ask);
    await callValue(db.sql, 'set_queue_paused', {
      queue: 'paused-late',
      paused: true,
      actor: 'maria',
    });
    expect(await tryClaim(db.sql, ask)).toMatchObject({ job_id: first?.job_id });
  });
});
