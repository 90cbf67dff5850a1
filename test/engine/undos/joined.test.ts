/** A rollback stops the children that its saga has joined, so that nothing ships after a refund. */
// @module-tag slow
import { expect, test } from 'vitest';

import type { JobContext } from '../../../functions/package/index.ts';
import { defineJob } from '../../../functions/package/index.ts';
import { refuse, useSagaApp } from './support/saga-app.ts';

const { jobs, pool, scripts, ledger, start, run, stateOf, book, issue, child } = await useSagaApp();

const far = defineJob({ type: 'far' });
/** The first parcel is due at once, and the others tomorrow. */
const parcels = () =>
  [1, 2, 3].map((at) =>
    child.job(undefined, { uniqueKey: `parcel ${at}`, delay: at === 1 ? '0 s' : '1 day' }),
  );
const spawnAndJoin = (ctx: JobContext, list: Parameters<JobContext['spawn']>[1] = parcels()) =>
  ctx.spawn('parcels', list).then(() => ctx.join('parcels'));
const loseFirst = (): void => {
  let isFirst = true;
  scripts.child = () => (isFirst ? ((isFirst = false), refuse()) : void ledger.push('ship'));
};
const findDeadChild = async () => (await jobs.list({ type: 'child', state: 'dead' })).jobs[0]!.id;
const inPastIteration = (ctx: JobContext, list?: Parameters<JobContext['spawn']>[1]) =>
  ctx
    .loop('all', 0, (_, one) => spawnAndJoin(one, list).then(refuse, () => undefined))
    .then(refuse);

test.each<[string, (ctx: JobContext) => unknown]>([
  ['its join fails', spawnAndJoin],
  ['it gives up after a join', (ctx) => spawnAndJoin(ctx).catch(refuse)],
  ['it gives up after the join of a past iteration', inPastIteration],
])('no parcel ships after the refund if %s', async (_, ship) => {
  loseFirst();
  await start((ctx) => book(ctx, 'card').then(() => ship(ctx)));
  expect(await run('2 days')).toBe('+card -card');
});

test.each<[string, (ctx: JobContext) => unknown]>([
  ['joined', (ctx) => spawnAndJoin(ctx, [far.job(), child.job(undefined, { delay: '10 s' })])],
  [
    'of a past iteration',
    (ctx) => inPastIteration(ctx, [far.job(), child.job(undefined, { delay: '10 s' })]),
  ],
])('the undos wait until a running child, %s, has stopped', async (_, ship) => {
  loseFirst();
  await start((ctx) => book(ctx, 'card').then(() => ship(ctx)));
  const [lease] = (await pool.query(`select * from leasehold.claim('far', 'w', gen_random_uuid())`))
    .rows;
  expect(await run('10 s')).toBe('+card');
  await pool.query(`select leasehold.complete($1, 'w', $2)`, [lease.job_id, lease.fencing_token]);
  expect(await run()).toBe('+card -card');
});

test('the dead parcel cannot be retried after the refund, but its saga can', async () => {
  loseFirst();
  const id = await start((ctx) => book(ctx, 'card').then(() => spawnAndJoin(ctx)));
  await run();
  expect((await jobs.retry(await findDeadChild())).outcome).toBe('error_handled');
  expect((await jobs.retry(id, { fromStep: 'parcels' })).outcome).toBe('retried');
  await run();
  expect([await run('2 days'), await stateOf(id)]).toEqual([
    '+card -card +card ship ship ship',
    'succeeded',
  ]);
});

test('a retry spawns the cancelled parcels again, also from before the undone step', async () => {
  loseFirst();
  const id = await start(async (ctx) => {
    await ctx.spawn('parcels', parcels());
    await book(ctx, 'card');
    await ctx.join('parcels');
  });
  await run();
  const { outcome, repeats } = await jobs.retry(id);
  expect([outcome, repeats?.from]).toEqual(['not_undone', 'parcels']);
});

test.each<[string, (ctx: JobContext) => unknown, string]>([
  ['has nothing to undo', spawnAndJoin, 'ship ship ship'],
  [
    'has passed its pivot',
    (ctx) =>
      book(ctx, 'card')
        .then(() => issue(ctx))
        .then(() => spawnAndJoin(ctx)),
    '+card +ticket ship ship ship',
  ],
  [
    'has never joined them',
    (ctx) =>
      book(ctx, 'card')
        .then(() => ctx.spawn('parcels', parcels()))
        .then(refuse),
    '+card -card ship ship ship',
  ],
])('the children go on, and a dead one can be retried, if the job %s', async (_, script, end) => {
  loseFirst();
  await start(script);
  await run('2 days');
  expect((await jobs.retry(await findDeadChild(), { anyway: true })).outcome).toBe('retried');
  expect(await run()).toBe(end);
});
