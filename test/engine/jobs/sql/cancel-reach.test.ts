/** Which jobs a cancel reaches. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addDead,
  addEscalated,
  addRunning,
  BY_MARIA,
  rowOf,
} from '../../../support/sql/job-states.ts';
import { addJob, newJob } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

test('a cancel by filter takes only jobs that match all of it, and with a tag the dead ones too', async () => {
  const tags = ['a'];
  await addDead(db.sql, { tags });
  await addDead(db.sql, { tags: ['b'] });
  for (const other of [{ queue: 'other' }, { type: 'other' }, { tags: ['b'] }])
    await addJob(db.sql, { tags, ...other });
  const id = await addJob(db.sql, { tags });
  const filter = { ...BY_MARIA, queue: 'emails', type: 'email.send', tag: 'a' };
  expect(await callRow(db.sql, 'cancel_matching', { ...filter, only: ['other'] })).toMatchObject({
    count: 0,
  });
  expect(await callRow(db.sql, 'cancel_matching', filter)).toEqual({ count: 2, more: true });
  expect(await callRow(db.sql, 'cancel_matching', filter)).toEqual({ count: 0, more: false });
  expect(await rowOf(db.pool, id)).toEqual({});
});

test('a cancel by filter searches again after a running job, and counts it once', async () => {
  await addRunning(db.sql);
  const filter = { ...BY_MARIA, queue: 'emails' };
  expect(await callRow(db.sql, 'cancel_matching', filter)).toEqual({ count: 1, more: true });
  expect(await callRow(db.sql, 'cancel_matching', filter)).toEqual({ count: 0, more: false });
});

test('a cancel spares duplicates, but not children outside of its queues', async () => {
  const parent = await scene.start();
  const shared = await addJob(db.sql, { queue: scene.queue, type: 'child', dedup_key: 'a' });
  await scene.spawn(parent, [{ dedup_key: 'a' }, { queue: 'other' }, {}]);
  await callRow(db.sql, 'cancel', { ...parent, ...BY_MARIA, only: [scene.queue] });
  expect(await db.select('select job_id from leasehold.job_state order by 1')).toEqual([
    parent.job_id,
    shared,
  ]);
});

test('a cancel reaches a dead grandchild through jobs that have succeeded', async () => {
  const parent = await scene.start();
  await scene.spawn(parent, [{}]);
  const child = await scene.claim();
  await scene.spawn(child, [{}]);
  const grandchild = await scene.claim();
  await scene.kill(grandchild);
  for (const job of [child, parent]) await callRow(db.sql, 'complete', job);
  expect(await callValue(db.sql, 'cancel', { ...parent, ...BY_MARIA })).toBe(
    'descendants_cancelled',
  );
  expect(await scene.stateOf(grandchild)).toBe('cancelled');
});

test('a job that a person holds has started, and only that person cancels it at once', async () => {
  const job_id = await addEscalated(db.sql, { queue: scene.queue });
  await scene.claimAsPerson();
  expect(await callValue(db.sql, 'cancel', { job_id, actor: 'tom', unless_started: true })).toBe(
    'already_started',
  );
  expect(await callValue(db.sql, 'cancel', { job_id, actor: 'tom' })).toBe('cancel_requested');
  expect(await callValue(db.sql, 'cancel', { job_id, actor: 'maria' })).toBe('cancelled');
});

test('a cancel in a transaction ends only a plain waiting job at once', async () => {
  const cancel = (job_id: string) => callValue(db.sql, 'cancel_at_commit', { job_id, ...BY_MARIA });
  expect(await cancel(await addJob(db.sql))).toBe('cancelled');
  expect(await cancel(await addDead(db.sql))).toBe('cancel_requested');
  expect(await cancel(await addEscalated(db.sql))).toBe('cancel_requested');
  const id = uuidv7();
  await scene.spawn(await scene.start(), [{ id }]);
  expect(await cancel(id)).toBe('cancel_requested');
});

test('a cancel in a transaction reaches its job in a batch of reports, and no other', async () => {
  const [first, second] = [await scene.start(), await scene.start()];
  await callRow(db.sql, 'cancel_at_commit', { ...second, ...BY_MARIA });
  expect(
    await callSql(db.sql, 'complete_batch', { owner: first.owner, reports: [first, second] }),
  ).toMatchObject([{ outcome: 'succeeded' }, { outcome: 'cancelled' }]);
});

test('a step of a cancelled job adds no jobs', async () => {
  const job = await scene.start();
  await callRow(db.sql, 'cancel', { ...job, ...BY_MARIA });
  const added = newJob();
  expect(
    await callRow(db.sql, 'add_as_step', { ...job, name: 'mail', jobs: [added] }),
  ).toMatchObject({ outcome: 'cancel_requested' });
  expect(await rowOf(db.pool, added.id)).toEqual({});
});
