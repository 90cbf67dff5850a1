import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { TestDatabase } from '../../support/database.ts';
import {
  addJob,
  attemptsOf,
  claimJob,
  expireLease,
  makeDue,
  tryClaim,
} from '../support/lease-core.ts';

let db: TestDatabase;
beforeAll(async () => {
  db = await createTestDatabase();
});
afterAll(() => db.drop());

const settleTen = (queue: string) =>
  callValue(db.sql, 'reap', { queue, limit: 10, actor: 'drain' });

/** Lets the lease expire in one second. */
async function expireSoon(jobId: string): Promise<void> {
  await db.pool.query(
    `update leasehold.job_state set run_at = clock_timestamp() + interval '1 second' where job_id = $1`,
    [jobId],
  );
}

async function leaseIsOver(jobId: string): Promise<boolean> {
  const { rows } = await db.pool.query<{ over: boolean }>(
    'select run_at <= clock_timestamp() as over from leasehold.job_state where job_id = $1',
    [jobId],
  );
  return rows[0]?.over === true;
}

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
      await expireSoon(jobId);
      const owner = await db.pool.connect();
      try {
        await owner.query('begin');
        await owner.query(report, [jobId, job.owner, job.fencing_token]);
        await expect.poll(() => leaseIsOver(jobId), { timeout: 10_000 }).toBe(true);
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
      settings: { backoff_base_ms: 0 },
      actor: 'test',
    });
    const low = await addJob(db.sql, { queue, priority: 'low' });
    for (let expiry = 0; expiry < 2; expiry += 1) {
      expect((await claimJob(db.sql, queue)).job_id).toBe(low);
      await expireLease(db.pool, low);
      expect(await settleTen(queue)).toBe(1);
      await makeDue(db.pool, low);
      const normal = await addJob(db.sql, { queue, priority: 'normal' });
      expect((await claimJob(db.sql, queue)).job_id).toBe(normal);
    }
  });

  test('a job whose lease expires again and again waits with backoff', async () => {
    const queue = 'killer';
    await callValue(db.sql, 'configure_queue', {
      queue,
      settings: { backoff_base_ms: 2_592_000_000, backoff_cap_ms: 2_592_000_000 },
      actor: 'test',
    });
    // Longer than any backoff. Otherwise the job would be dead instead of waiting.
    const jobId = await addJob(db.sql, {
      queue,
      max_attempts: 9,
      retry_budget_seconds: 31_622_400,
    });
    await claimJob(db.sql, queue);
    await expireLease(db.pool, jobId);
    await settleTen(queue);
    await claimJob(db.sql, queue); // the first expiry: due at once
    await expireLease(db.pool, jobId);
    await settleTen(queue);
    expect(await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() })).toBeUndefined();
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'pending',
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
    for (let at = 0; at < 101; at += 1) {
      await addJob(db.sql, { queue, max_attempts: 1 });
      await claimJob(db.sql, queue);
    }
    await db.pool.query(
      'update leasehold.job_state set run_at = clock_timestamp() where queue = $1 and lane = 0',
      [queue],
    );
    expect(await callValue(db.sql, 'reap', { queue, limit: 1000, actor: 'drain' })).toBe(100);
    expect(await callValue(db.sql, 'reap', { queue, limit: -1, actor: 'drain' })).toBe(0);
    expect(await callValue(db.sql, 'reap', { queue, limit: 1000, actor: 'drain' })).toBe(1);
  });
});
