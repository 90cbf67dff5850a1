/** The rules by which steps fail, apart from a person's retry and from races. */
import { setImmediate, setTimeout } from 'node:timers/promises';
import { describe, expect, expectTypeOf, test, vi } from 'vitest';

import { PermanentError, TransientError } from '../../../functions/package/index.ts';
import type { JobContext, StepContext } from '../../../functions/package/index.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { useFlowApp, double } from '../../support/flow-app.ts';

const { add, run, runToEnd, resultOf, stored, errors, app, jobs, pool, sql } = await useFlowApp();
const away = (): Promise<string> =>
  Promise.reject(new TransientError('No answer.', { code: 'away' }));
const codeOf = (error: unknown): string => (error as PermanentError).code;
const rowsOf = async (query: string, ...values: unknown[]) =>
  (await pool.query<Record<string, unknown>>(query, values)).rows;
const events = () => app.log.lines.map(({ event }) => event);

const configure = (settings: object) =>
  callValue(sql, 'configure_queue', { queue: 'flow', settings });

describe('each step counts its own errors', () => {
  test.each([
    ['the backoff of its job', {}],
    ['its own backoff', { backoff: '1 ms' } as const],
  ])('a saga undoes after the last error, with %s', async (_, options) => {
    const done: string[] = [];
    const ship = ({ attempt }: StepContext) => (done.push(`ship ${attempt}`), away());
    const id = await add(
      async (ctx) => {
        await ctx.step('charge', () => done.push('charge'));
        try {
          await ctx.step('ship', ship, options);
        } catch (error) {
          await ctx.step('refund', () => done.push('refund'));
          throw error;
        }
      },
      { maxAttempts: 3 },
    );
    expect(await runToEnd()).toEqual(['retrying', 'retrying', 'dead']);
    expect(done).toEqual(['charge', 'ship 1', 'ship 2', 'ship 3', 'refund']);
    expect(errors.map(codeOf)).toEqual(['away', 'away', 'away']);
    expect(await rowsOf('select stop_reason, attempt from leasehold.job_state')).toEqual([
      { stop_reason: 'attempts_used_up', attempt: 3 },
    ]);
    const failed = `select from leasehold.job_events where job_id = $1 and type = 'failed'`;
    expect(await rowsOf(failed, id)).toHaveLength(3);
  });

  test('the mails after one that keeps failing are sent', { tags: 'slow' }, async () => {
    const sent: number[] = [];
    await add(
      async (ctx) => {
        for (let at = 1; at <= 10; at += 1)
          await ctx
            .step(`mail ${at}`, () => (at === 4 ? away() : void sent.push(at)))
            .catch(codeOf);
      },
      { maxAttempts: 2 },
    );
    expect(await runToEnd()).toEqual(['retrying', 'succeeded']);
    expect(sent).toEqual([1, 2, 3, 5, 6, 7, 8, 9, 10]);
  });

  test('progress beside it gives a step no attempts back', { tags: 'slow' }, async () => {
    const broken = vi.fn<typeof away>(away);
    await add(
      (ctx) =>
        Promise.all([
          ctx.step('broken', broken),
          ctx.loop(
            'tick',
            0,
            async (at, iteration) => (await iteration.sleep('rest', '1 s'), at + 1),
          ),
        ]),
      { maxAttempts: 3 },
    );
    expect((await runToEnd(200)).at(-1)).toBe('dead');
    expect(broken).toHaveBeenCalledTimes(3);
  });

  test(
    'a loop that never waits does not hold up the retry of a step beside it',
    { tags: 'slow' },
    async () => {
      let isMended = false;
      const flaky = ({ attempt }: StepContext) => (attempt === 1 ? away() : void (isMended = true));
      await add((ctx) =>
        Promise.all([
          ctx.step('flaky', flaky, { backoff: '0 s' }),
          ctx.loop('poll', 0, async (at) => {
            // Otherwise the count would depend on how long the error takes to be stored.
            await expect
              .poll(() =>
                rowsOf(
                  `select from leasehold.steps join leasehold.job_state using (job_id) where name = 'flaky'`,
                ),
              )
              .not.toEqual([]);
            return isMended || at > 50 ? undefined : at + 1;
          }),
        ]),
      );
      expect(await runToEnd()).toEqual(['retrying', 'succeeded']);
      expect(
        (await rowsOf(`select max(count) from leasehold.steps where name = 'poll'`))[0]?.['max'],
      ).toBeLessThan(10);
    },
  );

  test('onError hears of each step that fails in an attempt', async () => {
    await add((ctx) => Promise.all([ctx.step('a', away), ctx.step('b', away)]));
    await run();
    expect(errors).toHaveLength(2);
  });

  test('errors without a class have their own limit, which others do not use up', async () => {
    const fail = ({ attempt }: StepContext) =>
      attempt <= 3 ? away() : Promise.reject(new Error('Bug.'));
    await configure({ max_errors: 2 });
    await add((ctx) => ctx.step('a', fail));
    expect(await runToEnd()).toHaveLength(5);
    expect(await rowsOf('select stop_reason from leasehold.job_state')).toEqual([
      { stop_reason: 'unknown_failures_used_up' },
    ]);
  });

  test('the retry time ends a step with an error that the handler can catch', async () => {
    await configure({ retry_for_seconds: 60 });
    const id = await add((ctx) => ctx.step('a', away, { backoff: '40 s' }).catch(codeOf));
    expect(await runToEnd()).toEqual(['retrying', 'succeeded']);
    expect(await resultOf(id)).toBe('away');
  });

  test('a job that wraps the last error of a step is dead at once', async () => {
    await add((ctx) =>
      ctx.step('a', away, { maxAttempts: 1 }).catch((cause: unknown) => {
        throw new Error('The order has failed.', { cause: new Error('Between.', { cause }) });
      }),
    );
    expect(await runToEnd()).toEqual(['dead']);
  });

  test('a check that keeps failing never tells the handler that the payment has failed', async () => {
    await add((ctx) => ctx.step('charge', away, { check: away }).catch(codeOf), { maxAttempts: 3 });
    expect((await runToEnd()).at(-1)).toBe('dead');
  });
});

describe('code outside of steps', () => {
  const GRACE = { platform: { suspendGraceMs: 20_000 } };

  test.each<[string, (ctx: JobContext) => unknown, string]>([
    ['calls a step', (ctx) => ctx.step('mail', () => 1), 'succeeded'],
    ['adds a job', (ctx) => ctx.enqueue('add', double, 1), 'succeeded'],
    ['returns', () => 1, 'succeeded'],
    ['throws', () => Promise.reject(new PermanentError('No such user.', { code: 'gone' })), 'dead'],
  ])('resumes the job if it %s after the suspension', async (_, next, outcome) => {
    const lookup = Promise.withResolvers<void>();
    let signal!: AbortSignal;
    await add((ctx) => {
      signal = ctx.signal;
      return Promise.race([ctx.waitFor('never'), lookup.promise.then(() => next(ctx))]);
    });
    expect(await run(GRACE)).toMatchObject({ outcome: 'suspended' });
    expect(signal.aborted).toBe(false);
    lookup.resolve();
    await app.backgroundDone();
    expect(signal.aborted).toBe(true);
    expect(events()).toContain('handler_late');
    expect(await run()).toMatchObject({ outcome });
  });

  test('is timed without the response to the suspension, which may be slow', async () => {
    const lookup = Promise.withResolvers<void>();
    await add((ctx) => Promise.race([ctx.waitFor('never'), lookup.promise]));
    const clock = new ManualClock(Date.now());
    const { sql } = app.deps();
    const query = async (...args: Parameters<typeof sql.query>) => {
      const rows = await sql.query(...args);
      if (!args[0].includes('leasehold.wait(')) return rows;
      lookup.resolve();
      await setTimeout();
      clock.jump(2000);
      return rows;
    };
    await run({ ...GRACE, clock, sql: { query } as typeof sql });
    await app.backgroundDone();
    expect(app.log.lines.find(({ event }) => event === 'handler_late')?.fields).toMatchObject({
      after_ms: 0,
    });
  });

  test('that only answers its signal is a problem of its queue, and does not wake the job again and again', async () => {
    const id = await add((ctx) => {
      const stopped = new Promise((_, reject) => ctx.signal.addEventListener('abort', reject));
      return Promise.race([ctx.waitFor('never'), stopped]);
    });
    await run();
    await vi.waitUntil(() => events().includes('branch_stalled'));
    await app.backgroundDone();
    expect(
      await rowsOf('select from leasehold.job_state where run_at <= clock_timestamp()'),
    ).toEqual([]);
    const stalls = () =>
      rowsOf(
        `select p ->> 'job_id' as id from jsonb_array_elements(leasehold.problems() -> 'problems') p where p ->> 'kind' = 'stalled'`,
      );
    expect(await stalls()).toEqual([{ id }]);
    await rowsOf(`select leasehold.record_stall('${id}', 1)`);
    expect(
      await rowsOf(`select from leasehold.job_events where job_id = '${id}' and type = 'stalled'`),
    ).toHaveLength(1);
    await rowsOf(`select leasehold.signal('${id}', 'never', p_autocommit => true)`);
    await run();
    expect(await stalls()).toEqual([]);
  });

  test('after a Promise.race that a wait has lost is pointed to ctx.race', async () => {
    await add((ctx) => Promise.race([ctx.waitFor('never'), ctx.step('a', () => 1)]));
    await run();
    expect(JSON.stringify(app.log.lines)).toMatch(/step_cut_off.*use ctx\.race/);
  });
});

describe('loops and clean-up', () => {
  test('a loop returns its result, also after an error in an iteration and after a wait', async () => {
    const id = await add(async (ctx) => {
      const total = await ctx.loop(
        'pages',
        { page: 0, items: 0 },
        async ({ page, items }, iteration) => {
          const count = await iteration.step('read', ({ attempt }) =>
            page === 3 && attempt === 1 ? away().then(Number) : 10,
          );
          return page === 4
            ? iteration.end({ items: items + count, at: new Date(0) })
            : { page: page + 1, items: items + count };
        },
      );
      expectTypeOf(total).toEqualTypeOf<{ items: number; at: Date }>();
      await ctx.sleep('rest', '1 hour');
      return total;
    });
    expect(await runToEnd()).toEqual(['retrying', 'suspended', 'succeeded']);
    expect(await resultOf(id)).toEqual({ items: 50, at: new Date(0) });
  });

  test('defer runs at the end of each attempt, the last one first, whatever the others do', async () => {
    const calls: string[] = [];
    await add(async (ctx) => {
      ctx.defer(async () => calls.push(await setImmediate('outer')));
      ctx.defer(() => Promise.reject(new Error('Closed already.')));
      ctx.defer(() => calls.push('inner'));
      await ctx.step('flaky', ({ attempt }) => (attempt === 1 ? away() : ''));
      await ctx.sleep('rest', '1 hour');
    });
    expect(await runToEnd()).toEqual(['retrying', 'suspended', 'succeeded']);
    expect(calls).toEqual(Array.from({ length: 3 }, () => ['inner', 'outer']).flat());
  });
});

describe('no finished work is thrown away', () => {
  const retry = (id: string, options = {}) => jobs.retry(id, { reason: 'Mended.', ...options });

  const floods = [
    [
      'at once',
      0,
      (ctx: JobContext, mail: () => void) =>
        Promise.all(Array.from({ length: 10_200 }, (_, at) => ctx.step(`mail ${at}`, mail))),
    ],
    [
      'in two waves',
      9900,
      async (ctx: JobContext, mail: () => void) => {
        for (const [wave, length] of [9900, 300].entries())
          await Promise.all(
            Array.from({ length }, (_, at) => ctx.step(`mail ${wave}.${at}`, mail)),
          );
      },
    ],
  ] as const;
  for (const [how, count, script] of floods) {
    const group = count > 0 ? { tags: 'slow' } : {};
    test(`steps beyond the limit do not begin: ${how}`, group, async () => {
      const mail = vi.fn<() => void>();
      const id = await add((ctx) => script(ctx, mail));
      expect(await run()).toMatchObject({ outcome: 'dead', code: 'too_many_steps' });
      await retry(id);
      expect(await run()).toMatchObject({ outcome: 'dead', code: 'too_many_steps' });
      expect(mail).toHaveBeenCalledTimes(count);
    });
  }

  test('a step whose name cannot be stored does not begin', async () => {
    const mail = vi.fn<() => void>();
    await add((ctx) => ctx.step('a'.repeat(501), mail));
    expect(await run()).toMatchObject({ outcome: 'dead', code: 'invalid_step' });
    expect(mail).not.toHaveBeenCalled();
  });

  const UNSTORABLE = [
    ['is no JSON', 10n ** 1000n],
    ['is too large', 'x'.repeat(5 * 1024 * 1024)],
  ] as const;
  for (const [fault, result] of UNSTORABLE) {
    const group = fault === 'is too large' ? { tags: 'slow' } : {};
    test(`a step whose result ${fault} runs again only if a person names it`, group, async () => {
      const charge = vi.fn<() => unknown>(() => 'ch_1').mockReturnValueOnce(result);
      const id = await add((ctx) => ctx.step('charge', charge).catch(codeOf));
      expect(await run()).toMatchObject({ outcome: 'dead', code: 'result_not_stored' });
      await retry(id);
      expect(await run()).toMatchObject({ outcome: 'dead', code: 'result_not_stored' });
      expect(charge).toHaveBeenCalledOnce();
      await retry(id, { fromStep: 'charge' });
      await run();
      expect(await resultOf(id)).toBe('ch_1');
    });
  }

  test('a step that ends after the handler has thrown is recorded', async () => {
    const [begun, thrown] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const id = await add(async (ctx) => {
      void ctx.step(
        'charge',
        () => (begun.resolve(), thrown.promise.then(() => setImmediate('ch_1'))),
      );
      await begun.promise;
      await ctx.step('other', () => 1);
      thrown.resolve();
      throw new PermanentError('No address.', { code: 'invalid_order' });
    });
    expect(await run()).toMatchObject({ outcome: 'dead', code: 'invalid_order' });
    expect((await stored(id))?.steps).toContainEqual(
      expect.objectContaining({ name: 'charge', state: 'done' }),
    );
  });
});

test('an iteration that forgets to return the next value does not compile', () => {
  const page = (ctx: JobContext) =>
    // @ts-expect-error -- it would end the loop after its first page
    ctx.loop('pages', 0, (at, iteration) => (at > 9 ? iteration.end(at) : undefined));
  expectTypeOf(page).toBeFunction();
});
