import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addJob,
  attemptsOf,
  claimJob,
  eventTypes,
  expireLease,
  makeDue,
  snapshot,
  tryClaim,
} from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();

const error = { code: 'timeout', message: 'No answer.' };
const cancelByMaria = (jobId: string) =>
  callValue(db.sql, 'cancel', { job_id: jobId, actor: 'maria', reason: 'ordered twice' });

describe('leasehold.cancel and leasehold.end_cancelled', () => {
  test('unless_started spares the children of a job that has begun or ended', async () => {
    const scene = withQueue(db);
    const parent = await scene.start();
    await scene.spawn(parent, [{}]);
    const args = { job_id: parent.job_id, actor: 'maria', unless_started: true };
    expect(await callValue(db.sql, 'cancel', args)).toBe('already_started');
    await callRow(db.sql, 'complete', parent);
    expect(await callValue(db.sql, 'cancel', args)).toBe('already_ended');
    expect(await scene.claim()).toMatchObject({ type: 'child' });
  });

  test('a pending job ends at once, and stores who cancelled it and why', async () => {
    const jobId = await addJob(db.sql, { queue: 'pending', delay_ms: 60_000 });
    expect(await cancelByMaria(jobId)).toBe('cancelled');
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'cancelled',
      reason: 'ordered twice',
      finished_by: 'maria',
    });
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'cancelled']);
    const after = await snapshot(db.pool, jobId);
    expect(await cancelByMaria(jobId)).toBe('already_ended');
    expect(await snapshot(db.pool, jobId)).toBe(after);
    expect(await cancelByMaria(uuidv7())).toBe('not_found');
  });

  test('the worker of a running job learns it from its next heartbeat, and a repeated request changes nothing', async () => {
    const jobId = await addJob(db.sql, { queue: 'running' });
    const job = await claimJob(db.sql, 'running');
    expect(await cancelByMaria(jobId)).toBe('cancel_requested');
    expect(await cancelByMaria(jobId)).toBe('cancel_requested');
    expect(await callRow(db.sql, 'heartbeat', { ...job, step: 1 })).toMatchObject({
      outcome: 'held',
      cancel_requested: true,
    });
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'running',
      cancel_requested: { by: 'maria', reason: 'ordered twice' },
    });
    expect(await eventTypes(db.pool, jobId)).toEqual([
      'created',
      'claimed',
      'cancel_requested',
      'heartbeat',
    ]);
  });

  test('a cancel after the last heartbeat is noticed when the job completes', async () => {
    const jobId = await addJob(db.sql, { queue: 'g1' });
    const job = await claimJob(db.sql, 'g1');
    await cancelByMaria(jobId);
    const first = await callRow(db.sql, 'complete', { ...job, result: { sent: true } });
    expect(first.outcome).toBe('cancelled');
    expect(await callRow(db.sql, 'complete', { ...job, result: { sent: true } })).toEqual(first);
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'cancelled',
      result: { sent: true },
      attempts: [{ outcome: 'succeeded', next_state: 'cancelled' }],
    });
    expect(await eventTypes(db.pool, jobId)).toEqual([
      'created',
      'claimed',
      'cancel_requested',
      'completed',
      'cancelled',
    ]);
  });

  test('completing waits for an open cancel, and then the job ends as cancelled', async () => {
    const jobId = await addJob(db.sql, { queue: 'g1 open' });
    const job = await claimJob(db.sql, 'g1 open');
    const person = await db.pool.connect();
    try {
      await person.query('begin');
      await person.query(`select leasehold.cancel($1, 'maria')`, [jobId]);
      const report = callRow(db.sql, 'complete', job);
      await person.query('commit');
      expect((await report).outcome).toBe('cancelled');
    } finally {
      person.release();
    }
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.state,
    ).toBe('cancelled');
  });

  test('cancelling waits for an open completion, and then the job has ended already', async () => {
    const jobId = await addJob(db.sql, { queue: 'g1 late' });
    const job = await claimJob(db.sql, 'g1 late');
    const worker = await db.pool.connect();
    try {
      await worker.query('begin');
      await worker.query('select leasehold.complete($1, $2, $3)', [
        jobId,
        job.owner,
        job.fencing_token,
      ]);
      const request = cancelByMaria(jobId);
      await worker.query('commit');
      expect(await request).toBe('already_ended');
    } finally {
      worker.release();
    }
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.state,
    ).toBe('succeeded');
  });
});

describe('leasehold.snooze, leasehold.release, leasehold.release_lease and leasehold.requeue', () => {
  test('a snoozed job waits, and spends no attempt', async () => {
    const jobId = await addJob(db.sql, { queue: 'snooze', max_attempts: 1 });
    for (let i = 0; i < 3; i += 1) {
      const job = await claimJob(db.sql, 'snooze');
      expect(job.attempt).toBe(1);
      const first = await callRow(db.sql, 'snooze', {
        ...job,
        delay_ms: 3_600_000,
        reason: 'closed',
      });
      expect(first.outcome).toBe('scheduled');
      expect(await callRow(db.sql, 'snooze', { ...job, delay_ms: 3_600_000 })).toEqual(first);
      expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
        state: 'scheduled',
        waiting_for: 'snooze',
        attempt: 0,
      });
      await makeDue(db.pool, jobId);
    }
    expect(await claimJob(db.sql, 'snooze')).toMatchObject({ fencing_token: '4', attempt: 1 });
    expect((await attemptsOf(db.pool, jobId)).map((attempt) => attempt['outcome'])).toEqual(
      Array(3).fill('snoozed'),
    );
  });

  test('another worker can take a released job at once', async () => {
    const jobId = await addJob(db.sql, { queue: 'release' });
    const job = await claimJob(db.sql, 'release', 'agent-a');
    expect((await callRow(db.sql, 'release', { ...job, reason: 'not my field' })).outcome).toBe(
      'queued',
    );
    expect(await claimJob(db.sql, 'release', 'agent-b')).toMatchObject({
      job_id: jobId,
      attempt: 1,
      fencing_token: '2',
    });
    expect(await callRow(db.sql, 'release', job)).toMatchObject({ outcome: 'queued' });
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed', 'released', 'claimed']);
  });

  test('S1.3 snooze and release of a lost lease change nothing', async () => {
    const jobId = await addJob(db.sql, { queue: 'lost' });
    const job = await claimJob(db.sql, 'lost');
    await expireLease(db.pool, jobId);
    const before = await snapshot(db.pool, jobId);
    expect(await callRow(db.sql, 'snooze', { ...job, delay_ms: 1 })).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await callRow(db.sql, 'release', job)).toMatchObject({ outcome: 'lease_lost' });
    expect(await snapshot(db.pool, jobId)).toBe(before);
    for (const delayMs of [0, 316_224_000_001]) {
      await expect(callRow(db.sql, 'snooze', { ...job, delay_ms: delayMs })).rejects.toThrow(
        /delay_ms: must be/,
      );
    }
  });

  test('a job that fails without backoff does not block the ten jobs behind it', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'r8',
      settings: { backoff_initial_ms: 0 },
      actor: 'test',
    });
    await addJob(db.sql, { queue: 'r8', max_attempts: 100, payload: 'fails' });
    for (let i = 0; i < 10; i += 1) await addJob(db.sql, { queue: 'r8', payload: i });
    const order = [];
    for (let i = 0; i < 11; i += 1) {
      const job = await claimJob(db.sql, 'r8');
      order.push(job.payload);
      if (job.payload === 'fails')
        await callRow(db.sql, 'fail', { ...job, error, class: 'transient' });
      else await callRow(db.sql, 'complete', job);
    }
    expect(order).toEqual(['fails', 0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
  });

  test('a job that is due in two hours is not taken early, and its lease starts when it is taken', async () => {
    const jobId = await addJob(db.sql, { queue: 'r7', delay_ms: 7_200_000 });
    expect(await tryClaim(db.sql, { queue: 'r7', owner: 'w', claim_id: uuidv7() })).toBeUndefined();
    await makeDue(db.pool, jobId);
    expect(await claimJob(db.sql, 'r7')).toMatchObject({
      job_id: jobId,
      lease_remaining_ms: '30000',
    });
  });
});

describe('leasehold.edit_job', () => {
  test('changes due time and priority of a pending job', async () => {
    const jobId = await addJob(db.sql, { queue: 'edit', delay_ms: 60_000, priority: 'low' });
    expect(
      await callValue(db.sql, 'edit_job', {
        job_id: jobId,
        priority: 'urgent',
        run_at: '2020-01-01T00:00:00Z',
        actor: 'maria',
      }),
    ).toBe('edited');
    const job = await claimJob(db.sql, 'edit');
    expect(job).toMatchObject({ job_id: jobId, priority: 'urgent' });
    expect(
      await callValue(db.sql, 'edit_job', {
        job_id: jobId,
        run_at: null,
        priority: 'low',
        actor: 'maria',
      }),
    ).toBe('not_pending');
    await callRow(db.sql, 'complete', job);
    expect(
      await callValue(db.sql, 'edit_job', {
        job_id: jobId,
        run_at: null,
        priority: 'low',
        actor: 'maria',
      }),
    ).toBe('not_pending');
    expect(
      await callValue(db.sql, 'edit_job', {
        job_id: uuidv7(),
        run_at: null,
        priority: 'low',
        actor: 'maria',
      }),
    ).toBe('not_found');
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'edited', 'claimed', 'completed']);
  });

  test('a job that waits for its ordering key keeps waiting', async () => {
    await addJob(db.sql, { queue: 'edit key', ordering_key: 'A' });
    const second = await addJob(db.sql, { queue: 'edit key', ordering_key: 'A' });
    expect(
      await callValue(db.sql, 'edit_job', {
        job_id: second,
        run_at: null,
        priority: 'urgent',
        actor: 'maria',
      }),
    ).toBe('edited');
    expect(await callValue(db.sql, 'get_job', { job_id: second })).toMatchObject({
      waiting_for: 'ordering_key',
      priority: 'urgent',
    });
    expect((await claimJob(db.sql, 'edit key')).job_id).not.toBe(second);
  });

  test('invalid values are refused by name', async () => {
    const jobId = await addJob(db.sql, { queue: 'edit bad' });
    await expect(
      callValue(db.sql, 'edit_job', {
        job_id: jobId,
        priority: null,
        run_at: '2999-01-01T00:00:00Z',
        actor: 'm',
      }),
    ).rejects.toThrow(/run_at/);
    await expect(
      db.pool.query(`select leasehold.edit_job($1, null, 'soon', 'm')`, [jobId]),
    ).rejects.toThrow(/priority/);
  });

  test('the actor has 1 to 200 characters', async () => {
    const jobId = await addJob(db.sql);
    const editAs = (actor: string | null) =>
      db.pool.query(`select leasehold.edit_job($1, null, 'high', $2)`, [jobId, actor]);
    for (const actor of [null, '', 'm'.repeat(201)])
      await expect(editAs(actor)).rejects.toThrow('actor: must be 1 to 200 characters');
    await editAs('m'.repeat(200));
  });
});
