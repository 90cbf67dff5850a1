/** What a later attempt learns about the steps of its job. */
import { describe, expect, test } from 'vitest';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import type { Args } from '../../../../shared/database/call-sql.ts';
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

describe('a load after the only child has ended', () => {
  const JOIN = { name: 'part/joined', kind: 'join', options: { on_dead_child: 'fail' } };

  async function resume({ is_call = true, others = [] as object[], code } = {}) {
    const first = await scene.start();
    const jobs = [newJob({ queue: scene.queue })];
    await callRow(db.sql, 'spawn', { ...first, name: 'part', jobs, is_call, code });
    await callRow(db.sql, 'wait', { ...first, waits: [...others, JOIN], code });
    await callRow(db.sql, 'complete', await scene.claim());
    await scene.wakes();
    return await scene.claim();
  }
  const loadJoin = async (args: Args<'load_steps'>) =>
    (await callSql(db.sql, 'load_steps', args)).find(({ name }) => name === JOIN.name);

  test('ends a call under the new lease, and can be repeated', async () => {
    const parent = await resume();
    const ended = { state: 'done', position: 2, fencing_token: '2' };
    expect([await loadJoin(parent), await loadJoin(parent)]).toMatchObject([ended, ended]);
  });

  test.for([
    ['the join is no call', { is_call: false }],
    ['another wait is open', { others: [{ name: 'nap', kind: 'sleep', timeout_ms: 9000 }] }],
    ['another build has opened it', { code: { deploy: 7, handler: 1 } }],
  ] as const)('leaves the wait to the replay if %s', async ([, options]) => {
    expect(await loadJoin(await resume(options as object))).toMatchObject({ state: 'open' });
  });

  test('leaves the wait to the replay if the job is being cancelled', async () => {
    const parent = await resume();
    await scene.value(`(select count(*) from leasehold.cancel($1, 'no', 'maria'))`, parent.job_id);
    expect(await loadJoin(parent)).toMatchObject({ state: 'open' });
  });

  test("doesn't wait for the job's lock", async () => {
    const parent = await resume();
    const client = await db.pool.connect();
    try {
      await client.query('begin; select from leasehold.job_state for update');
      expect(await loadJoin(parent)).toMatchObject({ state: 'open' });
    } finally {
      await client.query('rollback');
      client.release();
    }
  });
});
