/** A result may be as large as a step's. Above that, the job succeeds, and everyone can see why it has no result. */
import { expect, test } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { createFullClient, work as pull } from '../../../functions/package/pull.ts';
import { MAX_RESULT_BYTES } from '../../../shared/lib/limits.ts';
import { signToken, useApp } from '../../support/app.ts';
import { NO_IDLE } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';
import { withClient } from '../../support/with-client.ts';
import { withJobs } from '../../support/with-jobs.ts';

/** Returns text of this size as JSON. Quotes are the worst case, because a response escapes them again. */
const quotes = (bytes: number) => '"'.repeat(bytes / 2 - 1);

const part = defineJob({
  type: 'part',
  schema: unchecked<number>(),
  run: ({ payload }) => quotes(payload),
});
let script: Script;
const flow = defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });
const { app, jobs, work } = withJobs(await useApp({ jobs: [flow, part] }));
const network = await withClient(app);

async function run(handler: Script) {
  script = handler;
  const added = await jobs.enqueue(flow);
  await work('flow', NO_IDLE);
  return added;
}

const WAYS: [string, (value: unknown) => Script][] = [
  ['returned', (value) => () => value],
  ['from finish', (value) => (ctx) => ctx.finish(app.database.pool, async () => value)],
];

test.each(WAYS)('a result of 4 MiB that is %s is stored', async (_way, toHandler) => {
  const text = 'x'.repeat(MAX_RESULT_BYTES - 2);
  const added = await run(toHandler(text));
  expect((await jobs.result(added)) === text).toBe(true);
  expect(await jobs.get(added)).not.toHaveProperty('resultProblem');
});

test.each(WAYS)('a larger result that is %s is explained once', async (_way, toHandler) => {
  const count = () => app.log.events.filter((event) => event === 'result_not_stored').length;
  const before = count();
  const added = await run(toHandler('x'.repeat(MAX_RESULT_BYTES)));
  expect(await jobs.get(added)).toMatchObject({
    state: 'succeeded',
    attempts: 1,
    resultProblem: 'The result is 4194306 bytes of JSON. The limit is 4194304.',
  });
  expect(count()).toBe(before + 1);
});

test('a result may have more keys than a request', { tags: 'slow' }, async () => {
  const added = await run(() => Array.from({ length: 260_000 }, () => ({ n: 1 })));
  expect(((await jobs.result(added)) as unknown[]).length).toBe(260_000);
});

test(
  'a join gets the largest results, in pages that fit a response',
  { tags: 'slow' },
  async () => {
    const sizes = [MAX_RESULT_BYTES - 1000, MAX_RESULT_BYTES];
    const added = await run(async (ctx) => {
      await ctx.spawn(
        'parts',
        sizes.map((bytes) => part.job(bytes)),
      );
      return (await ctx.join('parts')).map(({ result }) => JSON.stringify(result).length);
    });
    for (const queue of ['part', 'part', 'flow']) await work(queue, NO_IDLE);
    expect(await jobs.get(added)).toMatchObject({ state: 'succeeded', result: sizes });
  },
);

test.each([
  ['stores a result that fits its request', MAX_RESULT_BYTES - 1000, true],
  ['still succeeds if the request is too large', MAX_RESULT_BYTES - 2, false],
])('a pull worker %s', { tags: 'slow' }, async (_what, length, isStored) => {
  const { id } = await network.add('pulled');
  const client = createFullClient({
    url: 'https://shop.test',
    token: await signToken('work'),
    fetch: network.fetch,
  });
  const stop = new AbortController();
  await pull(client, 'pulled', () => (stop.abort(), 'x'.repeat(length)), {
    signal: stop.signal,
    wait: '0 s',
  });
  const job = await jobs.get(id);
  expect([job?.state, job?.attempts, !!job?.result, !job?.resultProblem]).toEqual([
    'succeeded',
    1,
    isStored,
    isStored,
  ]);
});
