import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { MAX_PAYLOAD_BYTES, MAX_RESULT_BYTES } from '../../../../shared/lib/limits.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addJob,
  claimJob,
  expireLease,
  makeDue,
  tryClaim,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const error = { code: 'timeout', message: 'No answer.' };

/** Nothing grows more as jsonb: two characters of text take twelve bytes. */
function zeros(bytes: number): number[] {
  return Array.from({ length: bytes / 2 - 1 }, () => 0);
}

describe('leasehold.complete', () => {
  test('can be repeated only by the same worker', async () => {
    await addJob(db.sql, { queue: 'own' });
    const job = await claimJob(db.sql, 'own');
    await callRow(db.sql, 'complete', job);
    expect((await callRow(db.sql, 'complete', job)).outcome).toBe('succeeded');
    expect(await callRow(db.sql, 'complete', { ...job, owner: 'stranger' })).toMatchObject({
      outcome: 'lease_lost',
    });
  });

  test('stores a result at the size limit, whatever it contains', { tags: 'slow' }, async () => {
    const jobId = await addJob(db.sql, { queue: 'full', payload: zeros(MAX_PAYLOAD_BYTES) });
    const job = await claimJob(db.sql, 'full');
    await callRow(db.sql, 'complete', { ...job, result: zeros(MAX_RESULT_BYTES) });
    const kept = await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId });
    expect(kept?.result_problem).toBeNull();
    expect(kept?.result).toEqual(zeros(MAX_RESULT_BYTES));
  });

  test('shortens the reason for a missing result to 200 characters', async () => {
    const jobId = await addJob(db.sql, { queue: 'reason' });
    const job = await claimJob(db.sql, 'reason');
    await callRow(db.sql, 'complete', { ...job, result_problem: 'x'.repeat(201) });
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))
        ?.result_problem,
    ).toBe('x'.repeat(200));
  });
});

describe('leasehold.fail', () => {
  test('returns more_due for a retried and for a dead job', async () => {
    for (const failureClass of ['transient', 'permanent'] as const) {
      const queue = `more due, ${failureClass}`;
      await callValue(db.sql, 'configure_queue', {
        queue,
        settings: { backoff_initial_ms: 60_000 },
        actor: 'test',
      });
      await addJob(db.sql, { queue });
      const job = await claimJob(db.sql, queue);
      await addJob(db.sql, { queue });
      expect(await callRow(db.sql, 'fail', { ...job, error, class: failureClass })).toMatchObject({
        more_due: true,
      });
      // So does the repeat after a lost answer.
      expect(await callRow(db.sql, 'fail', { ...job, error, class: failureClass })).toMatchObject({
        more_due: true,
      });
    }
  });

  test('returns the job with its priority', async () => {
    const urgent = await addJob(db.sql, { queue: 'lanes', priority: 'urgent' });
    await callRow(db.sql, 'fail', {
      ...(await claimJob(db.sql, 'lanes')),
      error,
      class: 'transient',
    });
    await addJob(db.sql, { queue: 'lanes', priority: 'normal' });
    await makeDue(db.pool, urgent);
    expect((await claimJob(db.sql, 'lanes')).job_id).toBe(urgent);
  });

  test('resets the count of expired leases, so that the next expiry causes no backoff', async () => {
    const queue = 'spoke up';
    await callValue(db.sql, 'configure_queue', {
      queue,
      settings: { backoff_initial_ms: 3_600_000, backoff_max_ms: 3_600_000 },
      actor: 'test',
    });
    const jobId = await addJob(db.sql, { queue, max_attempts: 9 });
    await claimJob(db.sql, queue);
    await expireLease(db.pool, jobId);
    const second = await claimJob(db.sql, queue);
    await callRow(db.sql, 'fail', { ...second, error, class: 'transient' });
    await makeDue(db.pool, jobId);
    await claimJob(db.sql, queue);
    await expireLease(db.pool, jobId);
    expect(await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() })).toMatchObject({
      job_id: jobId,
      attempt: 4,
    });
  });

  test('shortens an error code to 100 characters', async () => {
    const jobId = await addJob(db.sql, { queue: 'long code' });
    const job = await claimJob(db.sql, 'long code');
    const code = 'c'.repeat(101);
    await callRow(db.sql, 'fail', { ...job, error: { code, message: 'm' }, class: 'transient' });
    const { rows } = await db.pool.query(
      'select char_length(error_code) as chars from leasehold.attempts where job_id = $1',
      [jobId],
    );
    expect(rows).toEqual([{ chars: 100 }]);
  });
});
