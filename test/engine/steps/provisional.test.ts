/** A handler rejects the result of a step, by throwing before its next one. */
import { expect, test, vi } from 'vitest';

import { PermanentError, Snooze, TransientError } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { NO_IDLE, useFlowApp } from '../../support/flow-app.ts';

const { add, run, runLater, resultOf, jobs, sql } = await useFlowApp();
const BAD = new TransientError('That is no answer.', { code: 'bad_answer' });

/** Its answers are 1, 2, 3 and so on. */
function createModel() {
  const model = {
    calls: 0,
    ask: (ctx: Pick<JobContext, 'step'>, name = 'ask') =>
      ctx.step(name, () => (model.calls += 1), { provisional: true }),
  };
  return model;
}

test('only the rejected step runs again, also if a step beside it has ended later', async () => {
  const model = createModel();
  const rejected = Promise.withResolvers<void>();
  const slow = vi.fn<() => Promise<void>>(() => rejected.promise);
  const id = await add(async (ctx) => {
    const first = await model.ask(ctx, 'first');
    const beside = ctx.step('beside', slow);
    const second = await model.ask(ctx);
    rejected.resolve();
    if (second === 2) throw BAD;
    await beside;
    return [first, second];
  });
  await run();
  await runLater();
  expect(await resultOf(id)).toEqual([1, 3]);
  expect(slow).toHaveBeenCalledOnce();
});

test(
  'results that the handler has got together are rejected together',
  { tags: 'slow' },
  async () => {
    const model = createModel();
    const id = await add(async (ctx) => {
      const answers = await Promise.all([model.ask(ctx, 'a'), model.ask(ctx, 'b')]);
      if (answers.includes(1)) throw BAD;
      return answers;
    });
    await run();
    await runLater();
    expect(await resultOf(id)).toEqual([3, 4]);
  },
);

test(
  'five rejections in an iteration end the job, and a retry by a person asks again',
  { tags: 'slow' },
  async () => {
    const model = createModel();
    const id = await add((ctx) =>
      ctx.loop('turns', 0, async (_at, iteration) => {
        if ((await model.ask(iteration)) <= 5) throw BAD;
        return undefined;
      }),
    );
    for (let attempt = 0; attempt < 6; attempt += 1) await runLater(NO_IDLE);
    expect(await jobs.get(id)).toMatchObject({ state: 'dead', error: { code: 'bad_answer' } });
    expect(model.calls).toBe(5);
    await jobs.retry(id);
    await runLater();
    expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
  },
);

test.for([new Snooze('1 s'), new PermanentError('No.', { code: 'no' })])(
  'a $name rejects nothing, but a later attempt still can',
  { tags: 'slow' },
  async (first) => {
    const model = createModel();
    const [thrown, seen] = [[first, BAD], [] as number[]];
    const id = await add(async (ctx) => {
      seen.push(await model.ask(ctx));
      if (thrown.length > 0) throw thrown.shift() as Error;
    });
    await run();
    await jobs.retry(id);
    await runLater();
    await runLater();
    expect(seen).toEqual([1, 1, 2]);
  },
);

test('a result stays once another step has used it, even if that step has failed', async () => {
  const model = createModel();
  let attempt = 0;
  const id = await add(async (ctx) => {
    const amount = await model.ask(ctx);
    if ((attempt += 1) === 2) throw BAD;
    return await ctx.step('pay', () => (attempt === 1 ? Promise.reject(BAD) : amount));
  });
  while (attempt < 3) await runLater();
  expect(await resultOf(id)).toBe(1);
});

test('a rejection that comes again or late changes nothing', async () => {
  const id = await add(async ({ lease: { jobId: job_id, owner, fencingToken: fencing_token } }) => {
    const states = [];
    for (const [at, state] of ['done', 'rejected', 'rejected', 'done', 'rejected'].entries()) {
      const args = { job_id, owner, fencing_token, name: 'ask', state, failures: Math.min(at, 1) };
      const row: { state: string; position: number | null } = await callRow(sql, 'save_step', args);
      states.push(`${row.state} ${row.position}`);
    }
    return states;
  });
  await run();
  expect(await resultOf(id)).toEqual([
    'done 1',
    'retrying null',
    'retrying null',
    'done 1',
    'done 1',
  ]);
});
