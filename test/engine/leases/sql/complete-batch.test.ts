import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addBatch,
  addJob,
  claimJob,
  claimJobs,
  eventTypes,
  expireLease,
  newJob,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const owner = 'worker-a';

async function addAndClaim(queue: string, options: Partial<NewJob> = {}) {
  await addJob(db.sql, { queue, ...options });
  return await claimJob(db.sql, queue);
}

describe('leasehold.complete_batch', () => {
  test(
    'fifty jobs keep their order, and each gets its own result and history',
    { tags: 'slow' },
    async () => {
      const queue = 'fifty';
      // The order of the ids is not the order of the batch.
      const jobs = Array.from({ length: 50 }, () => newJob({ queue })).toReversed();
      await addBatch(db.sql, jobs);
      const claim = { queue, owner, claim_id: uuidv7(), limit: 50, seconds_per_job: 0.1 };
      const taken = await claimJobs(db.sql, claim);
      expect(taken.map(({ job_id: jobId }) => jobId)).toEqual(jobs.map(({ id }) => id));
      const reports = taken.map((job, result) => ({ ...job, result }));
      expect(await callSql(db.sql, 'complete_batch', { owner, reports })).toEqual(
        reports.map(({ job_id }) => ({
          job_id,
          outcome: 'succeeded',
          keyed_queue: null,
          wakes_parent: null,
          unread_signals: null,
        })),
      );
      for (const { job_id: jobId, result } of reports) {
        expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
          state: 'succeeded',
          result,
        });
        expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed', 'completed']);
      }
    },
  );

  test('each job has its own outcome, and a repeat returns the same', async () => {
    const expired = await addAndClaim('expired');
    await expireLease(db.pool, expired.job_id);
    const plain = await addAndClaim('plain');
    const stale = { ...(await addAndClaim('stale')), fencing_token: '0' };
    await addJob(db.sql, { queue: 'foreign' });
    const foreign = await claimJob(db.sql, 'foreign', 'worker-b');
    const cancelled = await addAndClaim('cancelled');
    await db.pool.query(`select leasehold.cancel($1, 'maria')`, [cancelled.job_id]);
    const keyed = await addAndClaim('keyed', { ordering_key: 'k' });
    const next = await addJob(db.sql, { queue: 'keyed', ordering_key: 'k' });
    // See leasehold.json_problem.
    const large = { ...(await addAndClaim('large')), result: 'x'.repeat(2 ** 22) };
    const reports = [plain, expired, stale, foreign, cancelled, keyed, large, plain];
    for (let call = 0; call < 2; call += 1) {
      expect(await callSql(db.sql, 'complete_batch', { owner, reports })).toMatchObject([
        { outcome: 'succeeded', keyed_queue: null },
        { outcome: 'lease_lost' },
        { outcome: 'lease_lost' },
        { outcome: 'lease_lost' },
        { outcome: 'cancelled', keyed_queue: 'cancelled' },
        { outcome: 'succeeded', keyed_queue: 'keyed' },
        { outcome: 'succeeded', keyed_queue: null },
        { outcome: 'succeeded', keyed_queue: null },
      ]);
    }
    expect(await eventTypes(db.pool, plain.job_id)).toEqual(['created', 'claimed', 'completed']);
    expect(await callValue(db.sql, 'get_job', { job_id: large.job_id })).toMatchObject({
      result: null,
      result_problem: 'result_too_large',
    });
    expect((await claimJob(db.sql, 'keyed')).job_id).toBe(next);
  });

  test('does not wait for a producer that has added the dedup keys of its jobs', async () => {
    const queue = 'crossed';
    const reports = [
      await addAndClaim(queue, { dedup_key: 'a' }),
      await addAndClaim(queue, { dedup_key: 'b' }),
    ];
    const producer = await db.pool.connect();
    try {
      await producer.query('begin');
      await producer.query(`select leasehold.enqueue_batch($1, 'producer')`, [
        JSON.stringify(
          ['b', 'a'].map((key) => ({ id: uuidv7(), queue, type: 'email.send', dedup_key: key })),
        ),
      ]);
      expect(await callSql(db.sql, 'complete_batch', { owner, reports })).toMatchObject([
        { outcome: 'succeeded' },
        { outcome: 'succeeded' },
      ]);
    } finally {
      producer.release(true);
    }
  });

  test.each([
    ['no report', []],
    ['101 reports', Array.from({ length: 101 }, () => ({ job_id: uuidv7(), fencing_token: 1 }))],
    ['a report without a token', [{ job_id: uuidv7() }]],
  ])('refuses %s', async (_, reports) => {
    await expect(
      db.pool.query('select * from leasehold.complete_batch($1, $2)', [
        owner,
        JSON.stringify(reports),
      ]),
    ).rejects.toMatchObject({ code: 'LH001' });
  });
});

test('leasehold.lock_by_lane and leasehold.choose_lane: a batch has the order of single claims', async () => {
  const queue = 'turns';
  // Each priority class is worth five minutes of waiting.
  const turns = [
    ['low', 30],
    ['urgent', 14],
    ['urgent', 13],
    ['normal', 22],
    ['low', 26],
    ['high', 15],
    ['normal', 1],
  ] as const;
  for (let minutesLeft = 30; minutesLeft > 0; minutesLeft -= 1) {
    const [priority] = turns.find(([, minutes]) => minutes === minutesLeft) ?? [];
    if (priority !== undefined) await addJob(db.sql, { queue, priority, payload: minutesLeft });
    await advanceClock(db.pool, '1 min');
  }
  const taken = await claimJobs(db.sql, { queue, owner, claim_id: uuidv7(), limit: 10 });
  expect(taken.map(({ priority, payload }) => [priority, payload])).toEqual(turns);
});

test('a report without a result is refused if a failover has lost its last step', async () => {
  const lost = { ...(await addAndClaim('failover')), seen: { position: 1, name: 'charge' } };
  const reports = [lost, await addAndClaim('failover')];
  expect(await callSql(db.sql, 'complete_batch', { owner, reports })).toMatchObject([
    { outcome: 'lease_lost' },
    { outcome: 'succeeded' },
  ]);
});
