import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, expireLease, snapshot } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const error = { code: 'timeout', message: 'No answer.' };

describe('fencing', () => {
  test('S1.3 every report needs the right job, owner and fencing token, and a valid lease', async () => {
    const jobId = await addJob(db.sql, { queue: 'fenced' });
    const job = await claimJob(db.sql, 'fenced');
    const before = await snapshot(db.pool, jobId);
    const wrong = [
      { ...job, fencing_token: '2' },
      { ...job, owner: 'someone-else' },
      { ...job, job_id: '01890a5d-ac96-774b-bcce-b302099a8057' },
    ];
    for (const lease of wrong) {
      expect(await callRow(db.sql, 'heartbeat', { ...lease, step: 1 })).toMatchObject({
        outcome: 'lease_lost',
      });
      expect(await callRow(db.sql, 'complete', lease)).toMatchObject({ outcome: 'lease_lost' });
      expect(await callRow(db.sql, 'fail', { ...lease, error, class: 'transient' })).toMatchObject({
        outcome: 'lease_lost',
      });
    }
    expect(await snapshot(db.pool, jobId)).toBe(before);

    await expireLease(db.pool, jobId);
    const expired = await snapshot(db.pool, jobId);
    expect(await callRow(db.sql, 'heartbeat', { ...job, step: 1 })).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await callRow(db.sql, 'complete', job)).toMatchObject({ outcome: 'lease_lost' });
    expect(await callRow(db.sql, 'fail', { ...job, error, class: 'transient' })).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await snapshot(db.pool, jobId)).toBe(expired);
  });

  test('S1.4 S2.3 a paused worker changes nothing when it wakes up after another worker took its job; crash test (c)', async () => {
    const jobId = await addJob(db.sql, { queue: 'paused' });
    const a = await claimJob(db.sql, 'paused', 'worker-a');
    await expireLease(db.pool, jobId);
    const b = await claimJob(db.sql, 'paused', 'worker-b');
    const before = await snapshot(db.pool, jobId);
    expect(await callRow(db.sql, 'complete', { ...a, result: 'stale' })).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await callRow(db.sql, 'heartbeat', { ...a, step: 1, progress: 'stale' })).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await callRow(db.sql, 'fail', { ...a, error, class: 'permanent' })).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await snapshot(db.pool, jobId)).toBe(before);
    expect((await callRow(db.sql, 'complete', { ...b, result: 'fresh' })).outcome).toBe(
      'succeeded',
    );
    expect(await callRow(db.sql, 'complete', { ...a, result: 'stale' })).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      result: 'fresh',
      finished_by: 'worker-b',
    });
  });

  test('S1.4 two workers with the same name still differ by their fencing token', async () => {
    const jobId = await addJob(db.sql, { queue: 'same-name' });
    const a = await claimJob(db.sql, 'same-name', 'worker');
    await expireLease(db.pool, jobId);
    const b = await claimJob(db.sql, 'same-name', 'worker');
    expect(await callRow(db.sql, 'complete', a)).toMatchObject({ outcome: 'lease_lost' });
    expect((await callRow(db.sql, 'complete', b)).outcome).toBe('succeeded');
  });
});
