/** Changing the due time or the priority of one job, or of a list. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { useApp } from '../../support/app.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { callStep } from '../../support/sql/step-calls.ts';

const app = await useApp();
const { sql } = app.database;

const reschedule = async (body: object, queues?: string[]) =>
  (await app.call('POST', '/v1/jobs/reschedule', { body, ...(queues && { queues }) })).body;
const inMinutes = (minutes: number) => new Date(Date.now() + minutes * 60_000).toISOString();

async function addSleeper() {
  const id = await addJob(sql, { queue: 'naps' });
  await callStep(sql, await claimJob(sql, 'naps'), 'wait', 'nap', 'sleep', 3_600_000);
  return id;
}

test('a sleep can be extended, but not cut short', async () => {
  const job = await addSleeper();
  expect(await reschedule({ job, run_at: inMinutes(10) })).toMatchObject({ outcome: 'waiting' });
  expect(await reschedule({ job, run_at: inMinutes(0) })).toMatchObject({ outcome: 'waiting' });
  expect(await reschedule({ job, run_at: inMinutes(90) })).toMatchObject({
    outcome: 'rescheduled',
  });
});

test('a list has an outcome for each job, and reaches only the queues of its token', async () => {
  const running = await addJob(sql, { queue: 'naps' });
  await claimJob(sql, 'naps');
  const sleeper = await addSleeper();
  const [plain, hidden] = [await addJob(sql, { queue: 'naps' }), await addJob(sql, { queue: 'b' })];
  const jobs = [plain, sleeper, running, hidden, uuidv7()];
  const outcomes = ['rescheduled', 'waiting', 'not_pending', 'not_found', 'not_found'];
  expect(await reschedule({ jobs, run_at: inMinutes(10), priority: 'high' }, ['naps'])).toEqual({
    count: 1,
    results: jobs.map((id, at) => ({ id, outcome: outcomes[at] })),
  });
  const edited = `select job_id from leasehold.job_events where type = 'edited'`;
  expect(await app.database.select(edited)).toEqual([plain]);
});
