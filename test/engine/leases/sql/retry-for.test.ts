import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { advanceAllClocks, readClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, expireLease } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const DAY_MS = 86_400_000;

/** Takes the job and lets it fail. Returns the outcome. */
async function claimAndFail(queue: string): Promise<string | null> {
  const lease = await claimJob(db.sql, queue);
  const error = { code: 'timeout', message: 'No answer.' };
  return (await callRow(db.sql, 'fail', { ...lease, error, class: 'transient' })).outcome;
}

test('S1.9 a job that is older than its time limit for retries is not retried', async () => {
  await addJob(db.sql, { queue: 'old', retry_for_seconds: 3 * 86_400 });
  await advanceAllClocks(db.pool, '4 days');
  expect(await claimAndFail('old')).toBe('dead');
});

test('S1.9 a snooze does not count towards this time', async () => {
  await addJob(db.sql, { queue: 'snoozed', retry_for_seconds: 3 * 86_400 });
  await callRow(db.sql, 'snooze', { ...(await claimJob(db.sql, 'snoozed')), delay_ms: 4 * DAY_MS });
  await advanceAllClocks(db.pool, '4 days');
  expect(await claimAndFail('snoozed')).toBe('retrying');
});

test('S1.9 a later due time does not count either', async () => {
  const jobId = await addJob(db.sql, { queue: 'later', retry_for_seconds: 3 * 86_400 });
  const runAt = new Date((await readClock(db.pool)) + 4 * DAY_MS).toISOString();
  expect(
    await callValue(db.sql, 'edit_job', {
      job_id: jobId,
      priority: null,
      run_at: runAt,
      actor: 'maria',
    }),
  ).toBe('edited');
  await advanceAllClocks(db.pool, '4 days');
  expect(await claimAndFail('later')).toBe('retrying');
});

test('S1.9 the time limit also applies to a job whose function crashed', async () => {
  const thirtyDays = 30 * DAY_MS;
  const settings = { backoff_initial_ms: thirtyDays, backoff_max_ms: thirtyDays };
  await callValue(db.sql, 'configure_queue', { queue: 'killed', settings, actor: 'test' });
  const jobId = await addJob(db.sql, { queue: 'killed', retry_for_seconds: 3600 });
  for (const state of ['queued', 'dead']) {
    await claimJob(db.sql, 'killed');
    await expireLease(db.pool, jobId);
    await callValue(db.sql, 'reap', { queue: 'killed', limit: 1, actor: 'tick' });
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({ state });
  }
});
