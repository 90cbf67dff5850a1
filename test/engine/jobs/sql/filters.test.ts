/** Which jobs a key or a filter finds. */
import { expect, test } from 'vitest';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addDead, addEscalated, addRunning, BY_MARIA } from '../../../support/sql/job-states.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);
const list = (filter: object) =>
  db.select(`select jsonb_path_query(leasehold.list_jobs($1, 50, null), '$.jobs[*].id')`, filter);

test('a dedup key finds the jobs of its queue, the newest first', async () => {
  const { job_id } = await addRunning(db.sql, { dedup_key: 'a' });
  const next = await addJob(db.sql, { dedup_key: 'a', on_duplicate: 'replace' });
  await addJob(db.sql, { dedup_key: 'a', queue: 'other' });
  expect(await callSql(db.sql, 'find_by_key', { queue: 'emails', dedup_key: 'a' })).toMatchObject([
    { job_id: next },
    { job_id },
  ]);
});

test('a unique key finds only its type, and only in allowed queues', async () => {
  const job_id = await addDead(db.sql, { unique_key: 'a' });
  await addJob(db.sql, { unique_key: 'a', type: 'other' });
  const key = { queue: 'emails', type: 'email.send', unique_key: 'a' };
  expect(await callSql(db.sql, 'find_by_key', key)).toMatchObject([{ job_id }]);
  expect(await callSql(db.sql, 'find_by_key', { ...key, only_queues: ['other'] })).toEqual([]);
});

test('neither a dead job nor one that is being cancelled is cancellable', async () => {
  await addDead(db.sql);
  await callRow(db.sql, 'cancel', { ...(await addRunning(db.sql)), ...BY_MARIA });
  const id = await addEscalated(db.sql);
  expect(await list({ cancellable: true })).toEqual([id]);
});

test('a job with an expired lease is listed as queued, and not as running', async () => {
  const lost = await addRunning(db.sql);
  await advanceClock(db.pool, '1 h');
  const running = await scene.start();
  expect(await list({ state: 'queued' })).toEqual([lost.job_id]);
  expect(await list({ lease: 'expired' })).toEqual([lost.job_id]);
  expect(await list({ state: 'running' })).toEqual([running.job_id]);
});

test('a job that a person holds is listed as escalated', async () => {
  const id = await addEscalated(db.sql, { queue: scene.queue });
  await scene.claimAsPerson();
  expect(await list({ state: 'escalated' })).toEqual([id]);
});

test('a delayed job behind its key is listed as scheduled', async () => {
  await addJob(db.sql, { ordering_key: 'a' });
  const id = await addJob(db.sql, { ordering_key: 'a', delay_ms: 5000 });
  expect(await list({ state: 'scheduled' })).toEqual([id]);
});
