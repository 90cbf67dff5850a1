import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

describe('leasehold.heartbeat', () => {
  test('S1.5 the same step renews the lease only once, even after a lower step', async () => {
    await addJob(db.sql, { queue: 'steps' });
    const job = await claimJob(db.sql, 'steps');
    await callRow(db.sql, 'heartbeat', { ...job, step: 5 });
    await callRow(db.sql, 'heartbeat', { ...job, step: 1, progress: 'moved' });
    await advanceClock(db.pool, '25 s');
    const stale = await callRow(db.sql, 'heartbeat', { ...job, step: 5 });
    expect(stale.outcome === 'held' && Number(stale.lease_remaining_ms)).toBeLessThan(6_000);
  });

  test('renews by the lease time of the claim if none is given', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'long',
      settings: { lease_seconds: 300 },
      actor: 'test',
    });
    const jobId = await addJob(db.sql, { queue: 'long' });
    const { owner, fencing_token: fencingToken } = await claimJob(db.sql, 'long');
    await advanceClock(db.pool, '295 s');
    const beat = await callRow(db.sql, 'heartbeat', {
      job_id: jobId,
      owner,
      fencing_token: fencingToken,
      step: 1,
    });
    expect(beat.outcome === 'held' && Number(beat.lease_remaining_ms)).toBeGreaterThan(290_000);
  });

  test('keeps the last progress text when none is given', async () => {
    const jobId = await addJob(db.sql, { queue: 'marker' });
    const job = await claimJob(db.sql, 'marker');
    await callRow(db.sql, 'heartbeat', { ...job, step: 1, progress: 'half' });
    await callRow(db.sql, 'heartbeat', { ...job, step: 2 });
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.lease
        ?.progress,
    ).toBe('half');
  });
});
