/** Loops, backoffs and transactions beside other branches. The fuzzer has found each of these cases. */
import { expect, test } from 'vitest';

import { RetryAfter, Snooze, TransientError } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { faultyPool } from '../transaction/support/faulty-pool.ts';
import { useFlowApp } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';

const { add, run, runLater, app, pool } = await useFlowApp();
const backOff = (ctx: JobContext) =>
  ctx.step('flaky', () => Promise.reject(new TransientError('No answer.', { code: 'away' })), {
    backoff: '1 hour',
  });

test(
  'a branch that comes after the end of the attempt does not wait for the backoff of another',
  { tags: 'slow' },
  async () => {
    const read = Promise.withResolvers<void>();
    let runs = 0;
    await add((ctx) =>
      Promise.all([backOff(ctx), read.promise.then(() => ctx.step('late', () => (runs += 1)))]),
    );
    expect(await run()).toMatchObject({ outcome: 'retrying' });
    read.resolve();
    await read.promise;
    await app.backgroundDone();
    await run();
    expect(runs).toBe(1);
  },
);

const PAUSES = [
  ['retry', new RetryAfter('1 hour')],
  ['snooze', new Snooze('1 hour')],
] as const;
for (const [kind, error] of PAUSES) {
  const group = kind === 'snooze' ? { tags: 'slow' } : {};
  test(`a step with a short backoff does not wait for the ${kind} of another`, group, async () => {
    const runs: string[] = [];
    const failOnce = (name: string, thrown: Error) => () => {
      const isFirst = !runs.includes(name);
      runs.push(name);
      if (isFirst) throw thrown;
    };
    await add((ctx) =>
      Promise.all([
        ctx.step('slow', failOnce('slow', error)),
        ctx.step('quick', failOnce('quick', new Error('Busy.')), { backoff: '1 min' }),
      ]),
    );
    await run();
    expect(await runLater()).toMatchObject({ outcome: 'suspended' });
    expect(runs).toEqual(['slow', 'quick', 'quick']);
    expect(await runLater()).toMatchObject({ outcome: 'succeeded' });
  });
}

test(
  'a step that a hand-over has put off does not wait for the backoff of another',
  { tags: 'slow' },
  async () => {
    let runs = 0;
    await add((ctx) => Promise.all([backOff(ctx), ctx.step('next', () => (runs += 1))]));
    await run({ platform: { maxSteps: 1 } });
    expect(runs).toBe(0);
    expect(await run()).toMatchObject({ outcome: 'suspended' });
    expect(runs).toBe(1);
  },
);

test('the response to a commit may come after its iteration has ended', async () => {
  const [committed, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const slow = faultyPool(pool, {
    after: () => {
      committed.resolve();
      return ended.promise;
    },
  });
  await add(async (ctx) => {
    await Promise.all([
      ctx.loop('rows', 0, (_, iteration) =>
        iteration.transaction('book', slow, async () => undefined),
      ),
      ctx.step('beside', () => committed.promise),
    ]);
    ended.resolve();
    await ctx.sleep('rest', '1 hour');
  });
  expect(await run()).toMatchObject({ outcome: 'suspended' });
});

test.each<[string, Script, number?]>([
  [
    'in an iteration that begins while the steps load',
    (ctx) =>
      Promise.all([
        ctx.loop('loop', 0, async (_, iteration) => {
          iteration.stream('once');
          await iteration.sleep('rest', '1 hour');
          return undefined;
        }),
        ctx.fencingToken !== '1' && ctx.step('added later', () => 1),
      ]),
  ],
  [
    'beside an iteration that has ended since',
    async (ctx) => {
      const loop = ctx.loop('loop', 0, async (at, iteration) => {
        if (at > 0 && ctx.fencingToken === '1')
          throw new TransientError('No answer.', { code: 'away' });
        return await iteration.step('page', () => (at > 0 ? undefined : 1));
      });
      ctx.stream('once');
      await loop;
    },
  ],
  [
    'in an iteration, before another loop has reached its own',
    async (ctx) => {
      const pieces = ['on', 'ce'];
      const loop = (name: string) =>
        ctx.loop(name, 0, (at, iteration) => {
          if (at === 0) return 1;
          if (ctx.fencingToken === '1') throw new TransientError('No answer.', { code: 'away' });
          iteration.stream(pieces.shift() ?? '');
          return undefined;
        });
      await Promise.all([loop('first'), loop('second')]);
    },
  ],
  [
    'in an iteration that a hand-over has put off',
    async (ctx) => {
      await ctx.step('first', () => 1);
      const iteration = (): undefined => {
        ctx.stream('once');
      };
      await Promise.all([ctx.loop('loop', 0, iteration), ctx.sleep('rest', '0 s')]);
    },
    1,
  ],
])('a stream appears once %s', { tags: 'slow' }, async (_, script, maxSteps = Infinity) => {
  const id = await add(script);
  await run({ platform: { maxSteps } });
  expect(await runLater()).toMatchObject({ outcome: 'succeeded' });
  const { rows } = await pool.query<{ value: string }>(
    `select value from leasehold.output_chunks where job_id = $1 and kind = 'stream' order by position`,
    [id],
  );
  expect(rows.map(({ value }) => value).join('')).toBe('once');
});
