/** The recipes of the guides to workflows and sagas, as the pages print them, on a real database. All errors are ordinary ones. */
import { runInThisContext } from 'node:vm';
import { describe, expect, test } from 'vitest';
import { defineJob } from '../../../functions/package/index.ts';
import { rehearse } from '../../../functions/package/testing.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { advanceClock } from '../../support/clock.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { useFlowApp } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';

const GUIDES = ['workflows', 'sagas']
  .map((name) => readIfPresent(`docs/guides/${name}.md`))
  .join('');
const steps = await useFlowApp();

/**
 * Returns the first sample below a heading as a handler.
 *
 * @param app the names that the sample uses beside `ctx` and `payload`
 * @param result the variable of the sample that the handler returns
 */
function readRecipe(heading: string, app: object, result = 'undefined'): Script {
  const [, text = ''] = GUIDES.split(`# ${heading}\n`);
  const [sample] = samplesOf({ text }, 'ts');
  if (sample === undefined) throw new Error(`The guides have no sample below "${heading}".`);
  const run = runInThisContext(
    `async ({ ctx, payload, bank, shop }) => { ${sample.text}; return ${result}; }`,
  ) as (names: object) => Promise<unknown>;
  return (ctx) => run({ ctx, payload: { orderId: '42' }, ...app });
}

/** Runs the job until it has ended, and skips its pauses. */
async function finish(id: string) {
  for (let runs = 0; runs < 20; runs += 1) {
    await steps.runLater();
    const job = await steps.jobs.get(id);
    if (job?.state === 'succeeded' || job?.state === 'dead') return job;
  }
  throw new Error('The job does not end.');
}

function rehearseRecipe(script: Script, options: Parameters<typeof rehearse>[2] = {}) {
  const job = defineJob({ type: 'recipe', maxAttempts: 3, run: (_job, ctx) => script(ctx) });
  return rehearse(job, undefined, { queues: {}, ...options });
}

describe('the saga', () => {
  function createSaga(failures: number) {
    const calls: string[] = [];
    const bank = {
      charge: () => (calls.push('charge'), { id: 'ch_1' }),
      refund: (id: string) => void calls.push(`refund ${id}`),
    };
    const ship = (): void => {
      calls.push('ship');
      if (calls.length <= failures + 1) throw new Error('The carrier is down.');
    };
    return { calls, script: readRecipe('Undo in a `catch`', { bank, shop: { ship } }) };
  }

  test('refunds once after the last attempt of its job, and the job is dead', async () => {
    const { calls, script } = createSaga(Infinity);
    expect(await finish(await steps.add(script, { maxAttempts: 3 }))).toMatchObject({
      state: 'dead',
    });
    expect(calls).toEqual(['charge', 'ship', 'ship', 'ship', 'refund ch_1']);
  });

  test('refunds nothing if the last attempt ships', async () => {
    const { calls, script } = createSaga(2);
    expect(await finish(await steps.add(script, { maxAttempts: 3 }))).toMatchObject({
      state: 'succeeded',
    });
    expect(calls).toEqual(['charge', 'ship', 'ship', 'ship']);
  });

  test('does the same in rehearse', async () => {
    const { calls, script } = createSaga(Infinity);
    await expect(rehearseRecipe(script, { reset: () => calls.splice(0) })).rejects.toThrow(
      /^The carrier is down/,
    );
    expect(calls).toEqual(['charge', 'ship', 'ship', 'ship', 'refund ch_1']);
  });
});

describe('the time-out with a fallback', () => {
  const withQuote = (quote: (orderId: string, signal: AbortSignal) => unknown) =>
    readRecipe('Race with a fallback', { shop: { quote } }, 'cents');

  test('takes the quote that comes in time', async () => {
    expect(await finish(await steps.add(withQuote(() => 350)))).toMatchObject({ result: 350 });
  });

  test('falls back if the step keeps failing', async () => {
    const script = withQuote(() => Promise.reject(new Error('The carrier is down.')));
    expect(await finish(await steps.add(script))).toMatchObject({ result: 499 });
    expect(await rehearseRecipe(script)).toMatchObject({ result: 499 });
  });

  test('falls back if the step hangs, and stops it', async () => {
    const { promise: asked, resolve } = Promise.withResolvers<AbortSignal>();
    const script = withQuote((_orderId, signal) => new Promise(() => resolve(signal)));
    const id = await steps.add(script);
    const running = steps.run();
    const signal = await asked;
    await advanceClock(steps.pool, '10 s');
    await running;
    expect(await steps.resultOf(id)).toBe(499);
    expect(signal.aborted).toBe(true);
  });
});

test('paging counts all 50 items, although one page responds with a 503', async () => {
  const pages: number[] = [];
  const importPage = (page: number): number => {
    pages.push(page);
    if (pages.length === 4) throw new Error('503 Service Unavailable');
    return page <= 5 ? 10 : 0;
  };
  const script = readRecipe('Loops', { shop: { importPage } }, 'imported');
  expect(await finish(await steps.add(script))).toMatchObject({ result: 50 });
  expect(pages).toEqual([1, 2, 3, 4, 4, 5, 6]);
  expect((await rehearseRecipe(script, { reset: () => pages.splice(0) })).result).toBe(50);
});
