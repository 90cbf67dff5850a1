import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { TestDatabase } from '../../support/database.ts';
import { addJob, claimJob } from '../support/lease-core.ts';
import { heartbeat } from '../support/leases/heartbeat.ts';

let db: TestDatabase;
beforeAll(async () => {
  db = await createTestDatabase();
});
afterAll(() => db.drop());

async function shorten(jobId: string): Promise<void> {
  await db.pool.query(
    `update leasehold.job_state set run_at = clock_timestamp() + interval '5 seconds' where job_id = $1`,
    [jobId],
  );
}

describe('leasehold.heartbeat', () => {
  test('S1.5 the same step renews the lease only once, even after a lower step', async () => {
    const jobId = await addJob(db.sql, { queue: 'steps' });
    const job = await claimJob(db.sql, 'steps');
    await heartbeat(db.sql, { ...job, step: 5 });
    await heartbeat(db.sql, { ...job, step: 1, progress: 'moved' });
    await shorten(jobId);
    const stale = await heartbeat(db.sql, { ...job, step: 5 });
    expect(stale.outcome === 'held' && stale.leaseRemainingMs).toBeLessThan(6_000);
  });

  test('renews by the lease time of the claim if none is given', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'long',
      settings: { lease_seconds: 300 },
      actor: 'test',
    });
    const jobId = await addJob(db.sql, { queue: 'long' });
    const { owner, fencingToken } = await claimJob(db.sql, 'long');
    await shorten(jobId);
    const beat = await heartbeat(db.sql, { jobId, owner, fencingToken, step: 1 });
    expect(beat.outcome === 'held' && beat.leaseRemainingMs).toBeGreaterThan(290_000);
  });

  test('keeps the last progress text when none is given', async () => {
    const jobId = await addJob(db.sql, { queue: 'marker' });
    const job = await claimJob(db.sql, 'marker');
    await heartbeat(db.sql, { ...job, step: 1, progress: 'half' });
    await heartbeat(db.sql, { ...job, step: 2 });
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.lease
        ?.progress,
    ).toBe('half');
  });
});
