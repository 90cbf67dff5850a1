/** Code that looks right, and must not leave a wrong ledger in silence. */
import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useSagaApp, refuse, timeOut } from './support/saga-app.ts';

const { jobs, pool, scripts, start, run, book, issue, land, stateOf, unbook, blind, child } =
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

test('a step that its find would miss fails in its first run, and is not repeated', async () => {
  const id = await start((ctx) =>
    ctx.step('card', () => land('card', ctx.idempotencyKey), { undo: unbook.job() }),
  );
  await expectError(id, 'escalated', 'Send that key');
  scripts.saga = (ctx) => book(ctx, 'card');
  await jobs.retry(id);
  expect([await run(), await stateOf(id)]).toEqual(['+card', 'succeeded']);
});

for (const cure of ['deploy', 'record']) {
  const group = cure === 'deploy' ? { tags: 'slow' } : {};
  test(`a retry does not build on the refunded charge, until a ${cure}`, group, async () => {
    const charge = (ctx: JobContext) =>
      ctx.step('card', () => land('ch_1', cure), { undo: blind.job() });
    const id = await start((ctx) => charge(ctx).then(refuse));
    scripts.saga = (ctx) => charge(ctx).then(() => issue(ctx));
    await jobs.retry(id);
    expect(await run()).toBe('+ch_1 -ch_1');
    await expectError(id, 'escalated', 'the result that was undone');
    if (cure === 'record') await record(id, 'card');
    else scripts.saga = (ctx) => book(ctx, 'card').then(() => issue(ctx));
    await jobs.retry(id);
    expect(await run()).toBe(`+ch_1 -ch_1 ${cure === 'deploy' ? '+card ' : ''}+ticket`);
  });
}

test(
  'a retry does not build on the refunded charge of a called child',
  { tags: 'slow' },
  async () => {
    scripts.child = (ctx) => ctx.step('card', () => land('ch_1', 'order 7'), { undo: blind.job() });
    const id = await start((ctx) => ctx.call('pay', child).then(refuse));
    scripts.saga = (ctx) => ctx.call('pay', child).then(() => issue(ctx));
    await jobs.retry(id);
    expect([await run(), await stateOf(id)]).toEqual(['+ch_1 -ch_1', 'waiting']);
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

test('a step of a saga without its await does not run', async () => {
  const id = await start((ctx) => book(ctx, 'card').then(() => void issue(ctx)));
  await expectError(id, 'escalated', 'Await it');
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
      await expectError(id, 'dead', 'retry anyway');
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
