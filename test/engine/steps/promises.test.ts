/** Steps and waits beside each other. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { setImmediate } from 'node:timers/promises';
import { describe, expect, expectTypeOf, test, vi } from 'vitest';

import {
  PermanentError,
  RetryAfter,
  Snooze,
  StepNotDone,
  TransientError,
} from '../../../functions/package/index.ts';
import type { StepContext } from '../../../functions/package/index.ts';
import { wakeParents } from '../../support/sql/step-calls.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { answerQuestion } from './support/answer-question.ts';
import { double, NO_IDLE, useFlowApp } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';

const { add, run, runLater, resultOf, work, app, jobs, pool, sql } = await useFlowApp();
const away = (): Promise<string> =>
  Promise.reject(new TransientError('No answer.', { code: 'away' }));
const never = (): Promise<never> => new Promise(() => undefined);
const codeOf = (error: unknown): string => (error as PermanentError).code;
const count = async (from: string, ...values: unknown[]) =>
  (await pool.query(`select from leasehold.${from}`, values)).rowCount;
const until = (from: string, ...values: unknown[]) =>
  vi.waitUntil(() => count(from, ...values), 10_000);

/** Returns a function that lists the waits and loads since. */
function recordCalls(): () => string[] {
  const query = vi.spyOn(app.deps().sql, 'query');
  return () =>
    query.mock.calls.flatMap(([text]) => /leasehold\.(wait|load_steps)\(/.exec(text)?.[1] ?? []);
}

describe('waits', () => {
  test('two questions are open at once, and cost one statement like a lone one', async () => {
    const id = await add((ctx) =>
      Promise.all([ctx.askPerson('legal', 'Fine?'), ctx.askPerson('finance', 'Fine?')]),
    );
    const calls = recordCalls();
    await run(NO_IDLE);
    expect(calls()).toEqual(['wait']);
    expect(await count(`job_state where stop_reason = 'question'`)).toBe(2);
    for (const outcome of ['suspended', 'succeeded']) {
      await answerQuestion(sql, 'yes');
      await wakeParents(sql);
      expect(await run(NO_IDLE)).toMatchObject({ outcome });
    }
    expect(await resultOf(id)).toMatchObject([{ answer: 'yes' }, { answer: 'yes' }]);
  });

  test('each branch of a map sleeps for its own time', async () => {
    const sent: string[] = [];
    await add((ctx) =>
      Promise.all(
        [2, 1].map(async (days) => {
          await ctx.step(`mail ${days}`, ({ name }) => sent.push(name));
          await ctx.sleep(`pause ${days}`, `${days} days`);
          await ctx.step(`remind ${days}`, ({ name }) => sent.push(name));
        }),
      ),
    );
    await run(NO_IDLE);
    await runLater(NO_IDLE);
    expect(sent).toEqual(['mail 2', 'mail 1', 'remind 1']);
    expect(await runLater(NO_IDLE)).toMatchObject({ outcome: 'succeeded' });
    expect(sent).toHaveLength(4);
  });

  test.each([
    ['30 min', 'paid'],
    ['90 min', 'slept'],
  ] as const)(
    'a signal after %s races a sleep of an hour by its time, however late the job resumes',
    async (delay, winner) => {
      const id = await add((ctx) =>
        Promise.race([
          ctx.waitFor('paid').then(() => 'paid'),
          ctx.sleep('limit', '1 h').then(() => 'slept'),
        ]),
      );
      await run();
      await advanceAllClocks(pool, delay);
      await jobs.sendSignal(id, 'paid');
      await advanceAllClocks(pool, '1 day');
      await run();
      expect(await resultOf(id)).toBe(winner);
    },
  );

  test('a wait that has lost leaves the signal to the next one', async () => {
    const id = await add(async (ctx) => {
      for (let week = 1; ; week += 1)
        if (
          await Promise.race([
            ctx.waitFor(`paid ${week}`, { signals: ['paid'] }),
            ctx.sleep(`week ${week}`, '7 days'),
          ])
        )
          return week;
    });
    await run();
    await advanceAllClocks(pool, '8 days');
    await jobs.sendSignal(id, 'paid');
    await run();
    expect(await resultOf(id)).toBe(2);
  });

  test(
    'a signal wins against a running step, and the losers end with the job',
    { tags: 'slow' },
    async () => {
      let signal: AbortSignal | undefined;
      const poll = async (step: StepContext) => {
        ({ signal } = step);
        await jobs.sendSignal(id, 'paid');
        await never();
      };
      const id = await add((ctx) =>
        Promise.race([ctx.waitFor('paid'), ctx.step('poll', poll), ctx.askPerson('ask', 'Paid?')]),
      );
      await run();
      expect(await resultOf(id)).toMatchObject({ signal: 'paid' });
      expect(signal?.aborted).toBe(true);
      expect(await count('job_state')).toBe(0);
    },
  );

  test.each([
    ['retrying', new RetryAfter('1 h')],
    ['snoozed', new Snooze('1 h')],
  ])('a time and a signal reach a job whose step is %s', async (outcome, error) => {
    const poll = vi.fn<() => Promise<never>>(() => Promise.reject(error));
    const id = await add((ctx) =>
      Promise.race([
        ctx.step('poll', poll),
        Promise.all([ctx.sleep('rest', '1 min'), ctx.waitFor('paid')]),
      ]),
    );
    expect(await run(NO_IDLE)).toMatchObject({ outcome });
    await advanceAllClocks(pool, '61 s');
    expect(await run(NO_IDLE)).toMatchObject({ outcome: 'suspended' });
    expect(poll).toHaveBeenCalledOnce();
    expect(await runLater(NO_IDLE)).toMatchObject({ outcome });
    expect((await jobs.sendSignal(id, 'paid')).outcome).toBe('woken');
    expect(await run(NO_IDLE)).toMatchObject({ outcome: 'succeeded' });
    expect(poll).toHaveBeenCalledTimes(2);
  });

  test(
    'a branch that reaches its step after the suspension resumes the job',
    { tags: 'slow' },
    async () => {
      const read = Promise.withResolvers<void>();
      const mail = vi.fn<() => void>();
      const id = await add((ctx) =>
        Promise.all([ctx.waitFor('reply'), read.promise.then(() => ctx.step('mail', mail))]),
      );
      expect(await run()).toMatchObject({ outcome: 'suspended' });
      read.resolve();
      await until('job_state where job_id = $1 and leasehold.has_due(queue)', id);
      expect(mail).not.toHaveBeenCalled();
      expect(await run()).toMatchObject({ outcome: 'suspended' });
      expect(mail).toHaveBeenCalledOnce();
    },
  );
});

describe('steps', () => {
  test('every attempt sees the same winner, also if it reaches that one last', async () => {
    const winners: string[] = [];
    const id = await add(async (ctx) => {
      await ctx.step('load the records', () => 1);
      const slow = ctx.step('slow', () =>
        until(`steps where job_id = $1 and name = 'quick'`, ctx.lease.jobId).then(() => 'slow'),
      );
      const quick = setImmediate()
        .then(setImmediate)
        .then(setImmediate)
        .then(() => ctx.step('quick', () => 'quick'));
      winners.push(await Promise.race([slow, quick]));
      await slow;
      await ctx.waitFor('go');
    });
    await run();
    await jobs.sendSignal(id, 'go');
    await run();
    expect(winners).toEqual(['quick', 'quick']);
  });

  test('a loser that always fails does not take the job with it', async () => {
    const id = await add(
      async (ctx) => {
        const winner = await Promise.any([
          ctx.step('first', away),
          ctx.step('second', () => 'second'),
        ]);
        await ctx.sleep('rest', '1 day');
        return winner;
      },
      { maxAttempts: 2 },
    );
    for (const outcome of ['retrying', 'suspended', 'succeeded'])
      expect(await runLater(NO_IDLE)).toMatchObject({ outcome });
    expect(await resultOf(id)).toBe('second');
  });

  test('the end of an iteration stops its losers', async () => {
    const signals: AbortSignal[] = [];
    const id = await add(async (ctx) => {
      await ctx.loop('iterations', 0, async (at, iteration) => {
        await Promise.race([
          iteration.step('hangs', ({ signal }) => (signals.push(signal), never())),
          iteration.askPerson('ask', 'Go?'),
          iteration.step('wins', () => 1),
        ]);
        return at < 2 ? at + 1 : undefined;
      });
      return [signals.map(({ aborted }) => aborted), await count('job_state')];
    });
    await run();
    expect(await resultOf(id)).toEqual([[true, true, true], 1]);
  });

  test('an error may wait for its await, and a step without one still runs', async () => {
    const forgotten = vi.fn<() => void>();
    const id = await add(async (ctx) => {
      const failing = ctx.step('fails', away, { maxAttempts: 1 });
      await ctx.step('slow', () =>
        until(`steps where job_id = $1 and state = 'failed'`, ctx.lease.jobId),
      );
      void ctx.step('forgotten', forgotten);
      return await failing.catch(codeOf);
    });
    await run();
    expect(await resultOf(id)).toBe('away');
    expect(forgotten).toHaveBeenCalledOnce();
  });

  test('a step runs in the asynchronous context of its call', async () => {
    const tenant = new AsyncLocalStorage<string>();
    const id = await add((ctx) =>
      Promise.all(
        ['a', 'b'].map((name) => tenant.run(name, () => ctx.step(name, () => tenant.getStore()))),
      ),
    );
    await run();
    expect(await resultOf(id)).toEqual(['a', 'b']);
  });
});

test.each<[string, Script]>([
  ['step', (ctx) => ctx.step('inner', away)],
  ['wait', (ctx) => ctx.waitFor('inner')],
  ['loop', (ctx) => ctx.loop('inner', 0, () => undefined)],
  ['call', (ctx) => ctx.call('inner', double, 1)],
])('a %s inside a step fails at once, and names both', async (_kind, inner) => {
  const id = await add((ctx) =>
    ctx.step('outer', async () => {
      await pool.query('select');
      await inner(ctx);
    }),
  );
  expect(await run()).toMatchObject({ outcome: 'dead', code: 'nested_step' });
  expect((await jobs.get(id))?.error?.message).toContain('"inner" inside of "outer"');
});

describe('the options of a step', () => {
  test('a call that hangs times out, and each retry is an attempt', async () => {
    const signals: AbortSignal[] = [];
    const hang = ({ signal }: StepContext) => (signals.push(signal), never());
    const id = await add(
      (ctx) =>
        ctx.step('call', hang, { timeout: '5 ms', maxAttempts: 3, backoff: '1 ms' }).catch(codeOf),
      { maxAttempts: 1 },
    );
    for (const outcome of ['retrying', 'retrying', 'succeeded'])
      expect(await runLater()).toMatchObject({ outcome });
    expect(await resultOf(id)).toBe('step_timeout');
    expect(signals.map(({ reason }) => (reason as Error).name)).toEqual(
      Array(3).fill('TimeoutError'),
    );
  });

  test('a step with its own attempts outlasts those of its job. Its pause doubles, and is not cut short by a signal', async () => {
    const call = vi.fn<typeof away>(away);
    const id = await add(
      (ctx) =>
        Promise.all([
          ctx
            .step('call', call, { maxAttempts: 3, backoff: { initial: '70 s', jitter: 0 } })
            .catch(codeOf),
          ctx.waitFor('go'),
        ]),
      { maxAttempts: 1 },
    );
    await run(NO_IDLE);
    expect((await jobs.sendSignal(id, 'go')).outcome).toBe('woken');
    for (const [time, calls] of [
      ['59 s', 1],
      ['17 s', 2],
      ['119 s', 2],
      ['32 s', 3],
    ] as const) {
      await advanceAllClocks(pool, time);
      await run(NO_IDLE);
      expect(call).toHaveBeenCalledTimes(calls);
    }
    expect(await resultOf(id)).toMatchObject(['away', { signal: 'go' }]);
  });

  test('a payment is checked before it runs again', async () => {
    const charge = vi.fn<typeof never>(never);
    const id = await add((ctx) =>
      ctx.step<string>('charge', charge, { timeout: '5 ms', backoff: '1 ms', check: () => 'ch_1' }),
    );
    await run();
    await runLater();
    expect(await resultOf(id)).toBe('ch_1');
    expect(charge).toHaveBeenCalledOnce();
  });

  test('a snooze uses up none of the attempts of a payment', async () => {
    const errors = [new Snooze('1 min'), new Snooze('1 min'), new Error('Busy.')];
    const charge = () => {
      const error = errors.shift();
      if (error) throw new StepNotDone(error);
    };
    await add((ctx) => ctx.step('charge', charge, { check: 'person', maxAttempts: 2 }));
    for (const outcome of ['snoozed', 'snoozed', 'retrying', 'succeeded'])
      expect(await runLater()).toMatchObject({ outcome });
  });

  test.each([{ timeout: 'soon' }, { backoff: 5 }, { maxAttempts: 0 }, { attempts: 2 }])(
    '%j fails before any work',
    async (options) => {
      await add((ctx) => ctx.step('a', never, options as object));
      expect(await run()).toMatchObject({ outcome: 'dead', code: 'invalid_step' });
    },
  );
});

test('call returns the typed result of a child, or throws its error', async () => {
  const id = await add((ctx) => {
    const good = ctx.call('good', double, 21);
    expectTypeOf(good).toEqualTypeOf<Promise<number>>();
    const bad = ctx
      .call('bad', double, -1)
      .catch((error: unknown) => error instanceof PermanentError && [error.code, error.message]);
    return Promise.all([good, bad]);
  });
  await run();
  await work('double');
  await work('double');
  await wakeParents(sql);
  await run();
  expect(await resultOf(id)).toEqual([42, ['negative', 'Too small.']]);
});

test('a job keeps 6 MB of results, and loads them in pages', async () => {
  const id = await add(async (ctx) => {
    let size = 0;
    for (let at = 0; at < 3; at += 1)
      size += (await ctx.step(`read ${at}`, () => 'x'.repeat(2e6))).length;
    await ctx.sleep('rest', '1 day');
    return size;
  });
  await run();
  const calls = recordCalls();
  await runLater();
  expect(calls()).toEqual(['load_steps', 'load_steps', 'wait']);
  expect(await resultOf(id)).toBe(6e6);
});
