import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addDead,
  addEscalated,
  BY_MARIA,
  configure,
  failAs,
  rowOf,
  secondsUntil,
} from '../../../support/sql/job-states.ts';
import {
  addJob,
  claimJob,
  expireLease,
  snapshot,
  tryClaimAsPerson,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const retry = (id: string, requestId?: string) =>
  callRow(db.sql, 'retry', { job_ids: [id], ...BY_MARIA, request_id: requestId });
const rerun = (id: string, actor = 'maria') =>
  callRow(db.sql, 'rerun', { job_id: id, reason: 'checked', actor });

test('the same dedup key in another queue does not prevent a retry', async () => {
  const id = await addDead(db.sql, { dedup_key: 'K' });
  await addJob(db.sql, { queue: 'other', dedup_key: 'K' });
  expect(await retry(id)).toMatchObject({ outcome: 'retried', queue: 'emails' });
});

test('a repeated request leaves a job alone that has died again, and a new one retries it', async () => {
  const id = await addDead(db.sql);
  const requestId = uuidv7();
  await retry(id, requestId);
  await failAs(db.sql, await claimJob(db.sql), 'permanent');
  expect(await retry(id, requestId)).toMatchObject({ outcome: 'retried' });
  expect(await rowOf(db.pool, id)).toMatchObject({ state: 'dead', manual_retries: 1 });
  await retry(id, uuidv7());
  expect(await rowOf(db.pool, id)).toMatchObject({ state: 'queued', manual_retries: 2 });
});

test('a rate counts earlier calls but no skipped jobs, and its delay does not use up the retry time', async () => {
  const skipped = await addJob(db.sql, { queue: 'other' });
  const id = await addDead(db.sql, { retry_for_seconds: 60 });
  await callSql(db.sql, 'retry', {
    job_ids: [skipped, id],
    ...BY_MARIA,
    per_second: 1,
    ahead: 100,
  });
  expect(await secondsUntil(db.pool, id, 'run_at')).toBe(100);
  expect(await secondsUntil(db.pool, id, 'retry_until')).toBe(160);
});

test('a retried job keeps its priority, and its own limit for unknown errors', async () => {
  await configure(db.sql, { max_errors: 5 });
  await retry(await addDead(db.sql, { priority: 'low', max_errors: 1 }));
  const lease = await claimJob(db.sql);
  expect(lease.priority).toBe('low');
  expect(await failAs(db.sql, lease, 'unknown')).toBe('dead');
});

test('a job that a person holds can be retried only after their lease has expired', async () => {
  const id = await addEscalated(db.sql);
  await tryClaimAsPerson(db.sql, { owner: 'tom', claim_id: uuidv7() });
  expect(await retry(id)).toMatchObject({ outcome: 'not_dead' });
  await expireLease(db.pool, id);
  expect(await retry(id)).toMatchObject({ outcome: 'retried' });
});

test('only the person who holds a job can rerun it, and a repeat returns the same', async () => {
  const id = await addEscalated(db.sql);
  await tryClaimAsPerson(db.sql, { owner: 'tom', claim_id: uuidv7() });
  expect(await rerun(id)).toMatchObject({ outcome: 'not_dead' });
  const added = await rerun(id, 'tom');
  expect(added.outcome).toBe('added');
  expect(await rerun(id, 'tom')).toEqual(added);
});

test('a rerun takes over the unique key, the edited priority and the position in the ordering key', async () => {
  const id = await addJob(db.sql, { unique_key: 'U', ordering_key: 'K' });
  await addJob(db.sql, { ordering_key: 'K' });
  await callRow(db.sql, 'edit_job', { job_id: id, run_at: null, priority: 'low', actor: 'maria' });
  await failAs(db.sql, await claimJob(db.sql), 'permanent');
  const { new_job_id: newId } = await rerun(id);
  expect(await addJob(db.sql, { unique_key: 'U' })).toBe(newId);
  expect(await claimJob(db.sql)).toMatchObject({ job_id: newId, priority: 'low', attempt: 1 });
});

test('a rerun changes nothing while another job has the dedup key', async () => {
  const id = await addDead(db.sql, { dedup_key: 'K' });
  const clash = await addJob(db.sql, { dedup_key: 'K' });
  const before = await snapshot(db.pool, id);
  expect(await rerun(id)).toMatchObject({ outcome: 'dedup_key_taken', clash });
  expect(await snapshot(db.pool, id)).toBe(before);
});

test('a job that was replaced through its dedup key does not count as rerun', async () => {
  const id = await addJob(db.sql, { dedup_key: 'K' });
  await addJob(db.sql, { dedup_key: 'K', on_duplicate: 'replace' });
  expect(await rerun(id)).toMatchObject({ outcome: 'not_dead' });
});

test('the owner and the note of a dead job change separately, and a retry removes both', async () => {
  const id = await addDead(db.sql);
  const write = (owner: string | null, note: string | null) =>
    callRow(db.sql, 'note_dead_job', { job_id: id, owner, note, actor: 'maria' });
  await write('maria', 'first');
  await write(null, 'second');
  expect(await rowOf(db.pool, id)).toMatchObject({ assignee: 'maria', note: 'second' });
  await write('tom', null);
  expect(await rowOf(db.pool, id)).toMatchObject({ assignee: 'tom', note: 'second' });
  await retry(id);
  expect(await rowOf(db.pool, id)).toMatchObject({ assignee: null, note: null });
});
