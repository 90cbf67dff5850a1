import { expect, test, vi } from 'vitest';

import { dispatch } from '../../../shared/dispatch/dispatcher.ts';
import { wakeParents } from '../../support/sql/step-calls.ts';
import { answerQuestion } from './support/answer-question.ts';
import { useFlowApp, double } from '../../support/flow-app.ts';

const { add, run, runLater, resultOf, work, wakeUps, app, jobs, pool, sql } = await useFlowApp();

test('a sleep stops the handler for good and spends no attempt, even if its answer is lost', async () => {
  const seen: string[] = [];
  await add(
    async (ctx) => {
      ctx.signal.addEventListener('abort', () => void seen.push('abort'));
      await ctx.sleep('rest', '3 days').finally(() => seen.push('finally'));
    },
    { maxAttempts: 1 },
  );
  app.http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /leasehold\.wait/ });
  expect(await run()).toMatchObject({ outcome: 'suspended' });
  expect(await run()).toMatchObject({ outcome: 'empty' });
  expect(await runLater()).toMatchObject({ outcome: 'succeeded', attempt: 1 });
  expect(seen).toEqual(['abort', 'finally']);
});

test('waits get an early signal, a later one by key, and null after their timeout', async () => {
  const id = await add(
    async (ctx) => [
      await ctx.waitFor('paid'),
      await ctx.waitFor('reply', { signals: ['yes', 'no'] }),
      await ctx.waitFor('review', { timeout: '1 day' }),
    ],
    { dedupKey: 'order-1' },
  );
  expect((await jobs.sendSignal(id, 'paid', { cents: 5 })).outcome).toBe('buffered');
  await run();
  await wakeUps();
  expect((await jobs.sendSignal({ queue: 'flow', dedupKey: 'order-1' }, 'no')).outcome).toBe(
    'woken',
  );
  expect(await wakeUps()).toHaveLength(1);
  await run();
  await runLater();
  expect(await resultOf(id)).toMatchObject([
    { payload: { cents: 5 }, by: 'app' },
    { signal: 'no' },
    null,
  ]);
});

test('a handler gets the answer of a person, and null after the timeout', async () => {
  const id = await add(async (ctx) => [
    await ctx.askPerson('first', 'Ship?', { choices: ['yes', 'no'] }),
    await ctx.askPerson('second', 'Sure?', { timeout: '1 day' }),
  ]);
  await run();
  await answerQuestion(sql, 'yes');
  await wakeParents(sql);
  await run();
  await runLater();
  expect(await resultOf(id)).toEqual([{ answer: 'yes', by: 'maria' }, null]);
});

test.each([
  [
    'continue',
    {
      state: 'succeeded',
      result: [{ result: 4 }, { state: 'dead', error: { code: 'negative' } }],
    },
  ],
  ['fail', { state: 'dead', error: { code: 'child_failed' } }],
  ['wait', { state: 'waiting' }],
] as const)(
  'a join with a dead child and onDeadChild "%s" is resolved by one poll',
  async (onDeadChild, end) => {
    const id = await add(async (ctx) => {
      await ctx.spawn('all', [double.job(2), double.job(-1)]);
      return await ctx.join('all', { onDeadChild });
    });
    await run();
    for (let child = 0; child < 2; child += 1) {
      await work('double');
      await wakeUps();
    }
    await dispatch(app.deps());
    await run();
    expect(await jobs.get(id)).toMatchObject(end);
  },
);

test('a loop resumes in its iteration, and leaves one row', async () => {
  const ran: unknown[] = [];
  const id = await add((ctx) =>
    ctx.loop('pages', 10, async (at, iteration) => {
      await iteration.loop('rows', 0, (row, inner) =>
        inner.step('copy', ({ name }) => void ran.push([at + row, name])),
      );
      await iteration.sleep('rest', '1 day');
      return at < 20 ? at + 10 : undefined;
    }),
  );
  await run();
  await runLater();
  expect(await runLater()).toMatchObject({ outcome: 'succeeded' });
  expect(ran).toEqual([
    [10, 'pages/0/rows/0/copy'],
    [20, 'pages/1/rows/0/copy'],
  ]);
  expect(
    (await pool.query('select name from leasehold.steps where job_id = $1', [id])).rows,
  ).toEqual([{ name: 'pages' }]);
});

test('a job that was cancelled while it ran ends at its next wait', async () => {
  await add(async (ctx) => {
    await jobs.cancel(ctx.lease.jobId);
    await ctx.sleep('rest', '1 day');
  });
  expect(await run()).toMatchObject({ outcome: 'cancelled' });
});

test('a job pauses when its subrequests run out', async () => {
  const step = vi.fn<(value: unknown) => void>();
  await add((ctx) => Promise.all(['a', 'b', 'c'].map((name) => ctx.step(name, step))), {
    maxAttempts: 1,
  });
  expect(await run({ platform: { maxSteps: 2 } })).toMatchObject({ outcome: 'suspended' });
  expect(step).toHaveBeenCalledTimes(2);
  expect(await run({ platform: { maxSteps: 2 } })).toMatchObject({ outcome: 'succeeded' });
  expect(step).toHaveBeenCalledTimes(3);
});

test('jobs that sleep in an automatic batch do not hold up the others', async () => {
  const ran: string[] = [];
  for (let count = 0; count < 8; count += 1) {
    await add(async (ctx) => {
      if ((await ctx.step('a', () => ran.push(ctx.lease.jobId))) % 2 === 0) await ctx.waitFor('go');
    });
  }
  const query = vi.spyOn(app.deps().sql, 'query');
  const deps = { config: { ...app.deps().config, jobsPerInvocation: 100 } };
  while ((await run(deps))['outcome'] !== 'empty');
  const claimed = query.mock.calls.flatMap(([text], at) =>
    text.includes('leasehold.claim_as_app(')
      ? [query.mock.settledResults[at]?.value as object[]]
      : [],
  );
  expect(Math.max(...claimed.map((rows) => rows.length))).toBe(7);
  const states = await Promise.all(ran.map(async (id) => (await jobs.get(id))?.state));
  expect(states).toEqual(
    Array.from({ length: 8 }, (_, at) => (at % 2 === 0 ? 'succeeded' : 'waiting')),
  );
});
