import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addDead,
  addEscalated,
  addRunning,
  BY_MARIA,
  failAs,
  rowOf,
} from '../../../support/sql/job-states.ts';
import { addJob, claimJob, eventTypes } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const BRIEF = { expires_in_seconds: 5 };
const REPLACING = { dedup_key: 'K', on_duplicate: 'replace' } as const;

test('if the second job of a dedup key is late, a third waits behind the first', async () => {
  const first = await addRunning(db.sql, REPLACING);
  const second = await addJob(db.sql, { ...REPLACING, ...BRIEF });
  await advanceClock(db.pool, '6 s');
  const third = await addJob(db.sql, { dedup_key: 'K' });
  expect(await eventTypes(db.pool, second)).toContain('cancelled');
  expect(await rowOf(db.pool, third)).toMatchObject({ after_job_id: first.job_id });
  await callRow(db.sql, 'complete', first);
  expect(await claimJob(db.sql)).toMatchObject({ job_id: third });
});

test('a late job keeps its dedup key while it runs', async () => {
  const { job_id: id } = await addRunning(db.sql, { dedup_key: 'K', ...BRIEF });
  await advanceClock(db.pool, '6 s');
  expect(await addJob(db.sql, { dedup_key: 'K' })).toBe(id);
});

test('expire_jobs ends only late jobs that wait for a worker', async () => {
  await addDead(db.sql, BRIEF);
  await addEscalated(db.sql, BRIEF);
  await addRunning(db.sql, BRIEF);
  await addJob(db.sql, { expires_in_seconds: 60 });
  const late = await addJob(db.sql, BRIEF);
  await advanceClock(db.pool, '6 s');
  expect(await callValue(db.sql, 'expire_jobs', {})).toBe(1);
  expect(await eventTypes(db.pool, late)).toContain('cancelled');
});

test('expire_jobs ends the expired leases of paused queues only', async () => {
  await addRunning(db.sql, { queue: 'other' });
  const { job_id: id } = await addRunning(db.sql);
  await callRow(db.sql, 'set_queue_paused', { queue: 'emails', paused: true, ...BY_MARIA });
  await advanceClock(db.pool, '31 s');
  expect(await callValue(db.sql, 'expire_jobs', {})).toBe(1);
  expect(await eventTypes(db.pool, id)).toContain('lease_expired');
});

test('a job whose retry would be late is cancelled, but without attempts left it is dead', async () => {
  expect(await failAs(db.sql, await addRunning(db.sql, BRIEF), 'transient')).toBe('cancelled');
  expect(
    await failAs(db.sql, await addRunning(db.sql, { ...BRIEF, max_attempts: 1 }), 'transient'),
  ).toBe('dead');
});

test('a job that a person has retried no longer expires', async () => {
  const id = await addDead(db.sql, BRIEF);
  await callRow(db.sql, 'retry', { job_ids: [id], ...BY_MARIA });
  await advanceClock(db.pool, '6 s');
  expect(await claimJob(db.sql)).toMatchObject({ job_id: id });
});
