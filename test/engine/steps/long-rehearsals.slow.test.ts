/** The test kit with many attempts or iterations. */
import { setImmediate } from 'node:timers/promises';
import { promiseHooks, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect, onTestFinished, test } from 'vitest';
import { defineJob } from '../../../functions/package/index.ts';
import { rehearse, runOnce } from '../../../functions/package/testing.ts';
import type { Script } from '../../support/flow-app.ts';

const jobOf = (script: Script) => defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });
const down = (): Promise<never> => Promise.reject(new Error('Down.'));

test('in rehearse, each step has its own attempts, also beyond 100 in all', async () => {
  const job = jobOf(async (ctx) => {
    let caught = 0;
    for (let at = 0; at < 2; at += 1)
      await ctx.step(`mail ${at}`, down, { maxAttempts: 60 }).catch(() => (caught += 1));
    return caught;
  });
  expect(await rehearse(job)).toMatchObject({ result: 2 });
});

test('a loop beside a long step keeps no promises of finished iterations', async () => {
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

test('a step of a rehearsal takes fewer promises than a single wait of 200 microtasks', async () => {
  const steps = 20;
  const job = jobOf(async (ctx) => {
    for (let at = 0; at < steps; at += 1) await ctx.step(`step ${at}`, () => at);
  });
  let promises = 0;
  onTestFinished(promiseHooks.onInit(() => (promises += 1)) as () => void);
  await rehearse(job);
  // The job runs once for each step, and a cut run also replays half of them on average.
  expect(promises / (1.5 * steps * steps)).toBeLessThan(200);
});
