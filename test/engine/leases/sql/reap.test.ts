import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { readPoll } from '../../../../shared/dispatch/poll.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addJob,
  attemptsOf,
  claimJob,
  eventTypes,
  expireLease,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

describe('leasehold.reap', () => {
  test('S1.7 ends expired leases in a queue without workers: the jobs are pending, or dead without attempts left', async () => {
    const again = await addJob(db.sql, { queue: 'nobody' });
    const last = await addJob(db.sql, { queue: 'nobody', max_attempts: 1 });
    const live = await addJob(db.sql, { queue: 'nobody' });
    for (const seconds of [30, 30, 60]) await claimJob(db.sql, 'nobody', 'w', seconds);
    await advanceClock(db.pool, '31 s');
    expect(await callValue(db.sql, 'reap', { queue: 'nobody', limit: 10, actor: 'tick' })).toBe(2);
    expect(await callValue(db.sql, 'get_job', { job_id: again })).toMatchObject({
      state: 'queued',
      attempt: 1,
      lease: null,
    });
    expect(await callValue(db.sql, 'get_job', { job_id: last })).toMatchObject({
      state: 'dead',
      dead: { reason: 'lease_expired' },
    });
    expect(await callValue(db.sql, 'get_job', { job_id: live })).toMatchObject({
      state: 'running',
    });
    expect(await eventTypes(db.pool, last)).toEqual([
      'created',
      'claimed',
      'lease_expired',
      'dead',
    ]);
    expect(await callValue(db.sql, 'reap', { queue: 'nobody', limit: 10, actor: 'tick' })).toBe(0);
    expect((await claimJob(db.sql, 'nobody')).job_id).toBe(again);
  });

  test('ends at most the given number of leases', async () => {
    for (let i = 0; i < 5; i += 1) {
      const jobId = await addJob(db.sql, { queue: 'many' });
      await claimJob(db.sql, 'many');
      await db.pool.query('update leasehold.job_state set lease_expiries = 1 where job_id = $1', [
        jobId,
      ]);
    }
    await advanceClock(db.pool, '31 s');
    const reaped = [];
    for (let i = 0; i < 3; i += 1) {
      reaped.push(await callValue(db.sql, 'reap', { queue: 'many', limit: 2, actor: 'tick' }));
    }
    expect(reaped).toEqual([2, 2, 1]);
  });

  test.each(['completes', 'fails the job, and another worker takes it', 'sends a heartbeat'])(
    'the worker %s at the same time: its report is not undone',
    async (what) => {
      const queue = `race ${what}`;
      const jobId = await addJob(db.sql, { queue });
      const job = await claimJob(db.sql, queue);
      const owner = await db.pool.connect();
      try {
        // The worker locks the row first, while its lease is valid, and commits after reap has begun.
        await owner.query('begin');
        if (what === 'completes') {
          await owner.query('select leasehold.complete($1, $2, $3)', [
            jobId,
            job.owner,
            job.fencing_token,
          ]);
        } else if (what === 'sends a heartbeat') {
          await owner.query('select leasehold.heartbeat($1, $2, $3, 1)', [
            jobId,
            job.owner,
            job.fencing_token,
          ]);
        } else {
          await owner.query(`select leasehold.fail($1, $2, $3, '{}')`, [
            jobId,
            job.owner,
            job.fencing_token,
          ]);
          await advanceClock(db.pool, '31 s');
          await owner.query(`select leasehold.claim($1, 'next', gen_random_uuid())`, [queue]);
        }
        const during = callValue(db.sql, 'reap', { queue, limit: 10, actor: 'tick' });
        expect(await during).toBe(0);
        await owner.query('commit');
      } finally {
        owner.release();
      }
      expect(await callValue(db.sql, 'reap', { queue, limit: 10, actor: 'tick' })).toBe(0);
      const outcomes = (await attemptsOf(db.pool, jobId)).map((attempt) => attempt['outcome']);
      expect(outcomes).not.toContain('lease_expired');
      expect(await eventTypes(db.pool, jobId)).not.toContain('lease_expired');
    },
  );

  test('reap comes first: the late worker gets lease_lost', async () => {
    const jobId = await addJob(db.sql, { queue: 'settled-first' });
    const job = await claimJob(db.sql, 'settled-first');
    await expireLease(db.pool, jobId);
    const tick = await db.pool.connect();
    const owner = await db.pool.connect();
    try {
      await tick.query('begin');
      await tick.query(`select leasehold.reap('settled-first', 10, 'tick')`);
      const late = owner.query('select outcome from leasehold.complete($1, $2, $3)', [
        jobId,
        job.owner,
        job.fencing_token,
      ]);
      await tick.query('commit');
      expect((await late).rows).toEqual([{ outcome: 'lease_lost' }]);
    } finally {
      tick.release();
      owner.release();
    }
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed', 'lease_expired']);
  });
});

describe('leasehold.due_queues', () => {
  test('returns queues with due jobs, longest waiting first, counted up to a limit', async () => {
    await addJob(db.sql, { queue: 'old', priority: 'low' });
    await advanceClock(db.pool, '1 h');
    for (let i = 0; i < 4; i += 1) await addJob(db.sql, { queue: 'busy' });
    await addJob(db.sql, { queue: 'later', delay_ms: 60_000 });
    const expired = await addJob(db.sql, { queue: 'crashed' });
    await claimJob(db.sql, 'crashed');
    await expireLease(db.pool, expired);
    await addJob(db.sql, { queue: 'running' });
    await claimJob(db.sql, 'running');
    const { queues: due } = await readPoll(db.sql, { limit: 10, perQueue: 3 });
    expect(due.map((one) => [one.queue, one.due, one.expired])).toEqual([
      ['old', 1, 0],
      ['busy', 3, 0],
      ['crashed', 1, 1],
      ['running', 0, 0],
    ]);
    expect((await readPoll(db.sql, { limit: 1, perQueue: 3 })).queues).toHaveLength(1);
    breaksInvariant('accepted_is_kept');
    await db.pool.query('delete from leasehold.job_state');
    expect((await readPoll(db.sql, { limit: 10, perQueue: 3 })).queues).toEqual([]);
  });
});

describe('leasehold.has_due', () => {
  test('is true for due jobs of every priority, but not for running or later jobs', async () => {
    const hasDue = async (queue: string): Promise<unknown> =>
      (await db.pool.query('select leasehold.has_due($1) as due', [queue])).rows[0];
    await addJob(db.sql, { queue: 'hint', delay_ms: 3_600_000 });
    expect(await hasDue('hint')).toEqual({ due: false });
    for (const priority of ['urgent', 'high', 'normal', 'low'] as const) {
      const jobId = await addJob(db.sql, { queue: 'hint', priority });
      expect(await hasDue('hint')).toEqual({ due: true });
      await claimJob(db.sql, 'hint');
      expect(await hasDue('hint')).toEqual({ due: false });
      await expireLease(db.pool, jobId);
      expect(await hasDue('hint')).toEqual({ due: true });
      await callRow(db.sql, 'complete', await claimJob(db.sql, 'hint'));
    }
  });
});
