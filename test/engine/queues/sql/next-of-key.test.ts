/** When the next job of an ordering key is due. */
import { expect, test } from 'vitest';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addEscalated,
  addRunning,
  configure,
  secondsUntil,
} from '../../../support/sql/job-states.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);
const KEY = { ordering_key: 'a' };

test('an escalated job blocks its key only in its own queue', async () => {
  const id = await addEscalated(db.sql, KEY);
  await addJob(db.sql, KEY);
  await scene.start(KEY);
  expect(
    await callSql(db.sql, 'blocked_keys', { queue: 'emails', after: null, limit: 9 }),
  ).toMatchObject([{ waiting: 1, blocked_by: id, blocked_by_state: 'escalated' }]);
  expect(await callSql(db.sql, 'blocked_keys', { queue: 'emails', after: 'a', limit: 9 })).toEqual(
    [],
  );
});

test('a job keeps its delay and its deadlines when its key becomes free', async () => {
  const first = await addRunning(db.sql, KEY);
  const id = await addJob(db.sql, {
    ...KEY,
    delay_ms: 60_000,
    retry_for_seconds: 10,
    expires_in_seconds: 20,
  });
  await callRow(db.sql, 'complete', first);
  expect(await secondsUntil(db.pool, id, 'run_at')).toBe(60);
  expect(await secondsUntil(db.pool, id, 'retry_until')).toBe(70);
  expect(await secondsUntil(db.pool, id, 'expires_at')).toBe(80);
});

test('a job of low priority holds its key, and the next one keeps its own priority', async () => {
  const job_id = await addJob(db.sql, { ...KEY, priority: 'low' });
  const next = await addJob(db.sql, { ...KEY, priority: 'urgent' });
  const first = await claimJob(db.sql);
  expect(first).toMatchObject({ job_id });
  await addJob(db.sql);
  await callRow(db.sql, 'complete', first);
  expect(await claimJob(db.sql)).toMatchObject({ job_id: next });
});

test('a due job of a tenant takes the place of the job that is due last', async () => {
  await configure(db.sql, { key_mode: 'fair', key_concurrency: 2 });
  await addJob(db.sql, { ...KEY, delay_ms: 1000 });
  const last = await addJob(db.sql, { ...KEY, delay_ms: 9000, priority: 'low' });
  await addJob(db.sql, KEY);
  expect(
    await db.select(`select job_id from leasehold.job_state where lane = leasehold.lane('parked')`),
  ).toEqual([last]);
  expect(await callSql(db.sql, 'blocked_keys', { queue: 'emails', after: null, limit: 9 })).toEqual(
    [],
  );
});
