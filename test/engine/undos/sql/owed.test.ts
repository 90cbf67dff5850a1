/** Which undos a job owes, and when their jobs start. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { claimJob } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

const begin = (job: Lease, name: string, undo = {}) =>
  scene.call(
    'begin_undo',
    job,
    name,
    `key of ${name}`,
    { id: uuidv7(), queue: 'refunds', type: 'refund', payload: {}, ...undo },
    20_000,
  );
const states = (job: Lease) =>
  db.select(
    `select concat(u ->> 'step', ' ', u ->> 'state') from jsonb_array_elements(leasehold.list_undos($1)) u`,
    job.job_id,
  );
const secondsUntilDue = () =>
  db.select(
    `select date_part('epoch', run_at - clock_timestamp())::int from leasehold.job_state where queue = 'refunds' order by 1`,
  );

async function book(job: Lease, name: string, undo = {}) {
  await begin(job, name, undo);
  await scene.save(job, name);
}

async function rollBack(job: Lease) {
  await scene.kill(job);
  await scene.wakes();
}

test('a failed step owes only its own undo', async () => {
  const [job, other] = [await scene.start(), await scene.start()];
  await book(job, 'a');
  for (const lease of [job, other]) await begin(lease, 'b');
  await scene.save(job, 'b', 'failed', '{}');
  expect([await states(job), await states(other)]).toEqual([['a held', 'b owed'], ['b held']]);
});

test('a pivot drops only the undos of earlier, finished steps of its own job', async () => {
  const [job, other] = [await scene.start(), await scene.start()];
  for (const lease of [job, other]) await book(lease, 'a');
  await begin(job, 'unfinished');
  await scene.call('begin_undo', job, 'ticket', 'key', null, 1000);
  expect(await states(job)).toEqual(['a held', 'unfinished held', 'ticket open']);
  await scene.save(job, 'ticket');
  await book(job, 'b');
  expect(await states(job)).toEqual(['a dropped', 'unfinished held', 'ticket passed', 'b held']);
  expect(await states(other)).toEqual(['a held']);
});

test('the preview of a cancel counts each held undo once, and no pivot', async () => {
  const [job, other] = [await scene.start(), await scene.start()];
  await scene.call('begin_undo', job, 'ticket', 'key', null, 1000);
  await scene.save(job, 'ticket');
  for (const lease of [job, other]) await book(lease, 'a');
  expect(await scene.value('leasehold.cancel_effects($1)', JSON.stringify([job.job_id]))).toEqual({
    undos: 1,
    jobs: { [job.job_id]: { undos: 1, pivot: 'ticket' } },
  });
});

test('a success owes the undo of an unfinished step, and leaves other sagas alone', async () => {
  const [job, other] = [await scene.start(), await scene.start()];
  for (const lease of [job, other]) await book(lease, 'a');
  await begin(job, 'b');
  await scene.call('complete', job);
  expect([await states(job), await states(other)]).toEqual([['b owed'], ['a held']]);
});

test('a lost branch owes no undo of a step with a similar name', async () => {
  const job = await scene.start();
  for (const name of ['a', 'a-b', 'ab']) await book(job, name);
  await scene.value(`leasehold.undos_after_race($1, 'race', '["a"]')`, job.job_id);
  expect(await states(job)).toEqual(['a owed', 'a-b held', 'ab held']);
});

test('an undo waits for its own delay, and for a late request only if the outcome is unknown', async () => {
  const [done, delayed, unknown] = [await scene.start(), await scene.start(), await scene.start()];
  await begin(unknown, 'a');
  await book(done, 'a');
  await book(delayed, 'a', { delay_ms: 7000 });
  await advanceClock(db.pool, '3 s');
  for (const job of [done, delayed, unknown]) await rollBack(job);
  expect(await secondsUntilDue()).toEqual([0, 7, 20]);
});

test('no key merges the undos of two sagas, and no event cancels them', async () => {
  for (const job of [await scene.start(), await scene.start()]) {
    await book(job, 'a', { dedup_key: 'k', cancel_on: ['left=1'] });
    await rollBack(job);
  }
  expect(
    await db.select(
      `select num_nonnulls(dedup_key, cancel_on) from leasehold.jobs where queue = 'refunds'`,
    ),
  ).toEqual([0, 0]);
});

test('undos run one at a time, and their saga is needed until the last has ended', async () => {
  const job = await scene.start();
  const isNeeded = () => scene.value('leasehold.is_needed_for_undo($1)', job.job_id);
  for (const name of 'ab') await book(job, name);
  await rollBack(job);
  for (const expected of [
    ['a owed', 'b running'],
    ['a running', 'b undone'],
  ]) {
    expect(await secondsUntilDue()).toEqual([0]);
    const undo = await claimJob(db.sql, 'refunds');
    expect([await states(job), await isNeeded()]).toEqual([expected, true]);
    await scene.call('complete', undo);
    await scene.wakes();
  }
  expect(await isNeeded()).toBe(false);
});

test('an undo is stuck if it has not started 4 minutes after its own time', async () => {
  const job = await scene.start();
  const stuck = () =>
    db.select(
      'select n::int from leasehold.stuck_undos() f (kind, queue, since, begins_at, n) where n > 0',
    );
  await book(job, 'a', { delay_ms: 60_000 });
  await rollBack(job);
  await advanceClock(db.pool, '299 s');
  expect(await stuck()).toEqual([]);
  await advanceClock(db.pool, '2 s');
  expect(await stuck()).toEqual([1]);
  await claimJob(db.sql, 'refunds');
  expect(await stuck()).toEqual([]);
});

test("no question about a cancelled saga's pivot stays open if a person answers it meanwhile", async () => {
  const job = await scene.start();
  await book(job, 'a');
  await scene.call('begin_undo', job, 'ticket', 'key', null, 0);
  await scene.save(job, 'ticket', 'begun');
  await scene.value(`leasehold.cancel($1, 'maria')`, job.job_id);
  await scene.kill(job);
  await scene.overlap(
    (sql) =>
      sql.query(`select leasehold.resolve_step($1, 'ticket', true, '1', 'maria')`, [job.job_id]),
    (sql) => sql.query('select leasehold.wake_parents()', []),
  );
  await scene.wakes();
  expect(await db.select('select job_id from leasehold.job_state')).toEqual([]);
});
