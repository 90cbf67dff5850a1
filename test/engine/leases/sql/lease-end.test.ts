import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { advanceClock, JITTER, readClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addJob,
  attemptsOf,
  claimJob,
  eventTypes,
  expireLease,
  makeDue,
  snapshot,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const error = { code: 'timeout', message: 'No answer.' };

describe('leasehold.heartbeat', () => {
  test('S1.5 renews a lease only with a higher step or a new progress text', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'beats',
      settings: { lease_seconds: 100 },
      actor: 'test',
    });
    const jobId = await addJob(db.sql, { queue: 'beats' });
    const job = await claimJob(db.sql, 'beats');

    await advanceClock(db.pool, '95 s');
    expect(
      await callRow(db.sql, 'heartbeat', { ...job, lease_seconds: 100, step: 0 }),
    ).toMatchObject({
      outcome: 'held',
    });
    const kept = await callRow(db.sql, 'heartbeat', { ...job, lease_seconds: 100, step: 0 });
    expect(kept.outcome === 'held' && Number(kept.lease_remaining_ms)).toBeLessThan(6_000);

    const renewed = await callRow(db.sql, 'heartbeat', { ...job, lease_seconds: 100, step: 1 });
    expect(renewed.outcome === 'held' && Number(renewed.lease_remaining_ms)).toBeGreaterThan(
      90_000,
    );

    await advanceClock(db.pool, '95 s');
    const moved = await callRow(db.sql, 'heartbeat', {
      ...job,
      lease_seconds: 100,
      step: 1,
      progress: '10 of 20',
    });
    expect(moved.outcome === 'held' && Number(moved.lease_remaining_ms)).toBeGreaterThan(90_000);
    await advanceClock(db.pool, '95 s');
    const same = await callRow(db.sql, 'heartbeat', {
      ...job,
      lease_seconds: 100,
      step: 1,
      progress: '10 of 20',
    });
    expect(same.outcome === 'held' && Number(same.lease_remaining_ms)).toBeLessThan(6_000);
    expect(await eventTypes(db.pool, jobId)).toEqual([
      'created',
      'claimed',
      'heartbeat',
      'progressed',
    ]);
  });

  test('S1.5 cannot renew a lease beyond the run deadline', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'deadline',
      settings: { lease_seconds: 30, timeout_seconds: 60 },
      actor: 'test',
    });
    const jobId = await addJob(db.sql, { queue: 'deadline' });
    const job = await claimJob(db.sql, 'deadline');
    const beat = await callRow(db.sql, 'heartbeat', { ...job, step: 1, lease_seconds: 3600 });
    expect(beat).toMatchObject({ outcome: 'held', lease_expires_at: job.run_deadline_at });
    await expireLease(db.pool, jobId);
    expect(await callRow(db.sql, 'heartbeat', { ...job, step: 2 })).toMatchObject({
      outcome: 'lease_lost',
    });
  });

  test('a repeat returns the same end of the lease, and stores no second event', async () => {
    const jobId = await addJob(db.sql, { queue: 'beat-repeat' });
    const job = await claimJob(db.sql, 'beat-repeat');
    const first = await callRow(db.sql, 'heartbeat', { ...job, step: 1, progress: 'half' });
    const again = await callRow(db.sql, 'heartbeat', { ...job, step: 1, progress: 'half' });
    expect(again).toMatchObject({
      lease_expires_at: first.outcome === 'held' && first.lease_expires_at,
    });
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed', 'progressed']);
  });

  test('never shortens a lease, and refuses invalid values by name', async () => {
    const jobId = await addJob(db.sql, { queue: 'no-shorter' });
    const job = await claimJob(db.sql, 'no-shorter');
    expect(await callRow(db.sql, 'heartbeat', { ...job, step: 1, lease_seconds: 1 })).toMatchObject(
      {
        lease_expires_at: job.lease_expires_at,
      },
    );
    await expect(
      callRow(db.sql, 'heartbeat', { ...job, step: 2, lease_seconds: 3601 }),
    ).rejects.toThrow(/lease_seconds/);
    await expect(
      callRow(db.sql, 'heartbeat', { ...job, step: 2, progress: 'p'.repeat(201) }),
    ).rejects.toThrow(/progress/);
    expect(
      (await callRow(db.sql, 'heartbeat', { ...job, step: 2, progress: 'p'.repeat(200) })).outcome,
    ).toBe('held');
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.lease
        ?.progress,
    ).toHaveLength(200);
  });
});

describe('leasehold.complete', () => {
  test('S3.4 moves the job out of the table of live jobs, and stores its attempt and event', async () => {
    const jobId = await addJob(db.sql, { queue: 'done' });
    await addJob(db.sql, { queue: 'done' });
    const job = await claimJob(db.sql, 'done');
    expect(await callRow(db.sql, 'complete', { ...job, result: { sent: true } })).toMatchObject({
      outcome: 'succeeded',
    });
    const { rows } = await db.pool.query('select 1 from leasehold.job_state where job_id = $1', [
      jobId,
    ]);
    expect(rows).toEqual([]);
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'succeeded',
      result: { sent: true },
      finished_by: 'worker-a',
      attempts: [{ outcome: 'succeeded', attempt: 1 }],
    });
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed', 'completed']);
  });

  test('a repeat returns succeeded again and writes nothing', async () => {
    const jobId = await addJob(db.sql, { queue: 'done-again' });
    const job = await claimJob(db.sql, 'done-again');
    const first = await callRow(db.sql, 'complete', { ...job, result: 1 });
    const after = await snapshot(db.pool, jobId);
    expect(await callRow(db.sql, 'complete', { ...job, result: 1 })).toEqual(first);
    expect(await snapshot(db.pool, jobId)).toBe(after);
    expect(await callRow(db.sql, 'fail', { ...job, error, class: 'transient' })).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await snapshot(db.pool, jobId)).toBe(after);
  });

  test('a result that is too large is left out with the reason, and the job still succeeds', async () => {
    const jobId = await addJob(db.sql, { queue: 'huge' });
    const job = await claimJob(db.sql, 'huge');
    const result = Array.from({ length: 240_000 }, (_, i) => `row number ${i}`);
    expect((await callRow(db.sql, 'complete', { ...job, result })).outcome).toBe('succeeded');
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'succeeded',
      result: null,
      result_problem: 'result_too_large',
    });
  });
});

describe('leasehold.fail', () => {
  test('retries a failed job after its backoff, until no attempts are left', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'fails',
      settings: { backoff_initial_ms: 60_000, backoff_max_ms: 600_000 },
      actor: 'test',
    });
    const jobId = await addJob(db.sql, { queue: 'fails', max_attempts: 2, priority: 'low' });
    const first = await claimJob(db.sql, 'fails');
    const retry = await callRow(db.sql, 'fail', { ...first, error, class: 'transient' });
    expect(retry.outcome).toBe('retrying');
    expect((Number(retry.run_at) - (await readClock(db.pool))) / 1000).toBeCloseTo(60 * JITTER, 0);
    await makeDue(db.pool, jobId);
    const second = await claimJob(db.sql, 'fails');
    expect(second.priority).toBe('low');
    expect(
      await callRow(db.sql, 'fail', {
        ...second,
        error: { code: 'e2', message: 'Second.' },
        class: 'transient',
      }),
    ).toMatchObject({
      outcome: 'dead',
      more_due: false,
      gave_up: null,
    });
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'dead',
      dead: { reason: 'attempts_used_up', error: { code: 'e2', message: 'Second.' } },
      attempts: [
        { error, next_state: 'retrying' },
        { error: { code: 'e2' }, next_state: 'dead' },
      ],
    });
    expect(await eventTypes(db.pool, jobId)).toEqual([
      'created',
      'claimed',
      'failed',
      'claimed',
      'failed',
      'dead',
    ]);
  });

  test('a permanent failure makes the job dead at once', async () => {
    const jobId = await addJob(db.sql, { queue: 'permanent' });
    const job = await claimJob(db.sql, 'permanent');
    expect((await callRow(db.sql, 'fail', { ...job, error, class: 'permanent' })).outcome).toBe(
      'dead',
    );
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.dead?.reason,
    ).toBe('permanent_failure');
  });

  test.each([true, false])(
    'a repeat (retryable: %s) returns the first answer again',
    async (retryable) => {
      const queue = `fail-again-${retryable}`;
      const jobId = await addJob(db.sql, { queue });
      const job = await claimJob(db.sql, queue);
      const first = await callRow(db.sql, 'fail', {
        ...job,
        error,
        class: retryable ? 'transient' : 'permanent',
      });
      const after = await snapshot(db.pool, jobId);
      const again = await callRow(db.sql, 'fail', {
        ...job,
        error,
        class: retryable ? 'transient' : 'permanent',
      });
      expect({ ...again, more_due: false }).toEqual({ ...first, more_due: false });
      expect(await snapshot(db.pool, jobId)).toBe(after);
    },
  );

  test('shortens a large error to its code and message', async () => {
    const jobId = await addJob(db.sql, { queue: 'verbose' });
    const job = await claimJob(db.sql, 'verbose');
    const trace = Array.from({ length: 3000 }, (_, i) => `frame ${i}`);
    await callRow(db.sql, 'fail', { ...job, error: { ...error, trace }, class: 'transient' });
    expect(await attemptsOf(db.pool, jobId)).toMatchObject([
      { error: { ...error, truncated: true } },
    ]);
  });

  test('accepts an error that is not an object', async () => {
    const jobId = await addJob(db.sql, { queue: 'odd-report' });
    const job = await claimJob(db.sql, 'odd-report');
    await db.pool.query(`select leasehold.fail($1, $2, $3, '"just text"')`, [
      jobId,
      job.owner,
      job.fencing_token,
    ]);
    expect(await attemptsOf(db.pool, jobId)).toMatchObject([
      { error_code: 'unknown', error: { message: 'just text' } },
    ]);
  });
});
