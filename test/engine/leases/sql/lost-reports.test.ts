import { describe, expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { advanceAllClocks, advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, expireLease } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const error = { code: 'e', message: 'Nothing came.' };
const calls: Readonly<Record<string, (lease: Lease) => Promise<{ outcome: string }>>> = {
  heartbeat: (lease) => callRow(db.sql, 'heartbeat', { ...lease, step: 1 }),
  complete: (lease) => callRow(db.sql, 'complete', lease),
  fail: (lease) => callRow(db.sql, 'fail', { ...lease, error, class: 'transient' }),
  snooze: (lease) => callRow(db.sql, 'snooze', { ...lease, delay_ms: 1000 }),
  release: (lease) => callRow(db.sql, 'release', lease),
  escalate: (lease) => callRow(db.sql, 'escalate', { ...lease, question: 'May I?' }),
};

async function expectAllLost(lease: Lease): Promise<void> {
  for (const call of Object.values(calls)) {
    expect((await call(lease)).outcome).toBe('lease_lost');
  }
}

async function kindsOf(jobId: string): Promise<string[]> {
  const { rows } = await db.pool.query<{ kind: string }>(
    `select details ->> 'kind' as kind from leasehold.queue_events where details ->> 'job_id' = $1 order by kind`,
    [jobId],
  );
  return rows.map(({ kind }) => kind);
}

describe('leasehold.note_lost_report', () => {
  test('S1.19 stores each late report once per lease and kind', async () => {
    const jobId = await addJob(db.sql);
    const { owner, fencing_token: fencingToken } = await claimJob(db.sql);
    const lease = { job_id: jobId, owner, fencing_token: fencingToken };
    await expireLease(db.pool, jobId);
    await expectAllLost(lease);
    expect(await kindsOf(jobId)).toEqual(Object.keys(calls).toSorted());
    // After another attempt has begun, a report of the first lease still adds no second row.
    await claimJob(db.sql, 'emails', 'worker-b');
    await expectAllLost(lease);
    expect(await kindsOf(jobId)).toHaveLength(6);
    const { rows } = await db.pool.query<{ token: string; queue: string }>(
      `select details ->> 'fencing_token' as token, queue from leasehold.queue_events where details ->> 'job_id' = $1`,
      [jobId],
    );
    expect(new Set(rows.map(({ token, queue }) => `${token} ${queue}`))).toEqual(
      new Set(['1 emails']),
    );
    expect(
      (await db.pool.query(`select from leasehold.list_changes('{}', 50, null)`)).rows,
    ).toEqual([]);
  });

  test('stores a report that first comes after another worker has taken the job', async () => {
    const jobId = await addJob(db.sql);
    const lease = await claimJob(db.sql);
    await expireLease(db.pool, jobId);
    await claimJob(db.sql, 'emails', 'worker-b');
    await callRow(db.sql, 'complete', lease);
    await callRow(db.sql, 'release', { ...lease, owner: 'stranger' });
    await callRow(db.sql, 'release', { ...lease, fencing_token: '2' });
    expect(await kindsOf(jobId)).toEqual(['complete']);
  });

  test('stores nothing for an unknown lease, for the lease of another worker, or for one that its worker has ended', async () => {
    const jobId = await addJob(db.sql, { queue: 'others' });
    const { owner, fencing_token: fencingToken } = await claimJob(db.sql, 'others');
    await expectAllLost({ job_id: jobId, owner: 'stranger', fencing_token: fencingToken });
    await expectAllLost({ job_id: jobId, owner, fencing_token: '99' });
    const lease = { job_id: jobId, owner, fencing_token: fencingToken };
    expect((await callRow(db.sql, 'complete', lease)).outcome).toBe('succeeded');
    expect((await callRow(db.sql, 'heartbeat', { ...lease, step: 1 })).outcome).toBe('lease_lost');
    expect((await callRow(db.sql, 'fail', { ...lease, error, class: 'unknown' })).outcome).toBe(
      'lease_lost',
    );
    expect(await kindsOf(jobId)).toEqual([]);
  });

  test('retention deletes them with the retention of their queue', async () => {
    const jobId = await addJob(db.sql, { queue: 'old' });
    const { owner, fencing_token: fencingToken } = await claimJob(db.sql, 'old');
    await expireLease(db.pool, jobId);
    const lease = { job_id: jobId, owner, fencing_token: fencingToken };
    await callRow(db.sql, 'complete', lease);
    await advanceAllClocks(db.pool, '8 days');
    await callRow(db.sql, 'heartbeat', { ...lease, step: 1 });
    await callRow(db.sql, 'retain', { limit: 100, key_hours: 24 });
    expect(await kindsOf(jobId)).toEqual(['heartbeat']);
  });
});

describe('the event of a claim', () => {
  test('S1.19 says how long the job had been due', async () => {
    const jobId = await addJob(db.sql, { queue: 'waited' });
    await advanceClock(db.pool, '90 s');
    await claimJob(db.sql, 'waited');
    const { rows } = await db.pool.query<{ waited: string }>(
      `select leasehold.event_details(e) ->> 'waited_ms' as waited from leasehold.job_events e where job_id = $1 and type = 'claimed'`,
      [jobId],
    );
    expect(rows[0]?.waited).toMatch(/^90\d{3}$/);
  });
});
