/** `waitFor(event, { since })` ignores the events from before the job reached an earlier call. */
import { beforeEach, expect, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { rehearse, runOnce } from '../../../functions/package/testing.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const { pool } = await useDatabase({ clock: 'shared' });
const opened = defineEvent({ type: 'opened', schema: z.string(), key: () => 'ada' });
let script;
let onTips: () => unknown;
let refunds: number;
const flow = defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });
const refund = defineJob({ type: 'refund', run: () => void (refunds += 1) });
let jobs: ReturnType<typeof leasehold>;
beforeEach(() => {
  [onTips, refunds] = [() => undefined, 0];
  jobs = leasehold({
    ...NO_GRACE,
    jobs: [flow, refund],
    database: pool,
    logger: new RecordingLog(),
  });
});

const wait = (ctx, since?: string) => ctx.waitFor(opened, { key: 'ada', timeout: '3 days', since });
const sendTips = (ctx) => ctx.step('tips', async () => (await onTips()) && null);
const campaign = (then) => async (ctx) => {
  await ctx.step('welcome', () => undefined);
  await ctx.sleep('rest', '1 day');
  await sendTips(ctx);
  return await then(ctx);
};
const open = (mail: string, options = {}) => jobs.publish(opened, mail, options);
async function pass(time = '25 h'): Promise<void> {
  await advanceAllClocks(pool, time);
  await jobs.runDue();
}

/** Runs a campaign whose welcome mail is opened, up to the wait after the tips. */
async function start(then) {
  script = campaign(then);
  const job = await jobs.enqueue(flow);
  await jobs.runDue();
  await open('welcome');
  await pass();
  return job;
}

test('by default, an older event counts', async () => {
  expect((await jobs.get(await start(wait)))?.result).toBe('welcome');
});

test.each([
  ['a wait', (ctx) => wait(ctx, 'tips')],
  ['a wait in a loop', (ctx) => ctx.loop('l', 0, async (_, it) => it.end(await wait(it, 'tips')))],
  [
    'a wait since its loop',
    (ctx) => ctx.loop('l', 0, async (_, it) => it.end(await wait(it, 'l'))),
  ],
  [
    'a wait in a race',
    async (ctx) => {
      let mail;
      await ctx.race('r', {
        opened: async () => (mail = await wait(ctx, 'tips')),
        late: () => ctx.sleep('late', '9 days'),
      });
      return mail;
    },
  ],
])('%s ignores an older event, and takes the next one', async (_name, then) => {
  const job = await start(then);
  expect((await jobs.get(job))?.state).toBe('waiting');
  await open('tips');
  await jobs.runDue();
  expect((await jobs.get(job))?.result).toBe('tips');
});

test('each iteration ignores the events of earlier ones', async () => {
  script = (ctx) =>
    ctx.loop('mails', [], async (got, it) => {
      await it.step('send', async () => {
        if (got.length === 0) for (const mail of ['once', 'twice']) await open(mail);
      });
      const all = [...got, await wait(it, 'send')];
      return all.length === 2 ? it.end(all) : all;
    });
  const job = await jobs.enqueue(flow);
  await jobs.runDue();
  await pass('4 days');
  expect((await jobs.get(job))?.result).toEqual(['once', null]);
});

test('since the first call, events from before the first run are ignored', async () => {
  script = (ctx) => sendTips(ctx).then(() => wait(ctx, 'tips'));
  onTips = () => open('tips');
  const job = await jobs.enqueue(flow);
  await open('welcome');
  await pass();
  expect((await jobs.get(job))?.result).toBe('tips');
});

test('an answer to a try that failed still counts after its retry', async () => {
  onTips = async () => {
    onTips = () => undefined;
    await open('tips');
    throw new Error('The response was lost.');
  };
  const job = await start((ctx) => wait(ctx, 'tips'));
  await pass();
  expect((await jobs.get(job))?.result).toBe('tips');
});

test('a deploy that drops since, or adds it, leaves an open wait as it is', async () => {
  const job = await start((ctx) => wait(ctx, 'tips'));
  script = campaign(wait);
  await pass('4 days');
  expect(await jobs.get(job)).toMatchObject({ state: 'succeeded', result: undefined });

  script = (ctx) => sendTips(ctx).then(() => wait(ctx));
  const second = await jobs.enqueue(flow);
  await jobs.runDue();
  await open('early');
  script = (ctx) => sendTips(ctx).then(() => wait(ctx, 'tips'));
  await pass();
  expect((await jobs.get(second))?.result).toBe('early');
});

test('a waiting job can be cancelled, and erased with the event that it ignored', async () => {
  script = campaign((ctx) => wait(ctx, 'tips'));
  const job = await jobs.enqueue(flow, undefined, { tags: ['ada'] });
  await jobs.runDue();
  await open('welcome', { tags: ['ada'] });
  await pass();
  expect((await jobs.cancel(job)).outcome).toBe('cancelled');
  expect(await jobs.deleteMany({ where: { tag: 'ada' } })).toEqual({ count: 1, results: [] });
  expect((await pool.query('select from leasehold.signals')).rowCount).toBe(0);
});

test.each([
  ['a wait', (ctx, since) => wait(ctx, since)],
  [
    'a race',
    (ctx, since) => ctx.race('r', { a: () => wait(ctx, since), b: () => ctx.step('b', () => 1) }),
  ],
])('an unknown name in %s stops the job for a person, without a rollback', async (_name, then) => {
  const saga = (since) => async (ctx) => {
    await ctx.step('charge', () => 1, { undo: refund.job() });
    await then(ctx, since);
  };
  script = saga('chrage');
  const job = await jobs.enqueue(flow);
  await jobs.runDue();
  await pass();
  expect(await jobs.get(job)).toMatchObject({
    state: 'escalated',
    error: { message: expect.stringContaining('has not reached "chrage"') },
  });

  script = saga('charge');
  await open('meanwhile');
  await jobs.retry(job);
  await pass();
  expect([(await jobs.get(job))?.state, refunds]).toEqual(['succeeded', 0]);
});

test('the test kit answers the same', async () => {
  const stale = { event: opened.event('welcome'), after: 'welcome' };
  const fresh = { event: opened.event('tips'), after: 'tips' };
  const run = async (...events) => (await runOnce(flow, undefined, { events })).result;
  script = campaign(wait);
  expect(await run(stale)).toBe('welcome');
  script = campaign((ctx) => wait(ctx, 'tips'));
  expect(await run(stale)).toBeFalsy();
  expect(await run(stale, fresh)).toBe('tips');
  expect(await run(stale, opened.event('any'))).toBe('any');
  await rehearse(flow, undefined, { events: [stale, fresh] });
  script = campaign((ctx) => wait(ctx, 'typo'));
  await expect(run(fresh)).rejects.toThrow('has not reached "typo"');
});
