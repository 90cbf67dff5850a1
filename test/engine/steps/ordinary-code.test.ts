import { describe, expect, test } from 'vitest';
import { z } from 'zod';
import {
  PermanentError,
  RetryAfter,
  Snooze,
  TransientError,
  defineJob,
} from '../../../functions/package/index.ts';
import type { Duration } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useFlowApp, double } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';

const { add, run, runLater, resultOf, errors, jobs } = await useFlowApp();
const jobOf = (script: Script) => defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });

describe('a time that the handler computes', () => {
  test.each(['-288 ms', 'NaN ms'])(
    'is not used again when it is %s on the resume',
    async (later) => {
      await add((ctx) =>
        ctx.sleep('rest', ctx.fencingToken === '1' ? '1 day' : (later as Duration)),
      );
      expect(await run()).toMatchObject({ outcome: 'suspended' });
      expect(await runLater()).toMatchObject({ outcome: 'succeeded' });
    },
  );

  test('nor are the other arguments of a wait that has begun', async () => {
    await add(({ fencingToken, waitFor }) =>
      waitFor('reply', { signals: fencingToken === '1' ? ['yes'] : [], timeout: '1 day' }),
    );
    await run();
    expect(await runLater()).toMatchObject({ outcome: 'succeeded' });
  });

  test('means now if it is in the past', async () => {
    const id = await add(
      async (ctx) => {
        await ctx.sleep('rest', '-288 ms');
        return [
          await ctx.waitFor('reply', { timeout: '-1.5 s' }),
          await ctx.askPerson('ask', 'Ship?', { timeout: '-1 day' }),
        ];
      },
      { delay: '-5 min' },
    );
    await run();
    expect(await resultOf(id)).toEqual([null, null]);
    expect(() => [new Snooze('-1 s'), new RetryAfter('-1 s')]).not.toThrow();
  });

  test('may be so small that JavaScript writes it with an exponent', async () => {
    await add(async (ctx) => {
      await ctx.sleep('before', `${-20 / 86_400_000} days`);
      await ctx.sleep('after', `${0.1 / 86_400_000} days`);
    });
    expect(await run()).toMatchObject({ outcome: 'succeeded' });
  });

  test('fails at once, with the name of the step, if it is no time', async () => {
    const id = await add((ctx) => ctx.sleep('rest', `${Number.NaN} ms`));
    expect(await run()).toMatchObject({ outcome: 'dead', code: 'invalid_step' });
    expect((await jobs.get(id))?.error?.message).toMatch(
      /^Step "rest": "NaN ms" is not a duration/,
    );
  });
});

describe('an error that is checkpointed', () => {
  class PaymentError extends PermanentError {}
  class CardDeclined extends PaymentError {
    override readonly name = 'CardDeclined';
    readonly card = { last4: '4242' };
    advice(): string {
      return `Replace ${this.card.last4}.`;
    }
  }
  class OutOfStock extends PermanentError {}
  class BankError extends Error {
    override readonly name = 'BankError';
    readonly code = 'ECONNRESET';
    readonly status = 502;
    readonly request = new URL('https://bank.example/?key=secret');
    readonly body = 'x'.repeat(10_000);
    readonly amount = 10n;
  }

  /** Returns what each of two attempts has caught, on Postgres and in `runOnce`. */
  async function catchEach(thrown: Error, look: (error: unknown) => unknown): Promise<unknown[]> {
    const seen: unknown[] = [];
    const script: Script = async (ctx) => {
      seen.push(
        await ctx.step('charge', () => Promise.reject(thrown), { maxAttempts: 1 }).catch(look),
      );
      await ctx.sleep('rest', '1 day');
    };
    await add(script);
    await run();
    await runLater();
    await runOnce(jobOf(script));
    return seen;
  }

  test('is an instance of its own subclass of PermanentError, in every attempt', async () => {
    const seen = await catchEach(new CardDeclined('No.', { code: 'card_declined' }), (error) => [
      [OutOfStock, TransientError, PermanentError, PaymentError].map((one) => error instanceof one),
      error instanceof CardDeclined && [error.name, error.code, error.advice()],
    ]);
    const each = [
      [false, false, true, true],
      ['CardDeclined', 'card_declined', 'Replace 4242.'],
    ];
    expect(seen).toEqual([each, each, each, each]);
  });

  test('keeps its name, its code and the fields that are small, plain data', async () => {
    const seen = await catchEach(new BankError('Down.'), (error) => ({ ...(error as object) }));
    const each = { name: 'BankError', code: 'ECONNRESET', status: 502, failureClass: 'permanent' };
    expect(seen).toEqual([each, each, each, each]);
  });

  test('ends the job if nobody catches it, also out of a loop', async () => {
    const busy = (): Promise<never> =>
      Promise.reject(new TransientError('Later.', { code: 'busy' }));
    await add((ctx) => ctx.loop('all', 0, (_at, { step }) => step('a', busy, { maxAttempts: 1 })));
    expect(await run()).toMatchObject({ outcome: 'dead', code: 'busy' });
    expect(errors).toMatchObject([{ name: 'TransientError' }]);
  });

  test('fails a test that asks for a class which it cannot keep', async () => {
    const job = jobOf((ctx) =>
      ctx
        .step('charge', () => Promise.reject(new BankError('Down.')), { maxAttempts: 1 })
        .catch((error: unknown) => error instanceof BankError),
    );
    await expect(runOnce(job)).rejects.toThrow(/Step "charge": .*instanceof BankError.*`name`/);
    expect(Object.hasOwn(BankError, Symbol.hasInstance)).toBe(false);
  });
});

test('runOnce rejects a child with the ordering key of its parent, as the database does', async () => {
  const tree = defineJob({
    type: 'tree',
    schema: z.string(),
    orderingKey: (customer) => customer,
    run: async ({ payload }, ctx): Promise<void> => {
      await ctx.spawn('others', [double.job(1, { orderingKey: payload }), tree.job('other')]);
      await ctx.spawn('same', [tree.job(payload)]);
    },
  });
  await expect(runOnce(tree, 'acme')).rejects.toThrow(/Step "same": .*could never start/);
});

test('runOnce lets a job with fair share spawn a child for its own tenant', async () => {
  const tree = defineJob({
    type: 'tree',
    schema: z.string(),
    fairShare: (tenant) => tenant,
    run: async ({ payload }, ctx): Promise<void> => {
      await ctx.spawn('same', [tree.job(payload)]);
    },
  });
  await expect(runOnce(tree, 'acme')).resolves.toMatchObject({ enqueued: [{ type: 'tree' }] });
});
