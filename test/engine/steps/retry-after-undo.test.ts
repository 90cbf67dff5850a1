/** A person's retry, after something other than a `catch` of the job itself has gone on without the failed work. */
import { beforeEach, expect, test } from 'vitest';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

type Script = (ctx: JobContext) => Promise<unknown>;
let script: Script;
let [ran, broken] = [[] as string[], [] as string[]];

const step = (ctx: JobContext, name: string, before?: () => unknown) =>
  ctx.step(name, async () => {
    await before?.();
    ran.push(name);
    if (broken.includes(name)) throw new PermanentError('No.', { code: 'broken' });
  });
const ship = defineJob({ type: 'ship', run: (_job, ctx) => step(ctx, 'ship') });
const pack = defineJob({ type: 'pack', run: (_job, ctx) => ctx.call('ship', ship) });
const order = defineJob({ type: 'order', run: (_job, ctx) => script(ctx) });
const insured = defineJob({
  type: 'insured',
  run: (_job, ctx) => script(ctx),
  onDead: () => void ran.push('onDead'),
});
let jobs: NodeJobs;
beforeEach(() => {
  jobs = leasehold({
    database: db.pool,
    logger: new RecordingLog(),
    jobs: [ship, pack, order, insured],
    ...NO_GRACE,
  });
});

async function run(failing: string[] = []): Promise<string[]> {
  [ran, broken] = [[], failing];
  await jobs.runDue();
  return ran.toSorted();
}

async function start(handler: Script, failing: string[], hasOnDead = false): Promise<string> {
  script = handler;
  const { id } = await (hasOnDead ? jobs.enqueue(insured) : jobs.enqueue(order));
  await run(failing);
  return id;
}

async function findDeadChildren(): Promise<string[]> {
  return (await jobs.list({ state: 'dead', queue: 'ship' })).jobs.map(({ id }) => id);
}

test('a card that has failed after the wallet paid is not charged', async () => {
  const shipping = Promise.withResolvers<void>();
  const id = await start(
    async (ctx) => {
      const card = step(ctx, 'card', () => shipping.promise);
      await Promise.any([card, step(ctx, 'wallet')]);
      await step(ctx, 'ship', () => {
        shipping.resolve();
        return card.catch(() => undefined);
      });
    },
    ['card', 'ship'],
  );
  await jobs.retry(id);
  expect(await run()).toEqual(['ship']);
});

async function throwLast(calls: Promise<unknown>[]): Promise<void> {
  await Promise.allSettled(calls);
  await Promise.all(calls.toReversed());
}

test.each<[string, (calls: Promise<unknown>[]) => Promise<unknown>]>([
  ['all', (calls) => Promise.all(calls)],
  ['any', (calls) => Promise.any(calls)],
  ['allSettled', throwLast],
])('one retry mends the siblings of Promise.%s', async (_, combine) => {
  const id = await start((ctx) => combine([step(ctx, 'a'), step(ctx, 'b')]), ['a', 'b']);
  await jobs.retry(id);
  expect(await run()).toEqual(['a', 'b']);
});

const PARENTS: [string, Script][] = [
  ['has died of it', (ctx) => ctx.call('ship', ship)],
  [
    'has died of it and a failed sibling',
    (ctx) => throwLast([step(ctx, 'a'), ctx.call('ship', ship)]),
  ],
  ...(['wait', 'continue'] as const).map((onDeadChild): [string, Script] => [
    `joins with "${onDeadChild}"`,
    (ctx) => ctx.spawn('all', [ship.job()]).then(() => ctx.join('all', { onDeadChild })),
  ]),
];
for (const [what, handler] of PARENTS) {
  const group = what.includes('sibling') ? { tags: 'slow' } : {};
  test(`a dead child can be retried if its parent ${what}`, group, async () => {
    const id = await start(handler, ['a', 'ship']);
    const [child = ''] = await findDeadChildren();
    expect((await jobs.retry(child)).outcome).toBe('retried');
    await jobs.retry(id);
    expect(await run()).toContain('ship');
    expect((await jobs.get(id))?.state).toBe('succeeded');
  });
}

test('a bulk retry counts a child that its parent has taken along', async () => {
  const id = await start((ctx) => ctx.call('ship', ship), ['ship']);
  const [child = ''] = await findDeadChildren();
  expect(await jobs.retry([id, child])).toMatchObject({ count: 2 });
  expect(await run()).toEqual(['ship']);
});

const refund: Script = (ctx) => ctx.call('ship', ship).catch(() => step(ctx, 'refund'));

const REFUNDS: [string, Script][] = [
  ['its parent', refund],
  ['a parent that died later', (ctx) => refund(ctx).then(() => step(ctx, 'mail'))],
  ['its grandparent', (ctx) => ctx.call('pack', pack).catch(() => step(ctx, 'refund'))],
  [
    'a past iteration',
    (ctx) =>
      ctx.loop('l', 0, async (_, iteration) => {
        await refund(iteration);
      }),
  ],
];
for (const [who, handler] of REFUNDS) {
  const group = who === 'its parent' ? {} : { tags: 'slow' };
  test(`a dead child ships only "anyway" after a refund by ${who}`, group, async () => {
    await start(handler, ['ship', 'mail']);
    expect(ran).toContain('refund');
    const [child = ''] = await findDeadChildren();
    expect((await jobs.retry(child)).outcome).toBe('error_handled');
    expect((await jobs.rerun(child)).outcome).toBe('error_handled');
    expect((await jobs.retry(child, { anyway: true })).outcome).toBe('retried');
  });
}

test('an onDead does not forbid a retry, which charges no second time', async () => {
  const id = await start(
    (ctx) => step(ctx, 'charge').then(() => step(ctx, 'ship')),
    ['ship'],
    true,
  );
  expect(ran).toEqual(['charge', 'ship', 'onDead']);
  expect((await jobs.retry(id)).outcome).toBe('retried');
  expect(await run()).toEqual(['ship']);
});
