import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job, JobPage } from '../../../../shared/jobs/schemas.ts';
import { describeAttempts } from '../../../../shared/jobs/states.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addEscalatedJob,
  createEscalatingQueue,
  eventsOf,
  failOnce,
  failUntilOut,
} from '../../../support/sql/escalated.ts';
import {
  addJob,
  claimJob,
  expireLease,
  makeDue,
  snapshot,
  tryClaim,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const reasonOf = async (jobId: string) =>
  (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.escalated?.reason;
const expectNothingDue = async (queue: string) => {
  const taken = await tryClaim(db.sql, { queue, owner: 'agent-2', claim_id: uuidv7() });
  expect(taken).toBeUndefined();
};

test.for([
  [{}, '1 of 3'],
  [{ escalate_after: 5 }, '1 of 5'],
  [{ max_attempts: 2 }, '1 of 2'],
  [{ queue: 'plain', escalate_after: 5 }, '1 of 15'],
] as const)('a job with %o counts its attempts as %s', async ([options, text]) => {
  await createEscalatingQueue(db, 'counted');
  const job = { queue: 'counted', ...options };
  const job_id = await addJob(db.sql, job);
  await claimJob(db.sql, job.queue);
  expect(describeAttempts(await callValue<'get_job', Job>(db.sql, 'get_job', { job_id }))).toBe(
    text,
  );
});

describe('leasehold.escalates_after: a job needs a person', () => {
  test('S2.4 after its third failure, and no worker gets it a fourth time', async () => {
    await createEscalatingQueue(db, 'third');
    const jobId = await addJob(db.sql, { queue: 'third' });
    expect(await failUntilOut(db, 'third', jobId)).toEqual([3, 'escalated']);
    await expectNothingDue('third');

    const job = await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId });
    expect(job).toMatchObject({
      state: 'escalated',
      attempt: 3,
      dead: null,
      escalated: {
        reason: 'failures_used_up',
        error: { code: 'no_answer', message: 'The shop did not answer.' },
      },
    });
    expect(job?.attempts.map(({ outcome, next_state }) => [outcome, next_state])).toEqual([
      ['failed', 'retrying'],
      ['failed', 'retrying'],
      ['failed', 'escalated'],
    ]);
    expect((await eventsOf(db, jobId)).slice(-2)).toMatchObject([
      { type: 'failed', actor: 'agent-1', token: '3' },
      { type: 'escalated', actor: 'agent-1', token: '3', details: { reason: 'failures_used_up' } },
    ]);
  });

  test('S2.4 after a crash too, found by a claim or by the tick', async () => {
    await createEscalatingQueue(db, 'crashes', { escalate_after: 2 });
    for (const finish of [
      async () => await expectNothingDue('crashes'),
      async () =>
        expect(
          await callValue(db.sql, 'reap', { queue: 'crashes', limit: 10, actor: 'tick' }),
        ).toBe(1),
    ]) {
      const jobId = await addJob(db.sql, { queue: 'crashes' });
      await claimJob(db.sql, 'crashes');
      await expireLease(db.pool, jobId);
      await claimJob(db.sql, 'crashes');
      await expireLease(db.pool, jobId);
      await finish();
      expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
        state: 'escalated',
        escalated: { reason: 'failures_used_up', error: { code: 'lease_expired' } },
      });
    }
  });

  test('S2.10 after the number of failures that the queue or the job sets, from 1 to 100', async () => {
    await createEscalatingQueue(db, 'by-queue', {
      escalate_after: 1,
      max_attempts: 100,
      backoff_initial_ms: 0,
    });
    const first = await addJob(db.sql, { queue: 'by-queue' });
    expect(await failUntilOut(db, 'by-queue', first)).toEqual([1, 'escalated']);
    const own = await addJob(db.sql, { queue: 'by-queue', escalate_after: 4 });
    expect(await failUntilOut(db, 'by-queue', own, 'unknown')).toEqual([4, 'escalated']);
    const late = await addJob(db.sql, { queue: 'by-queue', escalate_after: 100 });
    expect(await failUntilOut(db, 'by-queue', late)).toEqual([100, 'escalated']);

    for (const escalateAfter of [0, 101]) {
      await expect(
        addJob(db.sql, { queue: 'by-queue', escalate_after: escalateAfter }),
      ).rejects.toThrow(/escalate_after: must be between 1 and 100/);
      await expect(
        callValue(db.sql, 'configure_queue', {
          queue: 'by-queue',
          settings: { escalate_after: escalateAfter },
          actor: 'test',
        }),
      ).rejects.toThrow(/escalate_after: must be a whole number between 1 and 100/);
    }
  });

  test('S2.10 only if its queue is configured so', async () => {
    expect(
      await callValue(db.sql, 'configure_queue', { queue: 'plain', settings: {}, actor: 'test' }),
    ).toMatchObject({ on_exhausted: 'dead', escalate_after: 3 });
    const jobId = await addJob(db.sql, { queue: 'plain', escalate_after: 1 });
    expect(await failUntilOut(db, 'plain', jobId)).toEqual([15, 'dead']);
  });

  test('S2.4 whenever it would otherwise be dead', async () => {
    await createEscalatingQueue(db, 'budgets', { escalate_after: 10, max_attempts: 2 });
    const permanent = await addJob(db.sql, { queue: 'budgets' });
    expect(await failUntilOut(db, 'budgets', permanent, 'permanent')).toEqual([1, 'escalated']);
    expect(await reasonOf(permanent)).toBe('permanent_failure');

    const attempts = await addJob(db.sql, { queue: 'budgets' });
    expect(await failUntilOut(db, 'budgets', attempts)).toEqual([2, 'escalated']);
    expect(await reasonOf(attempts)).toBe('attempts_used_up');

    const late = await addJob(db.sql, { queue: 'budgets', retry_for_seconds: 1 });
    expect(await failUntilOut(db, 'budgets', late)).toEqual([1, 'escalated']);
    expect(await reasonOf(late)).toBe('retry_time_used_up');

    const crashed = await addJob(db.sql, { queue: 'budgets', max_attempts: 1 });
    await claimJob(db.sql, 'budgets');
    await expireLease(db.pool, crashed);
    await expectNothingDue('budgets');
    expect(await reasonOf(crashed)).toBe('lease_expired');
  });

  test('S2.4 even if the limit for unknown errors is lower', async () => {
    await createEscalatingQueue(db, 'unknown', { escalate_after: 4, max_errors: 1 });
    const jobId = await addJob(db.sql, { queue: 'unknown' });
    expect(await failUntilOut(db, 'unknown', jobId, 'unknown')).toEqual([4, 'escalated']);
  });
});

describe('a worker asks a person', () => {
  test('S2.4 in any queue: the attempt ends, and the question is stored with the job', async () => {
    const jobId = await addJob(db.sql, { queue: 'asking' });
    const job = await claimJob(db.sql, 'asking', 'agent-7');
    const asked = { ...job, question: 'Which of the two addresses counts?' };
    expect(await callRow(db.sql, 'escalate', asked)).toMatchObject({
      outcome: 'escalated',
      more_due: false,
    });
    const once = await snapshot(db.pool, jobId);
    expect(await callRow(db.sql, 'escalate', asked)).toMatchObject({
      outcome: 'escalated',
      more_due: false,
    });
    expect(await snapshot(db.pool, jobId)).toBe(once);

    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'escalated',
      escalated: {
        reason: 'asked_for_human',
        error: { code: 'asked_for_human', message: 'Which of the two addresses counts?' },
      },
      attempts: [{ outcome: 'escalated', next_state: 'escalated', owner: 'agent-7' }],
    });
    expect((await eventsOf(db, jobId)).at(-1)).toMatchObject({
      type: 'escalated',
      actor: 'agent-7',
      details: { reason: 'asked_for_human', question: 'Which of the two addresses counts?' },
    });
  });

  test('only the worker that has the job can do so', async () => {
    const jobId = await addJob(db.sql, { queue: 'asking' });
    const job = await claimJob(db.sql, 'asking');
    const before = await snapshot(db.pool, jobId);
    for (const other of [{ owner: 'agent-2' }, { fencing_token: '99' }]) {
      expect(
        await callRow(db.sql, 'escalate', { ...job, ...other, question: 'May I?' }),
      ).toMatchObject({
        outcome: 'lease_lost',
      });
    }
    expect(await snapshot(db.pool, jobId)).toBe(before);
    expect(await callRow(db.sql, 'escalate', { ...job, question: 'May I?' })).toMatchObject({
      outcome: 'escalated',
    });
  });
});

describe('a job that needs a person is not dead', () => {
  test('S2.4 listing, matching and cancelling dead jobs leaves it alone', async () => {
    await createEscalatingQueue(db, 'not-dead');
    const jobId = await addEscalatedJob(db, { queue: 'not-dead' });
    const before = await snapshot(db.pool, jobId);
    const page: JobPage = await callValue(db.sql, 'list_dead_jobs', {
      queue: 'not-dead',
      limit: 10,
      after: null,
    });
    expect(page.jobs).toEqual([]);
    const filter = { queue: 'not-dead', type: null, reason: null, from: null, until: null };
    expect(await callSql(db.sql, 'matching_dead_jobs', { ...filter, limit: 10 })).toEqual([]);
    const order = { job_ids: [jobId], reason: 'all of them', actor: 'maria' };
    expect(await callSql(db.sql, 'cancel_dead', order)).toMatchObject([{ outcome: 'not_dead' }]);
    expect(await snapshot(db.pool, jobId)).toBe(before);
    expect(await callValue(db.sql, 'cancel', { job_id: jobId, actor: 'maria' })).toBe('cancelled');
  });

  test('another job of the queue can still be retried', async () => {
    await createEscalatingQueue(db, 'both');
    await addEscalatedJob(db, { queue: 'both' });
    const jobId = await addJob(db.sql, { queue: 'both' });
    expect(await failOnce(db, 'both', jobId)).toBe('retrying');
    await makeDue(db.pool, jobId);
    expect((await claimJob(db.sql, 'both')).job_id).toBe(jobId);
  });
});
