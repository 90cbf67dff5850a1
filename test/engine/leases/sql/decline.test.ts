import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Columns } from '../../../../shared/database/call-sql.ts';
import { advanceAllClocks } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addJob,
  attemptsOf,
  claimJob,
  makeDue,
  tryClaim,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const WEEK_MINUTES = 7 * 24 * 60;

const error = { code: 'unknown_type', message: 'No handler for the type "invoice.send".' };

/** A worker with older code takes the job and declines it. */
async function claimAndDecline(queue: string): Promise<Columns<'fail'>> {
  return await callRow(db.sql, 'decline', { ...(await claimJob(db.sql, queue)), error });
}

const passMinutes = (minutes: number) => advanceAllClocks(db.pool, minutes * 60_000);

/** Seconds until the job is due. */
async function secondsUntilDue(jobId: string): Promise<number> {
  const { rows } = await db.pool.query<{ seconds: number }>(
    `select extract(epoch from run_at - clock_timestamp())::float8 as seconds from leasehold.job_state where job_id = $1`,
    [jobId],
  );
  return rows[0]?.seconds ?? Number.NaN;
}

describe('leasehold.decline', () => {
  test('returns the job at growing intervals; after seven days it is dead and says why', async () => {
    const jobId = await addJob(db.sql, { queue: 'new', max_attempts: 1, retry_for_seconds: 60 });
    for (const [minutes, seconds] of [
      [0, 5],
      [1, 11],
      [9, 65],
      [600, 3600],
      [9300, 3600],
    ] as const) {
      await passMinutes(minutes);
      expect(await claimAndDecline('new')).toMatchObject({ outcome: 'scheduled', more_due: false });
      expect(await secondsUntilDue(jobId)).toBeCloseTo(seconds, 0);
      expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
        state: 'scheduled',
        attempt: 0,
      });
    }
    await passMinutes(180);
    expect(await claimAndDecline('new')).toMatchObject({ outcome: 'dead', more_due: false });
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'dead',
      dead: {
        reason: 'permanent_failure',
        error: {
          code: 'unknown_type',
          message:
            'No handler for the type "invoice.send". No worker has been able to run the job for 7 days.',
        },
      },
    });
  });

  test('after ten minutes the job is listed for people, until a worker takes it', async () => {
    const jobId = await addJob(db.sql, { queue: 'seen' });
    const listed = () =>
      db.sql.query(
        'select job_id, queue, error_code, failures from leasehold.quarantined_jobs(10)',
        [],
      );
    await claimAndDecline('seen');
    expect(await listed()).toEqual([]);
    await passMinutes(10);
    await claimAndDecline('seen');
    expect(await listed()).toEqual([
      { job_id: jobId, queue: 'seen', error_code: 'unknown_type', failures: 2 },
    ]);
    await makeDue(db.pool, jobId);
    await callRow(db.sql, 'complete', await claimJob(db.sql, 'seen'));
    expect(await listed()).toEqual([]);
  });

  test('the time starts again after a person retries the job, and after a worker that knows it', async () => {
    const jobId = await addJob(db.sql, { queue: 'again', retry_for_seconds: 30 * 86_400 });
    await claimAndDecline('again');
    await passMinutes(WEEK_MINUTES);
    expect(await claimAndDecline('again')).toMatchObject({ outcome: 'dead' });
    await callSql(db.sql, 'retry', { job_ids: [jobId], reason: 'deployed', actor: 'maria' });
    expect(await claimAndDecline('again')).toMatchObject({ outcome: 'scheduled' });
    await passMinutes(WEEK_MINUTES);
    await callRow(db.sql, 'fail', {
      ...(await claimJob(db.sql, 'again')),
      error,
      class: 'transient',
    });
    await makeDue(db.pool, jobId);
    expect(await claimAndDecline('again')).toMatchObject({ outcome: 'scheduled' });
  });

  test('a repeat after a lost answer returns the same outcome', async () => {
    const jobId = await addJob(db.sql, { queue: 'repeated' });
    for (const outcome of ['scheduled', 'dead']) {
      const lease = await claimJob(db.sql, 'repeated');
      const first = await callRow(db.sql, 'decline', { ...lease, error });
      expect(first).toMatchObject({ outcome });
      const attempts = await attemptsOf(db.pool, jobId);
      expect(await callRow(db.sql, 'decline', { ...lease, error })).toEqual(first);
      expect(await attemptsOf(db.pool, jobId)).toEqual(attempts);
      if (outcome === 'scheduled') await passMinutes(WEEK_MINUTES);
    }
    const lease = { job_id: jobId, owner: 'worker-a', fencing_token: '9' };
    expect(await callRow(db.sql, 'decline', { ...lease, error })).toMatchObject({
      outcome: 'lease_lost',
    });
  });

  test('jobs of the same ordering key wait, and other jobs can start', async () => {
    const first = await addJob(db.sql, { queue: 'keyed', ordering_key: 'k' });
    await addJob(db.sql, { queue: 'keyed', ordering_key: 'k' });
    const other = await addJob(db.sql, { queue: 'keyed' });
    expect(await claimAndDecline('keyed')).toMatchObject({ outcome: 'scheduled', more_due: true });
    expect((await claimJob(db.sql, 'keyed')).job_id).toBe(other);
    const none = await tryClaim(db.sql, {
      queue: 'keyed',
      owner: 'w',
      claim_id: '01900000-0000-7000-8000-000000000009',
    });
    expect(none).toBeUndefined();
    await makeDue(db.pool, first);
    expect((await claimJob(db.sql, 'keyed')).job_id).toBe(first);
  });

  test('the error needs a code and a message, and may have 8 KiB besides its problems', async () => {
    await addJob(db.sql);
    const lease = await claimJob(db.sql);
    const long = 'x'.repeat(8192);
    for (const invalid of [{ code: 'c' }, { message: 'M.' }, { ...error, message: long }])
      await expect(callRow(db.sql, 'decline', { ...lease, error: invalid })).rejects.toThrow(
        'error: must be an object with code and message, up to 8 KiB',
      );
    const problems = [{ path: 'to', message: long }];
    expect(
      await callRow(db.sql, 'decline', { ...lease, error: { ...error, problems } }),
    ).toMatchObject({ outcome: 'scheduled' });
  });
});

test('retention keeps the record of a wait for code that a worker is just renewing', async () => {
  await addJob(db.sql, { queue: 'new' });
  const changed = { code: 'step_not_reached', message: 'M.' };
  await callRow(db.sql, 'decline', { ...(await claimJob(db.sql, 'new')), error: changed });
  await passMinutes(1);
  const lease = await claimJob(db.sql, 'new');
  await passMinutes(0.1);
  await db.pool.query(`update leasehold.quarantine set retry_at = since`);

  const worker = await db.pool.connect();
  try {
    await worker.query('begin');
    const values = [lease.job_id, lease.owner, lease.fencing_token, changed];
    await worker.query('select leasehold.decline($1, $2, $3, $4)', values);
    await callRow(db.sql, 'retain', { limit: 10, key_hours: 24 });
  } finally {
    await worker.query('commit');
    worker.release();
  }
  expect((await db.pool.query('select from leasehold.quarantine')).rowCount).toBe(1);
});
