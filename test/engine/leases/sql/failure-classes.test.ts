import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { FailureClass } from '../../../../shared/jobs/errors.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import type { QueueSettings } from '../../../../shared/queues/settings.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { advanceClock, JITTER } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, expireLease, makeDue } from '../../../support/sql/lease-core.ts';
import { withSeededRandom } from '../../../support/sql/seeded-random.ts';

const db = await useDatabase();

const updateQueue = (queue: string, settings: QueueSettings) =>
  callValue(db.sql, 'configure_queue', { queue, settings, actor: 'test' });

/** Fails the job with these classes, one per attempt, until it is dead. Returns the number of attempts. */
async function failUntilDead(
  queue: string,
  jobId: string,
  classes: readonly FailureClass[],
): Promise<number> {
  for (const [i, failureClass] of classes.entries()) {
    const job = await claimJob(db.sql, queue);
    const end = await callRow(db.sql, 'fail', {
      ...job,
      error: { code: `e${i + 1}`, message: `Error ${i + 1}.` },
      class: failureClass,
    });
    if (end.outcome === 'dead') return i + 1;
    await makeDue(db.pool, jobId);
  }
  return Infinity;
}

const twentyTimes = (failureClass: FailureClass): FailureClass[] =>
  Array<FailureClass>(20).fill(failureClass);

describe('the number of attempts', () => {
  test('is the same for all errors that a retry may help', async () => {
    const jobId = await addJob(db.sql, { queue: 'plain', max_attempts: 5 });
    expect(await failUntilDead('plain', jobId, twentyTimes('unknown'))).toBe(5);
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.dead?.reason,
    ).toBe('attempts_used_up');
  });

  test('survives an outage of an hour by default', { tags: 'slow' }, async () => {
    await updateQueue('outage', {});
    const { rows } = await withSeededRandom(db, ({ pool }) =>
      pool.query<{ dead: number }>(
        `select count(*)::int as dead from (
         select from generate_series(1, 10000) job
         join leasehold.queues q on q.name = 'outage'
         cross join lateral generate_series(1, q.max_attempts - 1) failed
         group by job
         having sum(leasehold.retry_delay(failed, q.backoff_initial_ms, q.backoff_max_ms, random())) < interval '1 hour'
       ) jobs`,
      ),
    );
    // On average 0.08 of 10,000 jobs. With three attempts less, 39.
    expect(rows[0]?.dead).toBeLessThan(5);
  });

  test('S1.8 can be smaller for unknown errors, and is one for permanent errors', async () => {
    await updateQueue('classes', { max_attempts: 6, max_errors: 2 });
    for (const [failureClass, attempts, reason] of [
      ['permanent', 1, 'permanent_failure'],
      ['transient', 6, 'attempts_used_up'],
      ['unknown', 2, 'unknown_failures_used_up'],
    ] as const) {
      const jobId = await addJob(db.sql, { queue: 'classes' });
      expect(await failUntilDead('classes', jobId, twentyTimes(failureClass))).toBe(attempts);
      expect(
        (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.dead
          ?.reason,
      ).toBe(reason);
    }
    await updateQueue('classes', { max_errors: null });
    const jobId = await addJob(db.sql, { queue: 'classes' });
    expect(await failUntilDead('classes', jobId, twentyTimes('unknown'))).toBe(6);
  });

  test('S1.8 unknown errors have their own count', async () => {
    await updateQueue('mixed', { max_attempts: 10, max_errors: 2 });
    const jobId = await addJob(db.sql, { queue: 'mixed' });
    const classes = [
      'transient',
      'unknown',
      'transient',
      'transient',
      'unknown',
      'transient',
    ] as const;
    expect(await failUntilDead('mixed', jobId, classes)).toBe(5);
  });

  test('crashes have their own count, which an error between them does not reset', async () => {
    await updateQueue('crashes', { max_errors: 2, max_crashes: 2 });
    const jobId = await addJob(db.sql, { queue: 'crashes' });
    const crash = async () => {
      const { stops_at_crash } = await claimJob(db.sql, 'crashes');
      await expireLease(db.pool, jobId);
      await callValue(db.sql, 'reap', { queue: 'crashes', limit: 1, actor: 'test' });
      const job = await callValue<'get_job', Job>(db.sql, 'get_job', { job_id: jobId });
      return [stops_at_crash, job.state];
    };
    expect(await crash()).toEqual([false, 'queued']);
    expect(await failUntilDead('crashes', jobId, ['unknown'])).toBe(Infinity);
    expect(await crash()).toEqual([true, 'dead']);
  });

  test('S1.8 a job can have its own numbers', async () => {
    const jobId = await addJob(db.sql, { queue: 'own', max_attempts: 8, max_errors: 4 });
    expect(await failUntilDead('own', jobId, twentyTimes('unknown'))).toBe(4);
    const other = await addJob(db.sql, { queue: 'own', max_attempts: 7 });
    expect(await failUntilDead('own', other, twentyTimes('transient'))).toBe(7);
  });

  test('S1.9 no retry starts after the time limit for retries, even with attempts left', async () => {
    await updateQueue('budget', { max_attempts: 100, backoff_initial_ms: 0 });
    const jobId = await addJob(db.sql, { queue: 'budget', retry_for_seconds: 60 });
    expect(
      (
        await callRow(db.sql, 'fail', {
          ...(await claimJob(db.sql, 'budget')),
          error: { code: 'x', message: 'X.' },
          class: 'transient',
        })
      ).outcome,
    ).toBe('retrying');
    await advanceClock(db.pool, '61 s');
    expect(await failUntilDead('budget', jobId, twentyTimes('transient'))).toBe(1);
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.dead?.reason,
    ).toBe('retry_time_used_up');
  });

  test('S1.9 Retry-After can delay a retry up to an hour or the longest backoff, but never shorten it', async () => {
    await updateQueue('after', {
      backoff_initial_ms: 0,
      backoff_max_ms: 600_000,
      max_attempts: 100,
    });
    const wait = async (retryAfterMs: number): Promise<number> => {
      const jobId = await addJob(db.sql, { queue: 'after' });
      const job = await claimJob(db.sql, 'after');
      await callRow(db.sql, 'fail', {
        ...job,
        error: { code: 'x', message: 'X.' },
        class: 'transient',
        retry_after_ms: retryAfterMs,
      });
      const { rows } = await db.pool.query(
        `select round(extract(epoch from retry_at - ended_at))::int as seconds from leasehold.attempts where job_id = $1`,
        [jobId],
      );
      breaksInvariant('accepted_is_kept');
      await db.pool.query('delete from leasehold.job_state where job_id = $1', [jobId]);
      return (rows[0] as { seconds: number }).seconds;
    };
    expect(await wait(120_000)).toBe(120);
    expect(await wait(86_400_000)).toBe(3600);
    await updateQueue('after', { backoff_max_ms: 7_200_000 });
    expect(await wait(86_400_000)).toBe(7200);
    expect(await wait(-5)).toBe(0);
    await updateQueue('after', { backoff_initial_ms: 600_000 });
    expect(await wait(1)).toBe(600 * JITTER);
  });

  test('a dead job shows its last error, and the errors of all attempts; crash test (f)', async () => {
    const jobId = await addJob(db.sql, { queue: 'r3', max_attempts: 3 });
    await failUntilDead('r3', jobId, twentyTimes('transient'));
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      dead: { error: { code: 'e3', message: 'Error 3.' } },
      attempts: [
        { error: { message: 'Error 1.' }, failure_class: 'transient' },
        { error: { message: 'Error 2.' } },
        { error: { message: 'Error 3.' }, next_state: 'dead' },
      ],
    });
  });

  test('invalid values are refused by name', async () => {
    await expect(
      db.pool.query(`select leasehold.fail(gen_random_uuid(), 'w', 1, '{}', 'odd')`),
    ).rejects.toThrow(/class/);
    for (const bad of [0, 101]) {
      await expect(addJob(db.sql, { max_errors: bad })).rejects.toThrow(/max_errors/);
    }
    for (const bad of [0, 316_224_001]) {
      await expect(addJob(db.sql, { retry_for_seconds: bad })).rejects.toThrow(/retry_for_seconds/);
    }
  });
});
