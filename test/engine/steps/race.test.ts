/** `ctx.race`. hangs.slow.test.ts has the losers that never stop. */
import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, expectTypeOf, test, vi } from 'vitest';

import { PermanentError, TransientError } from '../../../functions/package/index.ts';
import type { JobContext, StepContext } from '../../../functions/package/index.ts';
import { faultyPool } from '../transaction/support/faulty-pool.ts';
import { useFlowApp, double } from '../../support/flow-app.ts';

const { add, run, runLater, runToEnd, resultOf, app, jobs, pool } = await useFlowApp();
const away = (): Promise<string> =>
  Promise.reject(new TransientError('No answer.', { code: 'away' }));
const never = (): Promise<never> => new Promise(() => undefined);
const statesOf = async (id: string) => {
  const query =
    'select json_object_agg(name, state) as states from leasehold.steps where job_id = $1';
  return (await pool.query<{ states: object }>(query, [id])).rows[0]?.states;
};

describe('ctx.race', () => {
  test('stops a step that has lost, and no later attempt runs it', async () => {
    const signals: AbortSignal[] = [];
    const begun = Promise.withResolvers<void>();
    const hang = ({ signal }: StepContext): Promise<number> => (
      signals.push(signal),
      begun.resolve(),
      never()
    );
    const id = await add(async (ctx) => {
      const first = await ctx.race('quote', {
        live: () => ctx.step('ask', hang),
        cached: () => ctx.step('read', () => begun.promise.then(() => 'old')),
      });
      expectTypeOf(first).toEqualTypeOf<
        | { readonly winner: 'live'; readonly value: number }
        | { readonly winner: 'cached'; readonly value: string }
      >();
      await ctx.sleep('rest', '1 day');
      return first;
    });
    expect(await run()).toMatchObject({ outcome: 'suspended' });
    expect(signals.map(({ aborted }) => aborted)).toEqual([true]);
    await runLater();
    expect(await resultOf(id)).toEqual({ winner: 'cached', value: 'old' });
    expect(signals).toHaveLength(1);
    expect(await statesOf(id)).toMatchObject({ quote: 'done', ask: 'withdrawn' });
  });

  test('retries a step until the time is over, and then no more', async () => {
    const ask = vi.fn<typeof away>(away);
    const id = await add(async (ctx) => {
      const { winner } = await ctx.race('quote', {
        live: () => ctx.step('ask', ask, { backoff: '40 s' }),
        late: () => ctx.sleep('limit', '1 min'),
      });
      await ctx.sleep('rest', '1 day');
      return winner;
    });
    expect(await runToEnd()).toEqual(['retrying', 'retrying', 'suspended', 'succeeded']);
    expect([await resultOf(id), ask.mock.calls.length]).toEqual(['late', 2]);
  });

  test('leaves a signal to the next wait', async () => {
    const id = await add(async (ctx) => {
      await ctx.race('first', {
        paid: () => ctx.waitFor('paid'),
        late: () => ctx.sleep('limit', '1 min'),
      });
      await ctx.sleep('remind', '1 hour');
      return await ctx.waitFor('paid later', { signals: ['paid'], timeout: '1 day' });
    });
    await run();
    await runLater();
    expect((await jobs.sendSignal(id, 'paid', 7)).outcome).toBe('buffered');
    await runLater();
    expect(await resultOf(id)).toMatchObject({ payload: 7 });
  });

  test(
    'gives a wait no signal while the response of the winner is on its way',
    { tags: 'slow' },
    async () => {
      const query = vi.spyOn(app.deps().sql, 'query');
      const polls = () =>
        query.mock.calls.filter(([text]) => text.includes('leasehold.wait(')).length;
      const slow = faultyPool(pool, {
        after: async () => {
          await jobs.sendSignal(id, 'paid', 7);
          const before = polls();
          await vi.waitUntil(() => polls() > before, 10_000);
          await query.mock.results.at(-1)?.value;
        },
      });
      const id = await add(async (ctx) => {
        const { winner } = await ctx.race('first', {
          paid: () => ctx.waitFor('paid'),
          booked: () => ctx.transaction('book', slow, async () => undefined),
        });
        return [winner, await ctx.waitFor('paid later', { signals: ['paid'], timeout: '0 s' })];
      });
      await run();
      expect(await resultOf(id)).toMatchObject(['booked', { payload: 7 }]);
    },
  );

  test('gives a wait no signal while the replay is on its way to the winner', async () => {
    const id = await add(async (ctx) => {
      const { winner } = await ctx.race('first', {
        paid: () => ctx.waitFor('paid'),
        booked: () => lookup.then(() => ctx.step('book', () => 1)),
      });
      await ctx.sleep('rest', '1 min');
      return [winner, await ctx.waitFor('paid later', { signals: ['paid'], timeout: '0 s' })];
    });
    let lookup: Promise<unknown> = Promise.resolve();
    await run();
    // As after a crash between the step and the end of the race.
    await pool.query(`delete from leasehold.steps where name in ('first', 'rest');
      update leasehold.steps set state = 'open', ended_at = null, options = options - 'race' where name = 'paid'`);
    await jobs.sendSignal(id, 'paid', 7);
    const { sql } = app.deps();
    const query = sql.query.bind(sql);
    const polled = Promise.withResolvers<void>();
    lookup = polled.promise;
    using _ = vi.spyOn(sql, 'query').mockImplementation(async (text, values) => {
      const rows = await query(text, values);
      if (text.includes('leasehold.wait(')) polled.resolve();
      return rows;
    });
    await runToEnd();
    expect(await resultOf(id)).toMatchObject(['booked', { payload: 7 }]);
  });

  test('rolls back the transaction of a loser', async () => {
    await pool.query('create table if not exists bookings (n int)');
    const [begun, decided] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    await add(async (ctx) => {
      await ctx.race('first', {
        booked: () =>
          ctx.transaction('book', pool, async (tx) => {
            await tx.query('insert into bookings values (1)');
            begun.resolve();
            await decided.promise;
          }),
        other: () => ctx.step('other', () => begun.promise),
      });
      decided.resolve();
      // This waits for the end of that transaction.
      await ctx.step('lock', async () => {
        await pool.query('begin; lock bookings; commit');
      });
    });
    expect(await run()).toMatchObject({ outcome: 'succeeded' });
    expect((await pool.query('select from bookings')).rowCount).toBe(0);
  });

  test('cancels the question and the child of a loser', async () => {
    await add(async (ctx) => {
      await ctx.race('first', {
        person: () => ctx.askPerson('approve', 'Fine?'),
        child: () => ctx.call('child', double, 1),
        late: () => ctx.sleep('limit', '1 min'),
      });
      await ctx.sleep('rest', '1 day');
    });
    const count = async () => (await pool.query('select from leasehold.job_state')).rowCount;
    await run();
    expect(await count()).toBe(3);
    await runLater();
    expect(await count()).toBe(1);
  });

  test('withdraws the losers of an inner race that was decided, but not yet stored', async () => {
    const id = await add(async (ctx) => {
      const first = ctx.step('first', () => 1);
      await ctx.race('outer', {
        nested: () =>
          ctx.race('inner', {
            person: () => ctx.askPerson('approve', 'Fine?'),
            quick: () => first,
          }),
        other: () => ctx.step('second', () => 2),
      });
      await ctx.sleep('rest', '1 day');
    });
    await run();
    expect(await statesOf(id)).toMatchObject({ inner: 'withdrawn', approve: 'withdrawn' });
  });

  test('does not expect a later attempt to reach a withdrawn wait, and so keeps its output', async () => {
    let isBroken = true;
    const id = await add(async (ctx) => {
      await ctx.race('first', {
        paid: () => ctx.waitFor('paid'),
        quick: () => ctx.step('a', () => 1),
      });
      if (isBroken) throw new TransientError('No answer.', { code: 'away' });
      ctx.stream('done');
    });
    await run();
    isBroken = false;
    await runLater();
    const query = `select value from leasehold.output_chunks where job_id = $1 and kind = 'stream'`;
    expect((await pool.query(query, [id])).rows).toEqual([{ value: 'done' }]);
  });

  test(
    'keeps what another branch streams while the race is being stored',
    { tags: 'slow' },
    async () => {
      let isBroken = true;
      const id = await add(async (ctx) => {
        await Promise.all([
          ctx.race('first', { only: () => ctx.step('a', () => 1) }),
          ctx.step('b', () => 2).then(() => ctx.stream('beside')),
        ]);
        if (isBroken) throw new TransientError('No answer.', { code: 'away' });
      });
      await run();
      // As after a crash that came before the output was stored.
      await pool.query('delete from leasehold.output_chunks');
      isBroken = false;
      await runLater();
      const query = `select value from leasehold.output_chunks where job_id = $1 and kind = 'stream'`;
      expect((await pool.query(query, [id])).rows).toEqual([{ value: 'beside' }]);
    },
  );

  test('shows each attempt what a loser has finished', async () => {
    const id = await add(async (ctx) => {
      let seat: string | undefined;
      await ctx.race('booking', {
        paid: async () => {
          seat = await ctx.step('reserve', () => '12A');
          await ctx.waitFor('paid');
          await ctx.step('ticket', away);
        },
        late: () => ctx.sleep('limit', '1 min'),
      });
      await ctx.sleep('rest', '1 hour');
      return seat;
    });
    expect(await runToEnd()).toEqual(['suspended', 'suspended', 'succeeded']);
    expect(await resultOf(id)).toBe('12A');
  });

  test('throws the error of the first branch, and a retry continues that branch', async () => {
    const charge = vi.fn<() => Promise<string>>(async () => 'ch_1');
    charge.mockRejectedValueOnce(new PermanentError('No.', { code: 'declined' }));
    const id = await add((ctx) =>
      ctx.race('first', {
        card: () => ctx.step('charge', charge),
        paid: () => ctx.waitFor('paid'),
      }),
    );
    expect(await run()).toMatchObject({ outcome: 'dead', code: 'declined' });
    await jobs.sendSignal(id, 'paid');
    await jobs.retry(id, { reason: 'New card.' });
    await run();
    expect(await resultOf(id)).toEqual({ winner: 'card', value: 'ch_1' });
  });

  test(
    'does not double the text before it when a retry continues its winner',
    { tags: 'slow' },
    async () => {
      const charge = vi.fn<() => Promise<string>>(async () => 'ch_1');
      charge.mockImplementationOnce(away).mockRejectedValueOnce(new PermanentError('No.'));
      const id = await add((ctx) => {
        ctx.stream('Paying');
        return ctx.race('first', {
          card: () => ctx.step('charge', charge),
          late: () => ctx.sleep('limit', '30 days'),
        });
      });
      expect((await runToEnd()).at(-1)).toBe('dead');
      await jobs.retry(id, { reason: 'New card.' });
      await run();
      const query = `select value from leasehold.output_chunks where job_id = $1 and kind = 'stream'`;
      expect((await pool.query(query, [id])).rows).toEqual([{ value: 'Paying' }]);
    },
  );

  test('runs again as a whole after a retry from its winning step', async () => {
    let isBroken = true;
    const id = await add(async (ctx) => {
      const { winner } = await ctx.race('first', {
        paid: () => ctx.waitFor('paid'),
        polled: () => ctx.step('poll', () => (isBroken ? 1 : never())),
      });
      if (isBroken) throw new PermanentError('The poll was wrong.', { code: 'wrong' });
      return winner;
    });
    await run();
    isBroken = false;
    await jobs.sendSignal(id, 'paid');
    await jobs.retry(id, { reason: 'Mended.', fromStep: 'poll' });
    await run();
    expect(await resultOf(id)).toBe('paid');
  });

  test(
    'stops a loop and a race inside of a loser, and works in each iteration of a loop',
    { tags: 'slow' },
    async () => {
      let iterations = 0;
      const poll = (ctx: JobContext) =>
        ctx.loop('poll', 0, async (at, iteration) => {
          iterations += 1;
          await iteration.race('inner', {
            a: () => iteration.waitFor('a'),
            b: () => iteration.sleep('b', '40 s'),
          });
          return at + 1;
        });
      const id = await add(async (ctx) => {
        const { winner } = await ctx.race('outer', {
          poll: () => poll(ctx),
          late: () => ctx.sleep('limit', '1 min'),
        });
        iterations = 0;
        await ctx.sleep('rest', '1 day');
        return [winner, iterations];
      });
      expect(await runToEnd()).toEqual(['suspended', 'suspended', 'suspended', 'succeeded']);
      expect(await resultOf(id)).toEqual(['late', 0]);
    },
  );

  test.each([[{}], [[() => 1]], [{ early: Promise.resolve() }]])('rejects %j', async (branches) => {
    await add((ctx) => ctx.race('first', branches as never));
    expect(await run()).toMatchObject({ outcome: 'dead', code: 'invalid_step' });
  });
});

const PAYMENTS = [
  ['runs', ({ signal }: StepContext) => sleep(60_000, '', { signal })],
  ['backs off', away],
] as const;
for (const [state, pay] of PAYMENTS) {
  const group = state === 'runs' ? { tags: 'slow' } : {};
  describe(`a payment that loses while it ${state} gets its check`, group, () => {
    test.each([
      [null, 'succeeded', 1],
      ['ch_1', 'escalated', 0],
    ])('with the answer %s, the job has %s', async (found, end, fallbacks) => {
      const wallet = vi.fn<() => void>();
      const id: string = await add(async (ctx) => {
        const card = (step: StepContext) => jobs.sendSignal(id, 'late').then(() => pay(step));
        await ctx.race('pay', {
          card: () => ctx.step('card', card, { check: () => found, backoff: { initial: '1 day' } }),
          late: () => ctx.waitFor('late'),
        });
        await ctx.step('wallet', wallet);
      });
      expect((await runToEnd()).at(-1)).toBe(end);
      expect(wallet).toHaveBeenCalledTimes(fallbacks);
    });
  });
}
