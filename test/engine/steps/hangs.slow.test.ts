/** Steps and handlers that hang or take long. These tests wait for real time limits. */

import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';

import type { JobContext, StepContext } from '../../../functions/package/index.ts';
import { ABORT_GRACE_MS } from '../../../shared/lib/limits.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { useFlowApp } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';

const { add, run, runToEnd, resultOf, errors, app, jobs, pool } = await useFlowApp();
const never = (): Promise<never> => new Promise(() => undefined);
const codeOf = (error: unknown): string => (error as { code: string }).code;
/** The function has 4 s, of which 2 are the margin for the report. A step must begin in the first half of the rest. */
const SHORT = { clock: webClock, invocationMs: 4000 };

test('a loser of Promise.race that hangs does not end its job', async () => {
  const id = await add(
    async (ctx) => {
      await Promise.race([ctx.step('hangs', never), ctx.sleep('limit', '0 s')]);
      await ctx.sleep('rest', '1 day');
      return 'whole';
    },
    { maxAttempts: 2 },
  );
  // A step begins only in the first half of an attempt, so this leaves a busy machine 1 s for the claim.
  expect((await runToEnd(10, { clock: webClock, invocationMs: 4000 })).at(-1)).toBe('succeeded');
  expect(await resultOf(id)).toBe('whole');
});

test('the handler gets the time limit as the last error of a step, even if storing that is slow', async () => {
  const { sql } = app.deps();
  const query = sql.query.bind(sql);
  using _ = vi.spyOn(sql, 'query').mockImplementation(async (text, values) => {
    if (text.includes('leasehold.save_step')) await sleep(ABORT_GRACE_MS);
    return await query(text, values);
  });
  const id = await add((ctx) => ctx.step('hangs', never).catch(() => 'undone'), { maxAttempts: 1 });
  await runToEnd(2, { clock: webClock, invocationMs: 5000 });
  expect(await resultOf(id)).toBe('undone');
});

test('a last error at the time limit does not wait for the backoff of another step', async () => {
  const undo = vi.fn<() => void>();
  await add((ctx) =>
    Promise.all([
      ctx.step('last', never, { maxAttempts: 1 }).catch(() => ctx.step('undo', undo)),
      ctx.step('other', never, { backoff: '1 hour' }),
    ]),
  );
  await run({ clock: webClock, invocationMs: 5000 });
  await run();
  expect(undo).toHaveBeenCalledOnce();
});

test('a race does not wait for a request that a loser has left hanging', async () => {
  await add(async (ctx) => {
    await ctx.step('first', () => 1);
    await ctx.race('quote', {
      live: () => ctx.fetch('https://bank.example/quote'),
      late: () => ctx.sleep('limit', '0 s'),
    });
    await ctx.sleep('rest', '1 day');
  });
  await run({ outbound: { fetch: never }, clock: webClock, invocationMs: 6000 });
  const { rows } = await pool.query('select waits_for from leasehold.job_state');
  expect(rows).toEqual([{ waits_for: 'rest' }]);
});

test('a payment that loses and does not stop needs a person, whatever its check says', async () => {
  const id: string = await add((ctx) =>
    ctx.race('pay', {
      card: () =>
        ctx.step('card', () => jobs.sendSignal(id, 'late').then(never), { check: () => null }),
      late: () => ctx.waitFor('late'),
    }),
  );
  expect(await run()).toMatchObject({ outcome: 'escalated' });
});

test('a step that hangs is like one that throws', async () => {
  const id = await add((ctx) => ctx.step('a', never).catch(codeOf), { maxAttempts: 2 });
  expect(await runToEnd(5, SHORT)).toEqual(['retrying', 'suspended', 'succeeded']);
  expect(await resultOf(id)).toBe('run_deadline_exceeded');
  expect(errors.map(codeOf)).toEqual(['run_deadline_exceeded']);
  expect(String(errors[0])).toContain('Raise "timeout" in defineJob');
});

test.each([
  ['ch_1', 'ch_1'],
  [null, 'run_deadline_exceeded'],
])('a payment that hangs in its last run gets its check, which finds %s', async (found, result) => {
  const charge = vi.fn<typeof never>(never);
  const id = await add((ctx) =>
    ctx.step<string>('charge', charge, { maxAttempts: 1, check: () => found }).catch(codeOf),
  );
  expect(await runToEnd(5, SHORT)).toEqual(['retrying', 'succeeded']);
  expect(await resultOf(id)).toBe(result);
  expect(charge).toHaveBeenCalledOnce();
});

test.each([
  ['its own', (_: JobContext, step: StepContext) => step.signal],
  ['that of the handler', (ctx: JobContext) => ctx.signal],
])('a step that returns because of a signal is not finished: %s', async (_, getSignal) => {
  await add((ctx) =>
    ctx.step(
      'copy',
      (step) =>
        new Promise((resolve) =>
          getSignal(ctx, step).addEventListener('abort', () => resolve('half')),
        ),
    ),
  );
  expect(await run(SHORT)).toMatchObject({ code: 'run_deadline_exceeded' });
  expect(
    await app.database.select(`select from leasehold.steps where name = 'copy' and state = 'done'`),
  ).toEqual([]);
});

test('code outside of steps gets its time under the lease in later attempts', async () => {
  let sent = 0;
  await add((ctx) =>
    Promise.all([ctx.waitFor('never'), sleep(300).then(() => ctx.step('mail', () => (sent += 1)))]),
  );
  await run({ platform: { suspendGraceMs: 20_000 }, clock: webClock });
  await app.backgroundDone();
  expect(sent).toBe(0);
  await run();
  expect(sent).toBe(1);
});

test('defer runs after a hang, and at once if the attempt is over', async () => {
  const calls: string[] = [];
  let context!: JobContext;
  await add((ctx) => ((context = ctx).defer(() => calls.push('early')), never()));
  await run(SHORT);
  context.defer(() => calls.push('late'));
  expect(calls).toEqual(['early', 'late']);
});

test.each<[string, Script]>([
  ['a query', () => pool.query('select pg_sleep(0.05)')],
  [
    'a long finish',
    (ctx) =>
      ctx.finish(pool, async (tx) => {
        await tx.query('select pg_sleep(1.3)');
      }),
  ],
  [
    'a long iteration',
    (ctx) =>
      ctx.loop('copy', 0, async () => {
        await pool.query('select pg_sleep(1.3)');
      }),
  ],
])('a wait that has lost does not suspend the job during %s', async (what, goOn) => {
  await add(async (ctx) => {
    await Promise.race([ctx.waitFor('paid'), ctx.step('poll', () => 1)]);
    await goOn(ctx);
  });
  // The query need not be quick: the idle timeout of the scheduler never ends with this timer.
  const { timer } = app.deps();
  const endless = {
    ...timer,
    sleep: (ms: number, signal?: AbortSignal) => timer.sleep(ms === 1000 ? 20_000 : ms, signal),
  };
  expect(await run(what === 'a query' ? { timer: endless } : {})).toMatchObject({
    outcome: 'succeeded',
  });
});
