/** Code that looks right, and must not leave a wrong ledger in silence. */
// @module-tag slow
import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { rehearse, runOnce } from '../../../functions/package/testing.ts';
import { useSagaApp, refuse, timeOut } from './support/saga-app.ts';

const { jobs, pool, scripts, start, run, book, issue, land, stateOf, blind, child } =
  await useSagaApp();

async function expectError(id: string, state: string, cure: string): Promise<void> {
  const job = await jobs.get(id);
  expect([job?.state, job?.error?.message]).toEqual([state, expect.stringContaining(cure)]);
}
const record = (id: string, step: string) =>
  pool.query(`select leasehold.resolve_step($1, $2, true, '"recorded"', 'maria')`, [id, step]);

test.for([{ none: false }, { none: [] }])(
  'a check or a find that returns $none has found nothing',
  async ({ none }) => {
    await start(async (ctx) => {
      await book(ctx, 'card');
      await ctx.step<boolean | string[]>('ticket', timeOut, { pivot: true, check: () => none });
    });
    expect(await run('61 s')).toBe('+card -card');
    const refund = defineJob({ type: 'refund', find: () => none, run: refuse });
    await runOnce(refund, undefined, { undoes: { idempotencyKey: 'key' } });
  },
);

test.for([0, ''])('a check that returns %j has found the result', async (found) => {
  const id = await start((ctx) =>
    ctx.step<number | string>('ticket', timeOut, { check: () => found }),
  );
  await run('61 s');
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded', result: found });
});

/** The other branch wins at once, and any error is caught. */
const hide = (ctx: JobContext, slow: () => unknown) =>
  ctx.race('race', { slow, fast: () => 1 }).catch(() => 1);

test.for<[string, (ctx: JobContext) => unknown]>([
  ['an undo', (ctx) => book(ctx, 'car')],
  ['a pivot', (ctx) => issue(ctx)],
  ['an undo in a race', (ctx) => hide(ctx, () => book(ctx, 'car'))],
  ['a transaction', (ctx) => ctx.transaction('row', pool, async () => 1, { undo: blind.job() })],
])(
  'a called child is escalated before %s, also after a rerun',
  { tags: 'slow' },
  async ([, script]) => {
    scripts.child = script;
    const id = await start((ctx) => book(ctx, 'card').then(() => ctx.call('car', child)));
    for (let round = 0; round < 2; round += 1) {
      expect([await run(), await stateOf(id)]).toEqual(['+card', 'waiting']);
      const called = (await jobs.list({ type: child, state: 'escalated' })).jobs[0]?.id ?? '';
      await expectError(called, 'escalated', "a function that takes the caller's ctx");
      expect((await jobs.rerun(called)).outcome).toBe('added');
    }
  },
);

test.for<[string, (ctx: JobContext) => unknown]>([
  ['in a race', (ctx) => issue(ctx)],
  [
    'in a loop in a race',
    (ctx) =>
      ctx.loop('all', 0, async (_, one) => {
        await issue(one);
      }),
  ],
])('a pivot %s does not run', { tags: 'slow' }, async ([, script]) => {
  const id = await start((ctx) => book(ctx, 'card').then(() => hide(ctx, () => script(ctx))));
  await expectError(id, 'escalated', 'Put it after the race');
  expect(await run()).toBe('+card');
});

type Script = (ctx: JobContext) => Promise<unknown>;

/** Its first branch wins a minute after it has run `script`. */
const slowRace = (ctx: JobContext, script: Script) =>
  ctx.race('way', {
    air: () => script(ctx).then(() => ctx.sleep('confirm', '1 min')),
    late: () => ctx.sleep('limit', '1 h'),
  });
const flight: Script = (ctx) => book(ctx, 'flight');
const lateTicket: Script = (ctx) => ctx.sleep('think', '30 s').then(() => issue(ctx));
const legs: Script = (ctx) =>
  ctx.loop('legs', 0, (_, leg) => flight(leg).then(() => undefined), { keepUndos: true });

test.for<[string, Script]>([
  ['a step', flight],
  ['an inner race that is over', (ctx) => ctx.race('inner', { only: () => flight(ctx) })],
  ['a past iteration', legs],
])(
  'a pivot does not run beside an undecided race that has booked in %s',
  { tags: 'slow' },
  async ([, script]) => {
    const id = await start((ctx) => Promise.all([slowRace(ctx, script), lateTicket(ctx)]));
    expect(await run('30 s')).toBe('+flight');
    await expectError(id, 'escalated', 'Await the race first');
    scripts.saga = (ctx) => slowRace(ctx, script).then(() => lateTicket(ctx));
    await jobs.retry(id);
    expect([await run('30 s'), await stateOf(id)]).toEqual(['+flight +ticket', 'succeeded']);
  },
);

test('a pivot may run beside a race without undos', { tags: 'slow' }, async () => {
  await start((ctx) =>
    Promise.all([slowRace(ctx, async () => 1), flight(ctx).then(() => issue(ctx))]),
  );
  expect(await run()).toContain('+ticket');
});

test('a pivot may follow a race whose loser has left an inner race undecided', async () => {
  await start(async (ctx) => {
    await ctx.race('outer', { a: () => slowRace(ctx, flight), b: () => ctx.sleep('b', '30 s') });
    await issue(ctx);
  });
  expect(await run('30 s')).toBe('+flight +ticket -flight');
});

test('a job does not succeed while a race with undos is undecided', async () => {
  const id = await start((ctx) => Promise.race([slowRace(ctx, flight), ctx.sleep('b', '30 s')]));
  expect(await run('30 s')).toBe('+flight');
  await expectError(id, 'escalated', 'Await this race');
});

test.for([
  ['30 s', 'escalated'],
  ['1 h', 'succeeded'],
] as const)(
  'ctx.finish needs a race with undos to be decided: with %s for it, the job has %s',
  async ([time, state]) => {
    const id = await start(async (ctx) => {
      await Promise.race([slowRace(ctx, flight), ctx.sleep('b', time)]);
      return await ctx.finish(pool, async () => 1);
    });
    await run('30 s');
    await run('31 s');
    expect(await stateOf(id)).toBe(state);
  },
);

test('a second retry books again, although the first did not get as far as the declined pivot', async () => {
  const id = await start((ctx) =>
    flight(ctx).then(() => ctx.step('ticket', refuse, { pivot: true, check: () => undefined })),
  );
  scripts.saga = (ctx) => ctx.step('flight', refuse, { undo: blind.job() });
  await jobs.retry(id);
  expect([await run(), await stateOf(id)]).toEqual(['+flight -flight', 'dead']);
  scripts.saga = (ctx) => flight(ctx).then(() => issue(ctx));
  await jobs.retry(id);
  expect(await run()).toBe('+flight -flight +flight +ticket');
});

const withKey = { undo: blind.job(undefined, { orderingKey: 'k' }) };

test.for<[string, (ctx: JobContext) => unknown]>([
  ['A "pivot" cannot be in ctx.race', (ctx) => hide(ctx, () => issue(ctx))],
  ['Await the race first', (ctx) => Promise.all([lateTicket(ctx), slowRace(ctx, flight)])],
  ['a "pivot" cannot overlap', (ctx) => Promise.all([issue(ctx), slowRace(ctx, flight)])],
  ['An undo cannot have an "orderingKey"', (ctx) => ctx.step('a', () => 1, withKey).catch(() => 1)],
])('runOnce and rehearse report: %s', async ([message, script]) => {
  const job = defineJob({ type: 'trip', run: (_job, ctx) => script(ctx) });
  const children = () => ({});
  await expect(runOnce(job, undefined, { children })).rejects.toThrow(message);
  await expect(rehearse(job, undefined, { children, verify: () => true })).rejects.toThrow(message);
});

test('an undo may have a tenant', async () => {
  const fair = defineJob({ type: 'fair', fairShare: () => 'acme' });
  await start((ctx) => ctx.step('a', () => 1, { undo: fair.job() }).then(refuse));
  const { rows } = await pool.query(
    `select * from leasehold.claim('fair', 'w', gen_random_uuid())`,
  );
  expect(rows).toMatchObject([{ ordering_key: 'acme' }]);
});

type Run = (job: unknown, ctx: JobContext) => unknown;

test.for<[string, boolean, Run]>([
  ['an undo', true, (_, ctx) => ctx.step('a', () => 1, { undo: blind.job() })],
  ['a pivot', true, (_, ctx) => ctx.step('a', () => 1, { pivot: true, check: 'person' })],
  ['their names in a text', false, (_, ctx) => ctx.step('a', () => 'undo: refund.job()')],
  ['their names in data', false, (_, ctx) => ctx.step('a', () => ({ undo: 1, pivot: true }))],
])(
  'runOnce accepts a called child with %s, and rehearse suspects it: %s',
  { tags: 'slow' },
  async ([, isSaga, run]) => {
    const leg = defineJob({ type: 'leg', run });
    const job = defineJob({ type: 'trip', run: (_, ctx) => ctx.call('leg', leg).catch(() => 1) });
    const children = () => ({ result: 1 });
    expect((await runOnce(job, undefined, { children })).result).toBe(1);
    const verdict = await rehearse(job, undefined, { children }).then(() => 'passed', String);
    expect(verdict).toContain(isSaga ? 'A child of ctx.call' : 'passed');
  },
);

test('correct steps that need no key ask nobody', async () => {
  const reserve = (ctx: JobContext) => ctx.step('stock', () => 'reserved', { undo: blind.job() });
  const id = await start((ctx) => reserve(ctx).then(refuse));
  const byJob = defineJob({ type: 'by-job', find: ({ undoes }) => undoes.jobId, run: () => 1 });
  scripts.saga = (ctx) =>
    reserve(ctx).then(() => ctx.step('seat', () => '7a', { undo: byJob.job() }));
  await jobs.retry(id);
  expect([await run(), await stateOf(id)]).toEqual(['-reserved', 'succeeded']);
});

test.for<[string, (ctx: JobContext) => unknown[], string, string]>([
  ['a pivot runs', (ctx) => [issue(ctx)], '+card +ticket', 'succeeded'],
  [
    'a step is undone if its job dies',
    (ctx) => [book(ctx, 'car'), ctx.step('seat', refuse)],
    '+card +car -car -card',
    'dead',
  ],
  [
    'a pivot that is declined undoes the saga',
    (ctx) => [ctx.step('ticket', refuse, { pivot: true, check: () => undefined })],
    '+card -card',
    'dead',
  ],
])('without its await, %s', { tags: 'slow' }, async ([, forget, ledger, state]) => {
  const id = await start((ctx) => book(ctx, 'card').then(() => void forget(ctx)));
  expect([await run('61 s'), await stateOf(id)]).toEqual([ledger, state]);
});

test('a step of a saga that only a forgotten function awaits does not run', async () => {
  const id = await start(async (ctx) => {
    await book(ctx, 'card');
    void (async () => await issue(ctx))();
  });
  await expectError(id, 'escalated', 'Await this step');
  expect(await run()).toBe('+card');
});

const RENAMES = [
  ['pay', 'ticket', '+pay'],
  ['card', 'send', '+send'],
] as const;
for (const [first, second, repeat] of RENAMES) {
  const group = second === 'send' ? { tags: 'slow' } : {};
  test(
    `a rename behind the pivot repeats nothing unasked: ${first}, ${second}`,
    group,
    async () => {
      const toScript = (card: string, ticket: string) => async (ctx: JobContext) => {
        await book(ctx, card);
        await ctx.step(ticket, (step) => land(ticket, step.idempotencyKey), {
          pivot: true,
          check: 'person',
        });
        await ctx.sleep('rest', '1 day');
      };
      const id = await start(toScript('card', 'ticket'));
      scripts.saga = toScript(first, second);
      expect(await run('1 day')).toBe('+card +ticket');
      await expectError(id, 'scheduled', 'Retry anyway');
      await jobs.retry(id, { anyway: true });
      expect([await run(), await stateOf(id)]).toEqual([`+card +ticket ${repeat}`, 'succeeded']);
    },
  );
}

test('a person can record the result of a pivot that could not be stored', async () => {
  const id = await start((ctx) =>
    ctx.step('ticket', () => new Response() as unknown as string, { pivot: true, check: 'person' }),
  );
  await expectError(id, 'dead', 'resolve-step');
  await record(id, 'ticket');
  await jobs.retry(id);
  await run();
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded', result: 'recorded' });
});

test('an undo that returns a failed response has failed', async () => {
  const refund = defineJob({ type: 'refund', run: () => new Response(null, { status: 503 }) });
  await expect(runOnce(refund, undefined, { undoes: { result: 1 } })).rejects.toThrow('HTTP 503');
});
