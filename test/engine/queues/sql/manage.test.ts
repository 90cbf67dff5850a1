import { expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addDead, addEscalated, addRunning, configure } from '../../../support/sql/job-states.ts';
import { addJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const deleteQueue = (queue: string) => callValue(db.sql, 'delete_queue', { queue, actor: 'maria' });

test('a dead or escalated job keeps its own queue from being deleted, and a succeeded one does not', async () => {
  await addDead(db.sql, { queue: 'dead' });
  await addEscalated(db.sql, { queue: 'escalated' });
  await callRow(db.sql, 'complete', await addRunning(db.sql));
  expect(await deleteQueue('emails')).toBe('deleted');
  expect(await deleteQueue('dead')).toBe('has_jobs');
  expect(await deleteQueue('escalated')).toBe('has_jobs');
});

test('a pause keeps its first actor and reason until the queue resumes, and stops no other queue', async () => {
  await configure(db.sql, {});
  await configure(db.sql, {}, 'other');
  const setPaused = (paused: boolean, actor: string) =>
    callValue(db.sql, 'set_queue_paused', {
      queue: 'emails',
      paused,
      actor,
      reason: `ask ${actor}`,
    });
  const pauses = () =>
    db.sql.query(
      'select name, paused_by, pause_reason from leasehold.queues where num_nonnulls(paused_at, paused_by, pause_reason) > 0',
      [],
    );
  await setPaused(true, 'maria');
  expect(await setPaused(true, 'tom')).toBe(false);
  await configure(db.sql, { weight: 2 });
  expect(await pauses()).toEqual([
    { name: 'emails', paused_by: 'maria', pause_reason: 'ask maria' },
  ]);
  await setPaused(false, 'tom');
  expect(await pauses()).toEqual([]);
});

test('null removes each optional setting', async () => {
  const limits = {
    max_errors: 2,
    max_crashes: 2,
    concurrency: 3,
    rate_limit_units: 4,
    dead_retention_days: 5,
    sla_seconds: 6,
  };
  for (const settings of [
    limits,
    Object.fromEntries(Object.keys(limits).map((name) => [name, null])),
  ]) {
    await configure(db.sql, settings);
    expect(
      await db.sql.query('select * from leasehold.queues where name = $1', ['emails']),
    ).toMatchObject([settings]);
  }
});

test('blocked_keys lists only keys with waiting jobs, and ignores the same key in another queue', async () => {
  await addDead(db.sql, { queue: 'other', ordering_key: 'a' });
  await addJob(db.sql, { queue: 'other', ordering_key: 'a' });
  const running = await addRunning(db.sql, { ordering_key: 'a' });
  const dead = await addDead(db.sql, { ordering_key: 'b' });
  for (const key of ['a', 'b', 'b', 'c']) await addJob(db.sql, { ordering_key: key });
  const list = (after: string | null) =>
    callSql(db.sql, 'blocked_keys', { queue: 'emails', after, limit: 10 });
  expect(await list(null)).toEqual([
    { ordering_key: 'a', waiting: 1, blocked_by: running.job_id, blocked_by_state: 'running' },
    { ordering_key: 'b', waiting: 2, blocked_by: dead, blocked_by_state: 'dead' },
  ]);
  expect(await list('a')).toMatchObject([{ ordering_key: 'b' }]);
});
