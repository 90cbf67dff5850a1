import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { PRIORITIES } from '../../../../shared/jobs/options.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { advanceClock, setRandom } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, expireLease, tryClaim } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

describe('leasehold.claim: which job it takes', () => {
  test('a claim id belongs to one owner, and returns no job of another queue', async () => {
    const first = await addJob(db.sql, { queue: 'mine' });
    const second = await addJob(db.sql, { queue: 'mine' });
    const elsewhere = await addJob(db.sql, { queue: 'theirs' });
    const claimId = uuidv7();
    const ask = { queue: 'mine', owner: 'w', claim_id: claimId };
    expect(await tryClaim(db.sql, ask)).toMatchObject({ job_id: first });
    expect(await tryClaim(db.sql, { ...ask, queue: 'theirs' })).toBeUndefined();
    expect(await tryClaim(db.sql, { ...ask, owner: 'v' })).toMatchObject({ job_id: second });
    expect(await tryClaim(db.sql, { ...ask, queue: 'theirs', owner: 'u' })).toMatchObject({
      job_id: elsewhere,
    });
  });

  test.each([
    ['the expired job', 0, 2],
    ['a new job', 0.5, 1],
  ])(
    'a claim id that is used again after its lease gets one new lease, however often it is repeated: on %s',
    async (queue, random, attempt) => {
      await setRandom(db.pool, random);
      const crashed = await addJob(db.sql, { queue });
      for (let at = 0; at < 2; at += 1) await addJob(db.sql, { queue });
      const ask = { queue, owner: 'w', claim_id: uuidv7() };
      await tryClaim(db.sql, ask);
      await expireLease(db.pool, crashed);
      const next = await tryClaim(db.sql, ask);
      expect(next).toMatchObject({ attempt });
      expect(await tryClaim(db.sql, ask)).toMatchObject({ job_id: next?.job_id, attempt });
    },
  );

  test.each([
    ['urgent', 'high'],
    ['high', 'normal'],
    ['normal', 'low'],
  ] as const)(
    '%s jobs go before %s jobs that are less than five minutes older',
    async (upper, lower) => {
      for (const [minutes, wins] of [
        [4, upper],
        [6, lower],
      ] as const) {
        const queue = `${upper} or ${lower}, ${minutes}`;
        await addJob(db.sql, { queue, priority: lower });
        await advanceClock(db.pool, minutes * 60_000);
        await addJob(db.sql, { queue, priority: upper });
        expect((await claimJob(db.sql, queue)).priority).toBe(wins);
      }
    },
  );

  test('one call marks at most eight expired jobs as dead, and the next call continues', async () => {
    const jobs = [];
    for (let at = 0; at < 10; at += 1) {
      jobs.push(await addJob(db.sql, { queue: 'graves', max_attempts: 1 }));
      await claimJob(db.sql, 'graves');
    }
    for (const jobId of jobs) await expireLease(db.pool, jobId);
    for (const dead of [8, 10]) {
      const ask = { queue: 'graves', owner: 'w', claim_id: uuidv7() };
      expect(await tryClaim(db.sql, ask)).toBeUndefined();
      const { rows } = await db.pool.query(
        `select count(*)::int as dead from leasehold.dead_jobs where queue = 'graves'`,
      );
      expect(rows).toEqual([{ dead }]);
    }
  });

  test('a new attempt starts without the step and the progress of the last one', async () => {
    const jobId = await addJob(db.sql, { queue: 'fresh' });
    const dying = await claimJob(db.sql, 'fresh');
    await callRow(db.sql, 'heartbeat', { ...dying, step: 5, progress: 'half' });
    await expireLease(db.pool, jobId);
    const next = await claimJob(db.sql, 'fresh');
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.lease
        ?.progress,
    ).toBeNull();
    const beat = await callRow(db.sql, 'heartbeat', { ...next, step: 1, lease_seconds: 600 });
    expect(beat.outcome === 'held' && Number(beat.lease_remaining_ms)).toBeGreaterThan(500_000);
  });
});

describe('leasehold.has_due', () => {
  test('is true while a job of the same priority is due', async () => {
    await addJob(db.sql, { queue: 'behind' });
    await addJob(db.sql, { queue: 'behind' });
    await claimJob(db.sql, 'behind');
    expect(await callValue(db.sql, 'has_due', { queue: 'behind' })).toBe(true);
    await claimJob(db.sql, 'behind');
    expect(await callValue(db.sql, 'has_due', { queue: 'behind' })).toBe(false);
  });

  test.each(PRIORITIES)('is true while a job of another priority is due: %s', async (priority) => {
    const queue = `beside ${priority}`;
    const taken = await addJob(db.sql, { queue, priority: priority === 'low' ? 'normal' : 'low' });
    await advanceClock(db.pool, '1 h');
    await addJob(db.sql, { queue, priority });
    const job = await claimJob(db.sql, queue);
    expect(job).toMatchObject({ job_id: taken });
    expect(await callRow(db.sql, 'complete', job)).toMatchObject({ outcome: 'succeeded' });
    expect(await callValue(db.sql, 'has_due', { queue })).toBe(true);
  });

  test('is true while a job with an expired lease is due', async () => {
    const queue = 'beside a crash';
    const crashed = await addJob(db.sql, { queue });
    await claimJob(db.sql, queue);
    await expireLease(db.pool, crashed);
    expect(await callValue(db.sql, 'has_due', { queue })).toBe(true);
  });
});
