import { once } from 'node:events';
import { setImmediate, setTimeout } from 'node:timers/promises';
import { afterAll, expect, test } from 'vitest';
import { fulfilOrder } from '../../../docs/examples/steps/order.ts';
import { PermanentError, defineJob } from '../../../functions/package/index.ts';
import type { JobContext, StepContext } from '../../../functions/package/index.ts';
import { rehearse, runBatchOnce, runOnce } from '../../../functions/package/testing.ts';
import { startServices } from './support/services.ts';
import type { Script } from '../../support/flow-app.ts';

const services = await startServices();
afterAll(() => services.close());
const jobOf = (script: Script) => defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });
const queues = {};
const never = (): Promise<never> => new Promise(() => undefined);
const down = (): Promise<never> => Promise.reject(new Error('Down.'));

test.each([
  [{ approve: 'ship' }, 100, ['list recipients', 'notify', 'notify/joined']],
  [{}, 0, ['refund']],
])(
  'the order example passes with the answers %o',
  { tags: 'slow' },
  async (answers, notified, last) => {
    const end = await rehearse(
      fulfilOrder,
      { orderId: 'A', cents: 5 },
      {
        env: { SERVICES_URL: services.url },
        answers,
        children: () => ({ state: 'succeeded' }),
        reset: services.reset,
        observe: () => services.effects,
      },
    );
    expect(end).toMatchObject({
      result: { notified },
      steps: ['charge', 'cool off', 'approve', ...last],
    });
    expect(end.enqueued).toHaveLength(notified);
  },
);

test('rehearse accepts random results, caught errors, parallel steps, signals and loops', async () => {
  const job = jobOf(async (ctx) => [
    await Promise.all([ctx.step('id', () => Math.random()), ctx.step('now', () => Date.now())]),
    await ctx
      .step('fails', () => Promise.reject(new PermanentError('No.', { code: 'no' })))
      .catch(String),
    await ctx.waitFor('go'),
    await ctx.loop('count', 0, (at) => (at < 1 ? at + 1 : undefined)).then(() => 'counted'),
  ]);
  const { steps } = await rehearse(job, undefined, { signals: [{ signal: 'go' }] });
  expect(steps).toEqual(['id', 'now', 'fails', 'go', 'count/0', 'count/1']);
});

let mails = 0;
test.each<[string, Script]>([
  [
    'When interrupted after "a", the step "b" returned 0 instead of 5',
    async (ctx) => {
      let total = 0;
      await ctx.step('a', () => (total = 5));
      await ctx.step('b', () => total);
    },
  ],
  [
    '"enqueued" was',
    async (ctx) => {
      let tag = 'unknown';
      await ctx.step('a', () => void (tag = 'known'));
      await ctx.enqueue(
        'b',
        jobOf(() => 1),
        undefined,
        { tags: [tag] },
      );
    },
  ],
  [
    'Make the call a step',
    (ctx) => ctx.enqueue(jobOf(() => 1)).then(() => ctx.sleep('a', '1 day')),
  ],
  ['"observed" was 2 instead of 1', (ctx) => ctx.sleep('a', `${(mails += 1)} days`)],
  ['"result" was', (ctx) => ctx.sleep('a', '1 day').then(() => ctx.fencingToken)],
  [
    'Names must not depend on time or randomness',
    (ctx) => ctx.step(String(Math.random()), () => 1),
  ],
  [
    'When interrupted inside "a", the step "a" ran twice',
    (ctx) => ctx.step('a', () => 1, { check: () => null }),
  ],
])('rehearse reports: %s', async (message, script) => {
  const fakes = { reset: () => (mails = 0), observe: () => mails };
  await expect(rehearse(jobOf(script), undefined, fakes)).rejects.toThrow(message);
});

test.each<[string, Script]>([
  ['boom', (ctx) => ctx.step('a', () => Promise.reject(new Error('boom'))).catch(String)],
  ['The job would wait forever', (ctx) => ctx.waitFor('a')],
])('runOnce throws what ends the attempt: %s', async (message, script) => {
  await expect(runOnce(jobOf(script))).rejects.toThrow(message);
});

test.each(['signals', 'events'])('runOnce says that %s must be an array', async (name) => {
  const job = jobOf((ctx) => ctx.waitFor('a'));
  await expect(runOnce(job, undefined, { [name]: { a: 1 } })).rejects.toThrow(
    `${name}: must be an array`,
  );
});

test('a step in runBatch fails all jobs of the call, and none hangs', async () => {
  const job = defineJob({
    type: 'batch',
    runBatch: async (jobs) => {
      for (const { context } of jobs) await (context as JobContext).step('a', () => 1);
    },
  });
  const failure = { error: { code: 'invalid_step' } };
  expect((await runBatchOnce(job, [undefined, undefined])).outcomes).toMatchObject([
    failure,
    failure,
  ]);
});

test.each([
  ['the default of a queue', {}, {}, 15],
  ['the maxAttempts of its job', { maxAttempts: 3 }, {}, 3],
  ['its own attempts', { maxAttempts: 3 }, { maxAttempts: 4 }, 4],
])(
  'a test reaches the catch of a step after %s',
  { tags: 'slow' },
  async (_limit, ofJob, ofStep, last) => {
    const attempts: number[] = [];
    const mail = ({ attempt }: StepContext): never => {
      attempts.push(attempt);
      throw new Error('Down.');
    };
    const job = defineJob({
      type: 'flow',
      ...ofJob,
      run: (_job, ctx) => ctx.step('mail', mail, ofStep).catch(() => 'caught'),
    });
    const reset = () => attempts.splice(0);
    expect(await rehearse(job, undefined, { reset, queues })).toMatchObject({ result: 'caught' });
    expect(attempts).toEqual(Array.from({ length: last }, (_, at) => at + 1));

    reset();
    await expect(runOnce(job, undefined, { attempt: last - 1, queues })).rejects.toThrow('Down.');
    expect(await runOnce(job, undefined, { attempt: last, queues })).toMatchObject({
      result: 'caught',
    });
    expect(attempts).toEqual([last - 1, last]);
  },
);

test('rehearse gives up on a step with unlimited attempts', { tags: 'slow' }, async () => {
  const job = jobOf((ctx) => ctx.step('mail', down, { maxAttempts: Infinity }));
  await expect(rehearse(job)).rejects.toThrow('Down.');
});

test(
  'rehearse also cuts off a saga that dies, and finds an undo outside of steps',
  { tags: 'slow' },
  async () => {
    let refunds = 0;
    const job = jobOf(async (ctx) => {
      try {
        await ctx.step('ship', down);
      } catch (error) {
        refunds += 1;
        await ctx.step('apologize', () => 1);
        throw error;
      }
    });
    const fakes = { reset: () => (refunds = 0), observe: () => refunds, queues };
    await expect(rehearse(job, undefined, fakes)).rejects.toThrow(
      'When interrupted after "apologize", "observed" was 2 instead of 1',
    );
  },
);

test(
  'in a test, a branch that has lost ctx.race stops and takes no signal, also in a later attempt',
  { tags: 'slow' },
  async () => {
    const job = jobOf(async (ctx) => {
      const { winner } = await ctx.race('first', {
        reply: async () => {
          await ctx.sleep('remind', '1 h');
          return await ctx.waitFor('early', { signals: ['paid'] });
        },
        late: () => ctx.sleep('limit', '1 min'),
      });
      await ctx.sleep('pause', '1 day');
      return [winner, (await ctx.waitFor('paid', { timeout: '1 day' }))?.signal];
    });
    const replies = { signals: [{ signal: 'paid' }] };
    const result = ['late', 'paid'];
    expect(await runOnce(job, undefined, replies)).toMatchObject({ result });
    expect(await rehearse(job, undefined, replies)).toMatchObject({
      result,
      steps: ['limit', 'first', 'pause', 'paid'],
    });
  },
);

test.each([
  ['the default of a queue', {}, 'late'],
  ['that of its job', { backoff: { initial: '1 s', max: '2 s' } }, 'live'],
] as const)(
  'in rehearse, a time-out runs during a backoff: %s',
  { tags: 'slow' },
  async (_, ofJob, winner) => {
    const job = defineJob({
      type: 'flow',
      ...ofJob,
      run: (_job, ctx) =>
        ctx.race('quote', {
          live: () => ctx.step('ask', ({ attempt }) => (attempt < 3 ? down() : 350)),
          late: () => ctx.sleep('limit', '10 s'),
        }),
    });
    expect(await rehearse(job, undefined, { queues })).toMatchObject({ result: { winner } });
  },
);

test('in a test, deferred functions run after a failed step, the last first, also if one throws', async () => {
  const calls: string[] = [];
  const job = jobOf(async (ctx) => {
    ctx.defer(() => calls.push('first'));
    ctx.defer(() => Promise.reject(new Error(`Stuck after ${calls.push('second')}.`)));
    await ctx.step('a', down);
  });
  await expect(runOnce(job)).rejects.toThrow('Down.');
  expect(calls).toEqual(['second', 'first']);
});

test.each<[string, (ctx: JobContext, items: number[]) => unknown]>([
  ['its result', (_ctx, items) => items.length],
  ['the result of a step', (ctx, items) => ctx.step('save', () => items.length)],
  ['what the fakes see', (ctx, items) => ctx.step('save', () => void (mails = items.length))],
])('rehearse finds paging into an outer array, by %s', async (_by, use) => {
  const job = jobOf(async (ctx) => {
    const items: number[] = [];
    await ctx.loop('pages', 1, async (page, iteration) => {
      items.push(...(await iteration.step('read', () => [page, page])));
      return page < 3 ? page + 1 : undefined;
    });
    return await use(ctx, items);
  });
  const fakes = { reset: () => (mails = 0), observe: () => mails };
  await expect(rehearse(job, undefined, fakes)).rejects.toThrow(
    /^When interrupted after "pages\/0", .* 4 instead of 6\..* iteration\.end\.$/,
  );
});

const lookUpAndMail = (ctx: JobContext, ms: number) =>
  Promise.all([setTimeout(ms), slowly()]).then(() => ctx.step('mail', () => 1));
const BESIDE_WAITS: [string, string, Script][] = [
  [
    'a sleep',
    'called "mail"',
    (ctx) => Promise.all([ctx.sleep('a', '1 day'), lookUpAndMail(ctx, 20)]),
  ],
  [
    'a signal, also if it is slow',
    'called "mail"',
    (ctx) => Promise.all([ctx.waitFor('go'), lookUpAndMail(ctx, 1000)]),
  ],
  [
    'a signal, after a step',
    'called "mail"',
    (ctx) =>
      Promise.all([ctx.waitFor('go'), ctx.step('a', () => 1).then(() => lookUpAndMail(ctx, 20))]),
  ],
  [
    'a long sleep, after a short one',
    'called "mail"',
    (ctx) =>
      Promise.all([
        ctx.sleep('a', '7 days'),
        ctx.sleep('b', '1 day').then(() => lookUpAndMail(ctx, 20)),
      ]),
  ],
  [
    'a sleep that wins in the test',
    'called "mail"',
    (ctx) => Promise.race([ctx.sleep('a', '1 day'), lookUpAndMail(ctx, 100)]),
  ],
  [
    'a wait that has lost',
    'returned',
    (ctx) => Promise.race([ctx.sleep('a', '1 day'), ctx.step('b', () => 1)]).then(() => slowly()),
  ],
  [
    'a backoff',
    'called "add"',
    (ctx) =>
      Promise.all([
        ctx.step('a', ({ attempt }) => attempt > 1 || down()),
        slowly().then(() =>
          ctx.enqueue(
            'add',
            jobOf(() => 1),
          ),
        ),
      ]),
  ],
];
for (const [wait, then, script] of BESIDE_WAITS) {
  const group = /is slow|wins/.test(wait) ? { tags: 'slow' } : {};
  test(`rehearse reports code outside of steps beside ${wait}`, group, async () => {
    await expect(
      rehearse(jobOf(script), undefined, { signals: [{ signal: 'go' }], queues }),
    ).rejects.toThrow(`the job awaited something outside a step, and then ${then}.`);
  });
}

/** Takes many turns of the event loop. One timer could fire before the attempt ends, if the machine stalls for that long. */
async function slowly(): Promise<void> {
  for (let turn = 0; turn < 40; turn += 1) await setTimeout(1);
}

test.each<[string, Script]>([
  ['before a wait', (ctx) => lookUpAndMail(ctx, 20).then(() => ctx.sleep('a', '1 day'))],
  ['after a wait', (ctx) => ctx.sleep('a', '1 day').then(() => lookUpAndMail(ctx, 20))],
  [
    'in a step beside a wait',
    (ctx) => Promise.all([ctx.waitFor('go'), ctx.step('a', () => setTimeout(20))]),
  ],
  [
    'after ctx.race',
    (ctx) =>
      ctx
        .race('r', { a: () => ctx.sleep('a', '1 day'), b: () => ctx.step('b', () => 1) })
        .then(() => lookUpAndMail(ctx, 20)),
  ],
  [
    'in ctx.fetch beside a wait',
    (ctx) =>
      Promise.all([
        ctx.waitFor('go'),
        ctx.fetch('https://shop.test').then(() => ctx.step('a', () => 1)),
      ]),
  ],
  [
    'that only responds to the signal',
    (ctx) => Promise.race([ctx.sleep('a', '1 day'), once(ctx.signal, 'abort').then(down)]),
  ],
])('rehearse accepts slow code %s', { tags: 'slow' }, async (_where, script) => {
  const fetch = () => setTimeout(20, new Response());
  const job = jobOf(async (ctx) => {
    await script(ctx);
  });
  await expect(
    rehearse(job, undefined, { signals: [{ signal: 'go' }], fetch }),
  ).resolves.toBeDefined();
});

test('a test finds a nested step, also after an await', async () => {
  const job = jobOf((ctx) =>
    ctx.step('outer', () => Promise.resolve().then(() => ctx.step('inner', () => 1))),
  );
  await expect(runOnce(job)).rejects.toMatchObject({ code: 'nested_step' });
});

test.each<[string, Script]>([
  [
    'a quick step against a slow one',
    (ctx) => Promise.race([ctx.step('a', () => setImmediate('a')), ctx.step('b', () => 'won')]),
  ],
  [
    'a step against a long sleep',
    (ctx) => Promise.race([ctx.sleep('a', '1 day'), ctx.step('b', () => setImmediate('won'))]),
  ],
  [
    'the shorter of two sleeps',
    (ctx) => Promise.race([ctx.sleep('a', '2 days'), ctx.sleep('b', '1 day').then(() => 'won')]),
  ],
  [
    'a signal against a step',
    (ctx) => Promise.race([ctx.step('a', never), ctx.waitFor('won').then((got) => got?.signal)]),
  ],
  [
    'a step against one that fails',
    (ctx) => Promise.any([ctx.step('a', down), ctx.step('b', () => 'won')]),
  ],
  [
    'a step against a signal that never comes',
    (ctx) => Promise.race([ctx.waitFor('a'), ctx.step('b', () => 'won')]).then(setImmediate),
  ],
  [
    'the catch after a long backoff',
    (ctx) => ctx.step('a', down, { backoff: '1 h' }).catch(() => 'won'),
  ],
])('in a test, the winner is %s', { tags: 'slow' }, async (_what, race) => {
  const job = jobOf(async (ctx) => {
    const winner = await race(ctx);
    return await ctx.step(`after ${String(winner)}`, () => winner);
  });
  expect(await rehearse(job, undefined, { signals: [{ signal: 'won' }], queues })).toMatchObject({
    result: 'won',
  });
});

test('rehearse finds a race that code outside of steps decides', async () => {
  const job = jobOf(async (ctx) => {
    const timer = setImmediate('timer');
    const slow = ctx.step('slow', () => timer.then(() => 'step'));
    const winner = await Promise.race([slow, timer]);
    await slow;
    await ctx.step(`after ${winner}`, () => 1);
  });
  await expect(rehearse(job)).rejects.toThrow('the job ran the new step "after step"');
});
