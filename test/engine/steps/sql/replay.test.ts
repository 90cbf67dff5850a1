/** What a later attempt learns about the steps of its job. */
import { expect, test } from 'vitest';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { newJob } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

test('only a valid lease loads steps, and only those of its job', async () => {
  const [job, other] = [await scene.start(), await scene.start()];
  await scene.save(job, 'b');
  await scene.save(job, 'a');
  await scene.save(other, 'c');
  expect(await callSql(db.sql, 'load_steps', job)).toMatchObject([
    { name: 'b', has_more: true },
    { name: 'a', has_more: false },
  ]);
  for (const wrong of [{ owner: 'other' }, { fencing_token: 9 }]) {
    expect(await callSql(db.sql, 'load_steps', { ...job, ...wrong })).toEqual([]);
  }
  await advanceClock(db.pool, '1 h');
  expect(await callSql(db.sql, 'load_steps', job)).toEqual([]);
});

test('a step adds its jobs once for each job that runs it', async () => {
  const [first, second] = [await scene.start(), await scene.start()];
  for (const job of [first, first, second])
    await callRow(db.sql, 'add_as_step', { ...job, name: 'mail', jobs: [newJob()] });
  expect(
    await db.select(`select added_by from leasehold.jobs where queue = 'emails' order by id`),
  ).toEqual([first.job_id, second.job_id]);
});

test('a join still lists a child as dead after its retry', async () => {
  const [parent, first, second] = await scene.family();
  await callRow(db.sql, 'complete', first);
  await scene.kill(second);
  await scene.join(parent);
  await scene.retry(second);
  const page = await callRow(db.sql, 'load_children', {
    ...parent,
    name: 'parts/joined',
    after: 1,
  });
  expect(JSON.parse(String(page.result))).toMatchObject([{ state: 'dead', result: null }]);
});
