/** Among the jobs of one type, tenant and priority, the oldest goes first. */
import { expect, test } from 'vitest';

import { defineJob, defineLimit, Snooze, unchecked } from '../../../functions/package/index.ts';
import type { JobContext, Limit } from '../../../functions/package/index.ts';
import { useDatabase } from '../../support/fixture.ts';
import { withLimits } from './support/with-limits.ts';

const { createApp } = withLimits(await useDatabase());
const api = defineLimit({ name: 'api', rate: { units: 1, per: '10 s' } });
const fast = defineLimit({ name: 'fast', rate: { units: 10, per: '1 s' } });
const plan = defineLimit({ name: 'plan', concurrency: 1 });

type Run = (ctx: JobContext, call: () => void) => unknown;

/** Adds one job for each name. `calls` gets that name for each of its calls. */
async function start(names: string[], run: Run, limit?: Limit) {
  const calls: string[] = [];
  const flow = defineJob({
    type: 'flow',
    schema: unchecked<string>(),
    ...(limit && { limit }),
    run: ({ payload }, ctx) => run(ctx, () => void calls.push(payload)),
  });
  const drain = defineJob({ type: 'drain', limit: api, run: () => undefined });
  const { jobs, pass } = createApp([flow, drain], [api, fast, plan]);
  // With an empty bucket, it does not matter which job asks first.
  await jobs.enqueue(drain);
  await pass('0 s');
  await jobs.enqueue(names.map((name) => flow.job(name)));
  await pass('0 s');
  return { calls, pass };
}

const threeSteps =
  (limit: Limit): Run =>
  async (ctx, call) => {
    for (const name of 'xyz') await ctx.step(name, call, { limit });
  };

test.for([
  ['no limit', undefined],
  ['a permit', plan],
  ['the same rate', api],
] as const)(
  'a job with %s makes all its calls before the next one',
  { tags: 'slow' },
  async ([, limit]) => {
    const { calls, pass } = await start(['a', 'b', 'c'], threeSteps(api), limit);
    await pass('10 s', limit === api ? 8 : 6);
    expect(calls.join('')).toBe('aaabbb');
  },
);

test('of 30 workflows with three steps, the median ends by call 55', { tags: 'slow' }, async () => {
  const names = Array.from({ length: 30 }, (_, index) => String(index));
  const { calls, pass } = await start(names, threeSteps(fast));
  await pass('100 ms', 92);
  expect(calls).toHaveLength(90);
  const ends = names.map((name) => calls.lastIndexOf(name) + 1).toSorted((a, b) => a - b);
  expect(ends[15]).toBeLessThanOrEqual(55);
});

test('each iteration of a loop counts as new, and keeps that place for its steps', async () => {
  const { calls, pass } = await start(['a', 'b'], (ctx, call) =>
    ctx.loop('pages', 0, async (page, iteration) => {
      for (const name of 'xy') await iteration.step(name, call, { limit: api });
      return page + 1;
    }),
  );
  await pass('10 s', 8);
  expect(calls.join('')).toBe('aabbaabb');
});

test('a job that snoozes counts as new', async () => {
  const { calls, pass } = await start(
    ['a', 'b'],
    (_, call) => {
      call();
      throw new Snooze('1 s');
    },
    api,
  );
  await pass('5 s', 8);
  expect(calls.join('')).toBe('abab');
});
