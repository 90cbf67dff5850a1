/** The progress of a fan-out. Covers leasehold.join_progress. */
// @module-tag slow
import { expect, test } from 'vitest';

import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { getPauseMs } from '../../../shared/output/reader.ts';
import { advanceClock } from '../../support/clock.ts';
import { createGates, startApp } from '../../support/node-app.ts';

const gates = createGates();
const page = defineJob({
  type: 'page',
  schema: unchecked<string>(),
  run: async ({ payload }) => {
    await gates.wait(payload);
    if (payload === 'torn') throw new PermanentError('Torn.');
  },
});
let runs = 0;
const scan = defineJob({
  type: 'scan',
  schema: unchecked<string[]>(),
  run: async ({ payload }, ctx) => {
    runs += 1;
    const pages = payload.map((name) =>
      page.job(name, { delay: name === 'late' ? '1 day' : '0 s' }),
    );
    await ctx.spawn('pages', pages);
    await ctx.join('pages', { onDeadChild: 'continue' });
  },
});
const single = defineJob({ type: 'single', run: (_, ctx) => ctx.call('cover', page, 'cover') });
const book = defineJob({
  type: 'book',
  run: async (_, ctx) => {
    await ctx.spawn('front', [page.job('front')]);
    await ctx.spawn('body', [page.job('body'), page.job('body')]);
    await Promise.all([ctx.join('front'), ctx.join('body')]);
    await ctx.spawn('index', [page.job('index')]);
    await ctx.join('index');
  },
});
const { db, jobs, follow } = await startApp([page, scan, single, book], { suspendGrace: '0 s' });
const untilWaiting = (job: { id: string }) =>
  expect.poll(() => jobs.get(job), { timeout: 10_000 }).toMatchObject({ state: 'waiting' });

test('get and watch count the children of a waiting job, and it is not woken', async () => {
  const job = await jobs.enqueue(scan, ['one', 'torn', 'late', 'last']);
  await untilWaiting(job);
  const watcher = await follow(job);
  await watcher.until({ children: { total: 4, succeeded: 0, dead: 0, cancelled: 0 } });
  gates.open('one');
  gates.open('torn');
  await jobs.cancelMany({ where: { type: page, state: 'scheduled' } });
  const children = { total: 4, succeeded: 1, dead: 1, cancelled: 1 };
  await expect.poll(() => watcher.seen.at(-1), { timeout: 10_000 }).toMatchObject({ children });
  expect(await jobs.get(job)).toMatchObject({ state: 'waiting', children });
  expect((await jobs.watch(job)[Symbol.asyncIterator]().next()).value).toMatchObject({ children });
  expect(runs).toBe(1);

  gates.open('last');
  expect(await watcher.ended).toMatchObject({ state: 'succeeded', children: undefined });
  expect(await jobs.get(job)).not.toHaveProperty('children');
});

test('a join that has ended counts until the joins beside it end, and no longer', async () => {
  const job = await jobs.enqueue(book);
  const until = (status: object) =>
    expect.poll(() => jobs.get(job), { timeout: 10_000 }).toMatchObject(status);
  await until({ state: 'waiting', children: { total: 3, succeeded: 0 } });
  gates.open('front');
  const done = `select count(*)::int from leasehold.steps where job_id = $1 and kind = 'join' and state = 'done'`;
  await expect.poll(() => db.select(done, job.id), { timeout: 10_000 }).toEqual([1]);
  expect(await jobs.get(job)).toMatchObject({ children: { total: 3, succeeded: 1 } });
  gates.open('body');
  await until({ children: { total: 1, succeeded: 0 } });
  gates.open('index');
  await jobs.result(job);
});

test('a call is no fan-out', async () => {
  const job = await jobs.enqueue(single);
  await untilWaiting(job);
  expect(await jobs.get(job)).not.toHaveProperty('children');
  gates.open('cover');
  await jobs.result(job);
});

test("a child's end is activity for a watcher, who reads at most once a second", async () => {
  const job = await jobs.enqueue(scan, ['late', 'late']);
  await untilWaiting(job);
  const readPause = async () =>
    getPauseMs(await callValue(db.sql, 'watch_job', { job_id: job.id }));
  await advanceClock(db.pool, '10 min');
  expect(await readPause()).toBeGreaterThan(60_000);
  await jobs.cancel((await jobs.list(page, { state: 'scheduled' })).jobs[0]);
  expect(await readPause()).toBe(1000);
});
