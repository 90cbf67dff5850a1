/** Which jobs a deletion keeps. */
import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { countCalls } from '../../../support/sql/count-calls.ts';
import { addDead, addEscalated, BY_MARIA } from '../../../support/sql/job-states.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);
const remove = (args: object) => callValue(db.sql, 'delete_jobs', { ...BY_MARIA, ...args });

test('a deletion keeps escalated jobs, other tags and other queues', async () => {
  const tags = ['a'];
  await addDead(db.sql, { tags });
  await addDead(db.sql, { tags: ['b'] });
  await addDead(db.sql, { tags, queue: 'other' });
  const id = await addEscalated(db.sql, { tags });
  expect(await remove({ tag: 'a', only: ['emails'] })).toMatchObject({
    deleted: 1,
    kept: [{ id, reason: 'not_ended' }],
  });
});

test('a dead job stays only while a job of its own queue and key waits behind it', async () => {
  const id = await addDead(db.sql, { ordering_key: 'a' });
  const free = await addDead(db.sql, { ordering_key: 'b' });
  await addJob(db.sql, { ordering_key: 'a' });
  for (let count = 0; count < 2; count += 1)
    await addJob(db.sql, { queue: 'other', ordering_key: 'b' });
  expect(await remove({ job_ids: [id, free] })).toMatchObject({
    deleted: 1,
    kept: [{ id, reason: 'in_use' }],
  });
});

test('a child stays for its dead parent, and goes with it without being counted', async () => {
  const [parent, first, second] = await scene.family();
  for (const job of [first, second]) await callRow(db.sql, 'complete', job);
  await scene.kill(parent);
  expect(await remove({ job_ids: [first.job_id] })).toMatchObject({ kept: [{ reason: 'in_use' }] });
  expect(await remove({ job_ids: [parent.job_id] })).toMatchObject({ deleted: 1, kept: [] });
  expect(await db.select('select id from leasehold.jobs')).toEqual([]);
});

test('plain jobs and plain children are deleted together', async () => {
  const tags = ['a'];
  const parent = await scene.start({ tags });
  await scene.spawn(
    parent,
    Array.from({ length: 20 }, () => ({})),
  );
  for (let count = 0; count < 20; count += 1)
    await callRow(db.sql, 'complete', await scene.claim());
  await callRow(db.sql, 'complete', parent);
  for (let count = 0; count < 20; count += 1)
    await callRow(db.sql, 'complete', await scene.start({ tags }));
  const calls = await countCalls(
    db.pool,
    `select leasehold.delete_jobs('maria', 'r', p_tag => 'a')`,
  );
  // One for the children, one for their parent, and one for the rest.
  expect(calls['remove_jobs']).toBe(3);
  expect(await db.select('select id from leasehold.jobs')).toEqual([]);
});

test('small trees are deleted together, but a parent that stays keeps its child', async () => {
  for (let count = 0; count < 5; count += 1)
    for (const job of (await scene.family()).toReversed()) await callRow(db.sql, 'complete', job);
  const listParents = () =>
    db.select<string>(`select distinct added_by from leasehold.jobs where added_by is not null`);
  const job_ids = await listParents();
  const statement = `select leasehold.delete_jobs('maria', 'r', '${JSON.stringify(job_ids)}')`;
  expect((await countCalls(db.pool, statement))['remove_jobs']).toBe(2);
  expect(await listParents()).toEqual([]);

  const parent = await scene.start();
  await scene.spawn(parent, [{ queue: 'open' }]);
  await callRow(db.sql, 'complete', await claimJob(db.sql, 'open'));
  await callRow(db.sql, 'complete', parent);
  const page = await remove({ job_ids: [parent.job_id], internal: [scene.queue] });
  expect(page).toMatchObject({ deleted: 0, kept: [{ id: parent.job_id, reason: 'internal' }] });
  expect(await listParents()).toEqual([parent.job_id]);
});

test('a repeat by tag finds a child that was still running', async () => {
  const parent = await scene.start({ tags: ['a'] });
  await scene.spawn(parent, [{}]);
  const child = await scene.claim();
  await callRow(db.sql, 'complete', parent);
  await remove({ tag: 'a' });
  await callRow(db.sql, 'complete', child);
  expect(await remove({ tag: 'a' })).toMatchObject({ deleted: 1, kept: [] });
});

test('deleting a child erases the copy of its result, but not that of its sibling', async () => {
  const family = await scene.family();
  for (const job of family.toReversed()) await callRow(db.sql, 'complete', { ...job, result: 7 });
  await remove({ job_ids: [family[1].job_id] });
  expect(await db.select('select result::text from leasehold.children order by position')).toEqual([
    null,
    '7',
  ]);
});
