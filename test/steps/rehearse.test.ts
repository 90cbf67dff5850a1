import { setImmediate } from 'node:timers/promises';
import { promiseHooks, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { afterAll, expect, onTestFinished, test } from 'vitest';
import { fulfilOrder } from '../../docs/examples/steps/order.ts';
import { PermanentError, defineJob } from '../../functions/package/index.ts';
import type { JobContext } from '../../functions/package/index.ts';
import { rehearse, runBatchOnce, runOnce } from '../../functions/package/testing.ts';
import { startServices } from './support/services.ts';
import type { Script } from './support/steps-harness.ts';

const services = await startServices();
afterAll(() => services.close());
const jobOf = (script: Script) => defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });

test.each([
  [{ approve: 'ship' }, 100, ['list recipients', 'notify', 'notify/joined']],
  [{}, 0, ['refund']],
])('the order example passes with the answers %o', async (answers, notified, last) => {
  const end = await rehearse(
    fulfilOrder,
    { orderId: 'A', cents: 5 },
    {
      env: { SERVICES_URL: services.url },
      answers,
      reset: services.reset,
      observe: () => services.effects,
    },
  );
  expect(end).toMatchObject({
    result: { notified },
    steps: ['charge', 'cool off', 'approve', ...last],
  });
  expect(end.enqueued).toHaveLength(notified);
});

test('rehearse accepts random results, caught errors, parallel steps, signals and loops', async () => {
  const job = jobOf(async (ctx) => [
    await Promise.all([ctx.step('id', () => Math.random()), ctx.step('now', () => Date.now())]),
    await ctx.step('fails', () => Promise.reject(new PermanentError('no', 'No.'))).catch(String),
    await ctx.waitFor('go'),
    await ctx.loop('count', 0, (at) => (at < 1 ? at + 1 : undefined)).then(() => 'counted'),
  ]);
  const { steps } = await rehearse(job, undefined, { signals: [{ signal: 'go' }] });
  expect(steps).toEqual(['id', 'now', 'fails', 'go', 'count/0', 'count/1']);
});

let mails = 0;
test.each<[string, Script]>([
  [
    'Cut off after "a", the step "b" gave 0 instead of 5',
    async (ctx) => {
      let total = 0;
      await ctx.step('a', () => (total = 5));
      await ctx.step('b', () => total);
    },
  ],
  ['"enqueued" was', (ctx) => ctx.enqueue(jobOf(() => 1)).then(() => ctx.sleep('a', '1 day'))],
  ['"observed" was 2 instead of 1', (ctx) => ctx.sleep('a', `${(mails += 1)} days`)],
  ['"result" was', (ctx) => ctx.sleep('a', '1 day').then(() => ctx.fencingToken)],
  ['Names must not depend on time or chance', (ctx) => ctx.step(String(Math.random()), () => 1)],
  [
    'Cut off inside "a", the step "a" ran twice',
    (ctx) => ctx.step('a', () => 1, { check: () => null }),
  ],
])('rehearse reports: %s', async (message, script) => {
  const fakes = { reset: () => (mails = 0), observe: () => mails };
  await expect(rehearse(jobOf(script), undefined, fakes)).rejects.toThrow(message);
});

test.each<[string, Script]>([
  ['boom', (ctx) => ctx.step('a', () => Promise.reject(new Error('boom'))).catch(String)],
  ['It would wait forever', (ctx) => ctx.waitFor('a')],
])('runOnce throws what ends the attempt: %s', async (message, script) => {
  await expect(runOnce(jobOf(script))).rejects.toThrow(message);
});

test('a step in runBatch fails all jobs of the call, and none hangs', async () => {
  const job = defineJob({
    type: 'batch',
    runBatch: async (jobs) => {
      for (const { context } of jobs) await (context as JobContext).step('a', () => 1);
    },
  });
  const failure = { error: { code: 'invalid_step' } };
  expect((await runBatchOnce(job, [undefined, undefined])).outcomes).toMatchObject([
    failure,
    failure,
  ]);
});

test('rehearse retries a step, so that a test reaches the catch after its last attempt', async () => {
  const failing = (options: { attempts?: number }) =>
    jobOf((ctx) =>
      ctx.step('mail', () => Promise.reject(new Error('Down.')), options).catch(() => 'caught'),
    );
  expect(await rehearse(failing({ attempts: 3 }))).toMatchObject({ result: 'caught' });
  await expect(rehearse(failing({}))).rejects.toThrow('Down.');
});

test('a test finds a nested step, also after an await', async () => {
  const job = jobOf((ctx) =>
    ctx.step('outer', () => Promise.resolve().then(() => ctx.step('inner', () => 1))),
  );
  await expect(runOnce(job)).rejects.toMatchObject({ code: 'nested_step' });
});

test('a loop beside a long step keeps no promises of finished rounds', async () => {
  setFlagsFromString('--expose-gc');
  const collectGarbage = runInNewContext('gc') as () => void;
  const promises: WeakRef<Promise<unknown>>[] = [];
  const stopWatching = promiseHooks.onInit((one) => promises.push(new WeakRef(one))) as () => void;
  onTestFinished(stopWatching);
  let kept = Infinity;
  const job = jobOf((ctx) => {
    const loop = ctx.loop('count', 0, async (at) => {
      if (at < 1000) return at + 1;
      // A WeakRef holds its target until the event loop turns.
      await setImmediate();
      collectGarbage();
      kept = promises.filter((one) => one.deref() !== undefined).length;
      return undefined;
    });
    return ctx.step('long', () => loop);
  });
  await runOnce(job);
  expect(kept).toBeLessThan(500);
});

const never = (): Promise<never> => new Promise(() => undefined);
const down = (): Promise<never> => Promise.reject(new Error('Down.'));
test.each<[string, Script]>([
  [
    'a quick step against a slow one',
    (ctx) => Promise.race([ctx.step('a', () => setImmediate('a')), ctx.step('b', () => 'won')]),
  ],
  [
    'a step against a long sleep',
    (ctx) => Promise.race([ctx.sleep('a', '1 day'), ctx.step('b', () => setImmediate('won'))]),
  ],
  [
    'the shorter of two sleeps',
    (ctx) => Promise.race([ctx.sleep('a', '2 days'), ctx.sleep('b', '1 day').then(() => 'won')]),
  ],
  [
    'a signal against a step',
    (ctx) => Promise.race([ctx.step('a', never), ctx.waitFor('won').then((got) => got?.signal)]),
  ],
  [
    'a step against one that fails',
    (ctx) => Promise.any([ctx.step('a', down), ctx.step('b', () => 'won')]),
  ],
  [
    'a step against a signal that never comes',
    (ctx) => Promise.race([ctx.waitFor('a'), ctx.step('b', () => 'won')]).then(setImmediate),
  ],
  [
    'the catch after a long backoff',
    (ctx) => ctx.step('a', down, { backoff: '1 h' }).catch(() => 'won'),
  ],
])('R.1 in a test, the winner is %s', async (_what, race) => {
  const job = jobOf(async (ctx) => {
    const winner = await race(ctx);
    return await ctx.step(`after ${String(winner)}`, () => winner);
  });
  expect(await rehearse(job, undefined, { signals: [{ signal: 'won' }] })).toMatchObject({
    result: 'won',
  });
});

test('R.1 rehearse finds a race that code outside of steps decides', async () => {
  const job = jobOf(async (ctx) => {
    const timer = setImmediate('timer');
    const slow = ctx.step('slow', () => timer.then(() => 'step'));
    const winner = await Promise.race([slow, timer]);
    await slow;
    await ctx.step(`after ${winner}`, () => 1);
  });
  await expect(rehearse(job)).rejects.toThrow('the job ran the new step "after step"');
});
