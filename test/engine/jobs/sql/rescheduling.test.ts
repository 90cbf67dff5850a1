import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { advanceClock, readClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addDead,
  addEscalated,
  addRetrying,
  failAs,
  rowOf,
  secondsUntil,
} from '../../../support/sql/job-states.ts';
import { addJob, claimJob, makeDue, snapshot } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

async function moveTo(id: string, seconds: number) {
  const runAt = new Date((await readClock(db.pool)) + seconds * 1000).toISOString();
  return callValue(db.sql, 'edit_job', {
    job_id: id,
    run_at: runAt,
    priority: null,
    actor: 'maria',
  });
}
const EMAILS = { queue: 'emails', actor: 'maria' };

test('an earlier time ends the backoff, and shortens neither the retry time nor the expiry', async () => {
  const id = await addRetrying(db.sql, { expires_in_seconds: 600 });
  const { retry_until, expires_at } = await rowOf(db.pool, id);
  await moveTo(id, 2);
  expect(await rowOf(db.pool, id)).toMatchObject({
    state: 'scheduled',
    attempt: 1,
    retry_until,
    expires_at,
  });
});

test('each later time moves the retry time and the expiry by the difference', async () => {
  const id = await addJob(db.sql, { expires_in_seconds: 60, retry_for_seconds: 600 });
  await moveTo(id, 100);
  await moveTo(id, 300);
  expect(await secondsUntil(db.pool, id, 'expires_at')).toBe(360);
  expect(await secondsUntil(db.pool, id, 'retry_until')).toBe(900);
});

test('a time in the past means now, and the priority stays', async () => {
  const id = await addJob(db.sql, { delay_ms: 60_000, priority: 'low' });
  await moveTo(id, -100);
  expect(await secondsUntil(db.pool, id, 'run_at')).toBe(0);
  expect(await claimJob(db.sql)).toMatchObject({ priority: 'low' });
});

test('a new priority keeps the backoff, and holds for later attempts', async () => {
  const id = await addRetrying(db.sql);
  const { run_at, retry_until } = await rowOf(db.pool, id);
  await callRow(db.sql, 'edit_job', { job_id: id, run_at: null, priority: 'high', actor: 'maria' });
  expect(await rowOf(db.pool, id)).toMatchObject({ state: 'retrying', run_at, retry_until });
  await makeDue(db.pool, id);
  await callRow(db.sql, 'release', await claimJob(db.sql));
  expect(await claimJob(db.sql)).toMatchObject({ priority: 'high' });
});

test('a dead or escalated job cannot be rescheduled', async () => {
  expect(await moveTo(await addDead(db.sql), 10)).toBe('not_pending');
  expect(await moveTo(await addEscalated(db.sql), 10)).toBe('not_pending');
});

test('run_retries leaves other queues, types, errors and states alone', async () => {
  const id = await addRetrying(db.sql);
  await addRetrying(db.sql, { queue: 'other' });
  await addRetrying(db.sql, { type: 'other' });
  await addDead(db.sql);
  await addJob(db.sql, { delay_ms: 60_000 });
  expect(await callValue(db.sql, 'run_retries', { ...EMAILS, fingerprint: 'other' })).toMatchObject(
    { count: 0 },
  );
  expect(await callValue(db.sql, 'run_retries', { ...EMAILS, type: 'email.send' })).toMatchObject({
    count: 1,
    more: false,
  });
  expect(await claimJob(db.sql)).toMatchObject({ job_id: id, attempt: 2 });
});

test('run_retries skips a job that has failed again since failed_before', async () => {
  await addRetrying(db.sql);
  await advanceClock(db.pool, '2 s');
  const args = {
    ...EMAILS,
    failed_before: new Date((await readClock(db.pool)) - 1000).toISOString(),
  };
  expect(await callValue(db.sql, 'run_retries', args)).toMatchObject({ count: 1 });
  await failAs(db.sql, await claimJob(db.sql), 'transient');
  expect(await callValue(db.sql, 'run_retries', args)).toMatchObject({ count: 0 });
});

test('a dry run of run_retries shows the errors, and changes nothing', async () => {
  const id = await addRetrying(db.sql);
  const before = await snapshot(db.pool, id);
  expect(await callValue(db.sql, 'run_retries', { ...EMAILS, dry_run: true })).toMatchObject({
    count: 1,
    messages: ['No answer.'],
  });
  expect(await snapshot(db.pool, id)).toBe(before);
});
