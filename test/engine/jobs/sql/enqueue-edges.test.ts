import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { readPoll } from '../../../../shared/dispatch/poll.ts';
import { enqueue, enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import { MAX_DELAY_SECONDS } from '../../../../shared/lib/limits.ts';
import { readClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, newJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const DAY_MS = 24 * 60 * 60 * 1000;
const SLACK_MS = 1000;

/** A version 7 id with this time. */
function idAt(ms: number): string {
  const time = ms.toString(16).padStart(12, '0');
  return `${time.slice(0, 8)}-${time.slice(8)}${uuidv7().slice(13)}`;
}

describe('leasehold.enqueue_batch at its limits', () => {
  test.each([
    ['a day old', -DAY_MS + SLACK_MS, -DAY_MS - SLACK_MS],
    ['a day ahead', DAY_MS - SLACK_MS, DAY_MS + SLACK_MS],
  ])('an id can be up to %s', async (_name, within, beyond) => {
    const now = await readClock(db.pool);
    const actor = 'test';
    const job = newJob({ id: idAt(now + within) });
    expect(await enqueue(db.sql, { job, actor })).toMatchObject({ outcome: 'created' });
    const late = newJob({ id: idAt(now + beyond) });
    await expect(enqueue(db.sql, { job: late, actor })).rejects.toMatchObject({
      code: 'invalid_request',
      message: expect.stringContaining('within a day') as string,
    });
    expect(await callValue(db.sql, 'get_job', { job_id: late.id })).toBeNull();
  });

  test('a due time can be up to 10 years ahead', async () => {
    const limit = (await readClock(db.pool)) + MAX_DELAY_SECONDS * 1000;
    const at = (ms: number): string => new Date(ms).toISOString();
    await addJob(db.sql, { run_at: at(limit - SLACK_MS) });
    await expect(addJob(db.sql, { run_at: at(limit + SLACK_MS) })).rejects.toThrow(/run_at/);
  });

  test('a job with a null payload can be repeated, also without the payload field', async () => {
    const job = newJob({ payload: null });
    await enqueue(db.sql, { job, actor: 'test' });
    expect(await enqueue(db.sql, { job, actor: 'test' })).toMatchObject({ outcome: 'exists' });
    const { rows } = await db.pool.query(
      'select outcome from leasehold.enqueue_batch($1::jsonb, $2)',
      [JSON.stringify([{ id: job.id, queue: job.queue, type: job.type }]), 'test'],
    );
    expect(rows).toEqual([{ outcome: 'exists' }]);
  });

  test('two batches with the same ids in opposite order do not deadlock', async () => {
    for (let round = 0; round < 20; round += 1) {
      const jobs = Array.from({ length: 50 }, () => newJob({ queue: 'crossing' }));
      // Not through `db.sql`, whose retry would hide a deadlock.
      const outcomes = await Promise.all(
        [jobs, jobs.toReversed()].map((inOrder) =>
          db.select<string>(
            `select outcome from leasehold.enqueue_batch($1, 'test')`,
            JSON.stringify(inOrder),
          ),
        ),
      );
      expect(outcomes.flat().filter((outcome) => outcome === 'created')).toHaveLength(50);
    }
  });
});

test('leasehold.job_document: a running job has no waiting_for', async () => {
  const jobId = await addJob(db.sql, { queue: 'runs' });
  await claimJob(db.sql, 'runs');
  expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
    state: 'running',
    waiting_for: null,
  });
});

test('leasehold.due_queues: the limit per queue counts all priorities together', async () => {
  for (const priority of ['high', 'high', 'low', 'low'] as const) {
    await addJob(db.sql, { queue: 'capped', priority });
  }
  const { queues: due } = await readPoll(db.sql, { limit: 100, perQueue: 3 });
  expect(due.find(({ queue }) => queue === 'capped')?.due).toBe(3);
});

test('a large batch answers for each job in its place, although equal answers share a row', async () => {
  const jobs = Array.from({ length: 60 }, (_, i) =>
    newJob({ queue: `large ${i % 2}`, max_attempts: 1 + (i % 3), delay_ms: (i % 5) * 1000 }),
  );
  const answers = await enqueueBatch(db.sql, { jobs, actor: 'test' });
  for (const [place, job] of jobs.entries()) {
    const [alone] = await enqueueBatch(db.sql, { jobs: [job], actor: 'test' });
    expect(answers[place]).toEqual({ ...alone, outcome: 'created' });
  }
});
