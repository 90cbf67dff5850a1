import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addRetrying,
  addRunning,
  BY_MARIA,
  configure,
  failAs,
  rowOf,
  secondsUntil,
} from '../../../support/sql/job-states.ts';
import { addJob, claimJob, expireLease, makeDue } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const reap = () => callValue(db.sql, 'reap', { queue: 'emails', limit: 10, actor: 'tick' });
const ONE_OF_EACH = { attempt: 2, unknown_failures: 1, lease_expiries: 1 };

/** A job that is due after one unknown error and one crash. */
async function addTroubled(): Promise<string> {
  const id = await addRetrying(db.sql, { retry_for_seconds: 1000 });
  await makeDue(db.pool, id);
  await claimJob(db.sql);
  await expireLease(db.pool, id);
  await reap();
  return id;
}

test('a crash spends an attempt, but is no unknown error', async () => {
  expect(await rowOf(db.pool, await addTroubled())).toMatchObject(ONE_OF_EACH);
});

test('releases count only as releases, and leave the retry time alone', async () => {
  const id = await addTroubled();
  const { retry_until } = await rowOf(db.pool, id);
  await callRow(db.sql, 'release', await claimJob(db.sql));
  await callRow(db.sql, 'release', await claimJob(db.sql));
  expect(await rowOf(db.pool, id)).toMatchObject({
    ...ONE_OF_EACH,
    releases: 2,
    snoozes: null,
    retry_until,
  });
});

test('a snooze counts only as a snooze, and extends the retry time by its delay', async () => {
  const id = await addTroubled();
  const before = Number(await secondsUntil(db.pool, id, 'retry_until'));
  await callRow(db.sql, 'snooze', { ...(await claimJob(db.sql)), delay_ms: 60_000 });
  expect(await rowOf(db.pool, id)).toMatchObject({
    ...ONE_OF_EACH,
    snoozes: 1,
    releases: null,
    state: 'scheduled',
  });
  expect(await secondsUntil(db.pool, id, 'retry_until')).toBe(before + 60);
});

test('declining a job counts neither as a snooze nor as a release', async () => {
  const id = await addTroubled();
  const error = { code: 'unknown_type', message: 'No handler.' };
  await callRow(db.sql, 'decline', { ...(await claimJob(db.sql)), error });
  expect(await rowOf(db.pool, id)).toMatchObject({ ...ONE_OF_EACH, snoozes: null, releases: null });
});

test('a transient error leaves the unknown errors and the retry time alone', async () => {
  const id = await addTroubled();
  const { retry_until } = await rowOf(db.pool, id);
  await failAs(db.sql, await claimJob(db.sql), 'transient');
  expect(await rowOf(db.pool, id)).toMatchObject({ attempt: 3, unknown_failures: 1, retry_until });
});

test('a retry by a person resets every counter, and the retry time', async () => {
  const id = await addTroubled();
  await callRow(db.sql, 'release', await claimJob(db.sql));
  await callRow(db.sql, 'snooze', { ...(await claimJob(db.sql)), delay_ms: 1000 });
  await makeDue(db.pool, id);
  await failAs(db.sql, await claimJob(db.sql), 'permanent');
  await callRow(db.sql, 'retry', { job_ids: [id], ...BY_MARIA });
  expect(await rowOf(db.pool, id)).toMatchObject({
    attempt: 0,
    unknown_failures: 0,
    lease_expiries: 0,
    snoozes: null,
    releases: null,
  });
  expect(await secondsUntil(db.pool, id, 'retry_until')).toBe(1000);
});

test('a person who releases a job, or lets the lease expire, changes neither its counters, its error nor its position', async () => {
  const id = await addTroubled();
  await callRow(db.sql, 'escalate', { ...(await claimJob(db.sql)), question: 'Which address?' });
  const before = await rowOf(db.pool, id);
  const take = () => callRow(db.sql, 'claim_as_person', { owner: 'maria', claim_id: uuidv7() });
  await take();
  await expireLease(db.pool, id);
  await callRow(db.sql, 'release', { ...(await take()), owner: 'maria' });
  expect(await rowOf(db.pool, id)).toEqual({ ...before, fencing_token: '5' });
});

test('a snooze beyond max_snoozes is rejected, unless the job was cancelled', async () => {
  await configure(db.sql, { max_snoozes: 2 });
  const id = await addJob(db.sql);
  for (let count = 0; count < 2; count += 1) {
    await callRow(db.sql, 'snooze', { ...(await claimJob(db.sql)), delay_ms: 1000 });
    await makeDue(db.pool, id);
  }
  const third = { ...(await claimJob(db.sql)), delay_ms: 1000 };
  await expect(callRow(db.sql, 'snooze', third)).rejects.toThrow('max_snoozes');
  await callRow(db.sql, 'cancel', { job_id: id, ...BY_MARIA });
  expect(await callRow(db.sql, 'snooze', third)).toMatchObject({ outcome: 'cancelled' });
});

test('reap counts no crash for a valid lease, or in another queue', async () => {
  const other = await addRunning(db.sql, { queue: 'other' });
  await expireLease(db.pool, other.job_id);
  await addRunning(db.sql);
  expect(await reap()).toBe(0);
});
