import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { enqueue, enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addJob,
  claimJob,
  expireLease,
  makeDue,
  newJob,
  tryClaim,
} from '../../../support/sql/lease-core.ts';
import type { ClaimedJob, Lease } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';

const db = await useDatabase();

const replace = (queue: string, orderingKey: string): ReturnType<typeof enqueue> =>
  enqueue(db.sql, {
    job: newJob({ queue, ordering_key: orderingKey, dedup_key: 'd', on_duplicate: 'replace' }),
    actor: 'test',
  });

describe('a job that replaces another with its dedup key', () => {
  test('S1.14 takes its place in the order of the ordering key', async () => {
    const queue = 'place';
    const head = await addJob(db.sql, { queue, ordering_key: 'A' });
    const old = await addJob(db.sql, { queue, ordering_key: 'A', dedup_key: 'd' });
    const last = await addJob(db.sql, { queue, ordering_key: 'A' });
    const { job_id: jobId, outcome } = await replace(queue, 'A');
    expect(outcome).toBe('created');
    expect(await callValue(db.sql, 'get_job', { job_id: old })).toMatchObject({
      state: 'cancelled',
    });
    const order: string[] = [];
    for (let i = 0; i < 3; i += 1) {
      const job = await claimJob(db.sql, queue);
      order.push(job.job_id);
      await callRow(db.sql, 'complete', job);
    }
    expect(order).toEqual([head, jobId, last]);
  });
});

/** leasehold.hand_over_dedup_key starts it. */
describe('a job that replaces a running one', () => {
  const error = { code: 'timeout', message: 'No answer.' };
  const add = async (queue: string, onDuplicate: 'replace' | 'return' = 'replace') =>
    await enqueue(db.sql, {
      job: newJob({ queue, dedup_key: 'd', on_duplicate: onDuplicate }),
      actor: 'ada',
    });
  const take = async (queue: string) =>
    await tryClaim(db.sql, { queue, owner: 'other', claim_id: uuidv7() });

  test('starts when that one has ended, and not before', async () => {
    const queue = 'running';
    await add(queue);
    const old = await claimJob(db.sql, queue);
    const fresh = await add(queue);
    expect(fresh).toMatchObject({ outcome: 'created' });
    expect(await callValue(db.sql, 'get_job', { job_id: fresh.job_id })).toMatchObject({
      state: 'queued',
      waiting_for: 'dedup_key',
      run_at: fresh.run_at.toISOString(),
    });
    expect(await take(queue)).toBeUndefined();
    expect(await callRow(db.sql, 'heartbeat', { ...old, step: 1 })).toMatchObject({
      cancel_requested: false,
    });
    expect(await callRow(db.sql, 'complete', old)).toMatchObject({ outcome: 'succeeded' });
    expect(await claimJob(db.sql, queue)).toMatchObject({ job_id: fresh.job_id });
  });

  test('is the one that later jobs with the key find or replace', async () => {
    const queue = 'chain';
    await add(queue);
    const old = await claimJob(db.sql, queue);
    const second = await add(queue);
    expect(await add(queue, 'return')).toMatchObject({
      outcome: 'duplicate',
      job_id: second.job_id,
    });
    const batch = [1, 2].map(() => newJob({ queue, dedup_key: 'd', on_duplicate: 'replace' }));
    await enqueueBatch(db.sql, { jobs: batch, actor: 'ada' });
    expect(await callValue(db.sql, 'get_job', { job_id: second.job_id })).toMatchObject({
      state: 'cancelled',
    });
    expect(await take(queue)).toBeUndefined();
    await callRow(db.sql, 'complete', old);
    expect(await claimJob(db.sql, queue)).toMatchObject({ job_id: batch[1]?.id });
    expect(await take(queue)).toBeUndefined();
  });

  test.each<[string, (lease: ClaimedJob & Lease) => Promise<unknown>]>([
    ['fails', (lease) => callRow(db.sql, 'fail', { ...lease, error, class: 'transient' })],
    ['is snoozed', (lease) => callRow(db.sql, 'snooze', { ...lease, delay_ms: 60_000 })],
    ['asks a person', (lease) => callRow(db.sql, 'escalate', { ...lease, question: 'Why?' })],
    ['dies with its function', ({ job_id: jobId }) => expireLease(db.pool, jobId)],
    [
      'is cancelled',
      async (lease) => {
        await callValue(db.sql, 'cancel', { job_id: lease.job_id, actor: 'eve' });
        await callRow(db.sql, 'release', lease);
      },
    ],
  ])('also starts when that one %s, which is not tried again', async (how, end) => {
    await add(how);
    const old = await claimJob(db.sql, how);
    const fresh = await add(how);
    await end(old);
    expect(await claimJob(db.sql, how)).toMatchObject({ job_id: fresh.job_id });
    expect(await callValue(db.sql, 'get_job', { job_id: old.job_id })).toMatchObject({
      state: 'cancelled',
    });
  });

  test('keeps its own time', async () => {
    const queue = 'delayed';
    await add(queue);
    const old = await claimJob(db.sql, queue);
    const job = newJob({ queue, dedup_key: 'd', on_duplicate: 'replace', delay_ms: 60_000 });
    const { run_at: runAt } = await enqueue(db.sql, { job, actor: 'ada' });
    await callRow(db.sql, 'complete', old);
    expect(await callValue(db.sql, 'get_job', { job_id: job.id })).toMatchObject({
      waiting_for: 'time',
      run_at: runAt.toISOString(),
    });
  });

  test('starts also if it is replaced in the moment in which that one ends', async () => {
    const queue = 'race';
    await add(queue);
    const old = await claimJob(db.sql, queue);
    await add(queue);
    const session = await db.pool.connect();
    try {
      await session.query('begin');
      const replacing = `select job_id as id from leasehold.enqueue(leasehold.new_job_id(), $1, 'email.send', '1',
        p_dedup_key => 'd', p_on_duplicate => 'replace')`;
      const { rows } = await session.query<{ id: string }>(replacing, [queue]);
      await callRow(db.sql, 'complete', old);
      await session.query('commit');
      expect(await claimJob(db.sql, queue)).toMatchObject({ job_id: rows[0]?.id });
    } finally {
      session.release();
    }
  });

  test('ends that one at the commit, if its attempt has failed meanwhile', async () => {
    const queue = 'failed meanwhile';
    await add(queue);
    const old = await claimJob(db.sql, queue);
    const job = newJob({ queue, dedup_key: 'd', on_duplicate: 'replace' });
    const session = await db.pool.connect();
    try {
      await session.query('begin');
      await session.query(`select leasehold.enqueue_batch($1, 'ada')`, [JSON.stringify([job])]);
      await callRow(db.sql, 'fail', { ...old, error, class: 'transient' });
      await session.query('commit');
    } finally {
      session.release();
    }
    expect(await callValue(db.sql, 'get_job', { job_id: old.job_id })).toMatchObject({
      state: 'cancelled',
      reason: `replaced by ${job.id}`,
    });
    expect(await take(queue)).toMatchObject({ job_id: job.id });
  });

  /** leasehold.has_begun and leasehold.has_progress decide this. */
  test.each(['before', 'after'])(
    'waits for all sleeps and retries of one that finishes a step %s that',
    async (when) => {
      const queue = `mailing ${when}`;
      await add(queue);
      const old = await claimJob(db.sql, queue);
      if (when === 'after') await add(queue);
      await callStep(db.sql, old, 'save_step', 'first 500', 'done', '1', 0);
      expect(await callStep(db.sql, old, 'wait', 'nap', 'sleep', 60_000, {})).toMatchObject({
        outcome: 'suspended',
      });
      await add(queue);
      const last = await add(queue);
      expect(await take(queue)).toBeUndefined();

      await makeDue(db.pool, old.job_id);
      await callRow(db.sql, 'fail', { ...(await claimJob(db.sql, queue)), error });
      expect(await take(queue)).toBeUndefined();
      const signal = { queue, dedup_key: 'd', name: 'go' };
      expect(await callRow(db.sql, 'signal_by_key', signal)).toMatchObject({ job_id: old.job_id });

      await makeDue(db.pool, old.job_id);
      const again = await claimJob(db.sql, queue);
      expect(again.job_id).toBe(old.job_id);
      expect(await callRow(db.sql, 'complete', again)).toMatchObject({
        outcome: 'succeeded',
        keyed_queue: queue,
      });
      expect(await take(queue)).toMatchObject({ job_id: last.job_id });
    },
  );
});

test('the id of a replaced job does not lead to a job of another type', async () => {
  const key = { dedup_key: 'd', on_duplicate: 'replace' } as const;
  const old = await addJob(db.sql, key);
  const lease = await claimJob(db.sql);
  // Another type may take the key only because the job in between is late.
  await addJob(db.sql, { ...key, expires_in_seconds: 1 });
  await advanceClock(db.pool, '2 s');
  const other = await addJob(db.sql, { ...key, type: 'sms.send' });
  await callRow(db.sql, 'fail', { ...lease, error: { code: 'timeout', message: 'No answer.' } });
  expect(await callValue(db.sql, 'get_job', { job_id: old })).toMatchObject({
    reason: `replaced by ${other}`,
    replaced_by: null,
  });
  expect(await callValue(db.sql, 'cancel', { job_id: old, actor: 'maria' })).toBe('already_ended');
});
