import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addBatch,
  addJob,
  attemptsOf,
  claimJob,
  claimJobs,
  expireLease,
  makeDue,
  newJob,
  tryClaim,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const settleTen = (queue: string) => callValue(db.sql, 'reap', { queue, limit: 10, actor: 'tick' });

describe('leasehold.reap', () => {
  test.each([
    ['completes', 'select leasehold.complete($1, $2, $3)'],
    ['fails', `select leasehold.fail($1, $2, $3, '{}')`],
    ['sends a heartbeat', 'select leasehold.heartbeat($1, $2, $3, 1)'],
  ])(
    'the worker %s in time, but commits after the expiry: reap skips the job',
    async (what, report) => {
      const queue = `late commit: ${what}`;
      const jobId = await addJob(db.sql, { queue });
      const job = await claimJob(db.sql, queue);
      await advanceClock(db.pool, '29 s');
      const owner = await db.pool.connect();
      try {
        await owner.query('begin');
        await owner.query(report, [jobId, job.owner, job.fencing_token]);
        await expireLease(db.pool, jobId);
        expect(await settleTen(queue)).toBe(0);
        await owner.query('commit');
      } finally {
        owner.release();
      }
      expect(await settleTen(queue)).toBe(0);
      const outcomes = (await attemptsOf(db.pool, jobId)).map((attempt) => attempt['outcome']);
      expect(outcomes).not.toContain('lease_expired');
    },
  );

  test('returns a job with its priority, at the first expiry and at later ones', async () => {
    const queue = 'lanes';
    await callValue(db.sql, 'configure_queue', {
      queue,
      settings: { backoff_initial_ms: 0 },
      actor: 'test',
    });
    const low = await addJob(db.sql, { queue, priority: 'low' });
    for (let expiry = 0; expiry < 2; expiry += 1) {
      expect((await claimJob(db.sql, queue)).job_id).toBe(low);
      await expireLease(db.pool, low);
      expect(await settleTen(queue)).toBe(1);
      await makeDue(db.pool, low);
      const normal = await addJob(db.sql, { queue, priority: 'normal' });
      expect((await claimJob(db.sql, queue, 'w', 600)).job_id).toBe(normal);
    }
  });

  test('a job whose lease expires again and again waits with backoff', async () => {
    const queue = 'killer';
    const jobId = await addJob(db.sql, { queue });
    await claimJob(db.sql, queue);
    await expireLease(db.pool, jobId);
    await settleTen(queue);
    await claimJob(db.sql, queue); // the first expiry: due at once
    await expireLease(db.pool, jobId);
    await settleTen(queue);
    expect(await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() })).toBeUndefined();
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'retrying',
      waiting_for: 'time',
    });
    // The third expiry causes backoff too.
    await makeDue(db.pool, jobId);
    await claimJob(db.sql, queue);
    await expireLease(db.pool, jobId);
    await settleTen(queue);
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      waiting_for: 'time',
    });
  });

  test('one call ends at most 100 leases, whatever the given limit', async () => {
    const queue = 'crowd';
    await addBatch(
      db.sql,
      Array.from({ length: 101 }, () => newJob({ queue, max_attempts: 1 })),
    );
    for (const limit of [100, 1])
      await claimJobs(db.sql, { queue, owner: 'w', claim_id: uuidv7(), limit, lease_seconds: 100 });
    await advanceClock(db.pool, '101 s');
    expect(await callValue(db.sql, 'reap', { queue, limit: 1000, actor: 'tick' })).toBe(100);
    expect(await callValue(db.sql, 'reap', { queue, limit: -1, actor: 'tick' })).toBe(0);
    expect(await callValue(db.sql, 'reap', { queue, limit: 1000, actor: 'tick' })).toBe(1);
  });
});
