/** A handler that has built on an error outside of steps, which its replay does not get. */
import { beforeEach, describe, expect, test, vi } from 'vitest';

import { PermanentError } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { double, NO_IDLE, useFlowApp } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';

const { add, run, runLater, runToEnd, jobs, pool, sql } = await useFlowApp();
const CHANGED = { outcome: 'dead', code: 'branch_changed' };
let ran: string[] = [];
beforeEach(() => void (ran = []));
/** A name that begins with `+` is inserted. */
const step = (ctx: JobContext, given: string, name = given.replace('+', '')) =>
  ctx.step(name, () => ran.push(name), { inserted: given !== name });
const ship: Script = (ctx) => step(ctx, 'ship');

/** Only its first attempt gets the error. */
const saga =
  (rest: Script, error = new Error('The lookup has failed.')): Script =>
  async (ctx) => {
    await step(ctx, 'charge');
    try {
      if (ctx.fencingToken === '1') throw error;
      await rest(ctx);
    } catch (thrown) {
      await step(ctx, 'refund');
      throw thrown;
    }
  };

/** Returns the outcomes of the first two attempts, and the steps that ran in them. */
async function runTwice(script: Script) {
  await add(script);
  return { first: await run(NO_IDLE), second: await runLater(NO_IDLE), ran };
}
const HELD_BACK = { first: { outcome: 'retrying' }, second: CHANGED, ran: ['charge', 'refund'] };

describe('after a refund for an error outside of steps', () => {
  test.each<[string, Script]>([
    ['run a step', saga(ship)],
    ['wait', saga((ctx) => ctx.sleep('rest', '1 day'))],
    ['add a child', saga((ctx) => ctx.call('child', double, 1))],
    ['return', saga(() => undefined)],
    ['run an inserted step', saga((ctx) => step(ctx, '+ship'))],
    [
      'end its iteration',
      (ctx) =>
        ctx.loop('l', 0, async (_, iteration) => iteration.end(await saga(() => 1)(iteration))),
    ],
  ])('the next attempt does not %s', async (_, script) => {
    expect(await runTwice(script)).toMatchObject(HELD_BACK);
  });

  // A `finish` that is held back counts as an open write. So after its report, the worker waits `MIDDLEWARE_GRACE_MS` for a rollback.
  test('the next attempt does not finish', { tags: 'slow' }, async () => {
    const finish = saga((ctx) => ctx.finish(pool, async () => ran.push('finish')));
    expect(await runTwice(finish)).toMatchObject(HELD_BACK);
  });

  test('only "Retry anyway" ships', async () => {
    const id = await add(saga(ship, new PermanentError('No.', { code: 'no_address' })));
    await run(NO_IDLE);
    await jobs.retry(id);
    expect(await run(NO_IDLE)).toMatchObject(CHANGED);
    expect((await jobs.retry(id)).outcome).toBe('error_handled');
    expect(ran).toEqual(['charge', 'refund']);
    await jobs.retry(id, { anyway: true });
    expect((await runToEnd(5, NO_IDLE)).at(-1)).toBe('succeeded');
    expect(ran).toEqual(['charge', 'refund', 'ship']);
  });
});

test.each([
  ['leave out a step before a finished one', ['a b throw', 'b c']],
  ['get a new first step after its next wait', ['a throw', 'a b sleep', '+c a b sleep']],
])('after an error outside of steps, a handler may %s', async (_, attempts) => {
  await add(async (ctx) => {
    for (const name of attempts[Number(ctx.fencingToken) - 1]?.split(' ') ?? []) {
      if (name === 'throw') throw new Error('No.');
      await (name === 'sleep' ? ctx.sleep(name, '1 day') : step(ctx, name));
    }
  });
  expect((await runToEnd(20, NO_IDLE)).at(-1)).toBe('succeeded');
  expect(ran).toEqual(['a', 'b', 'c']);
});

test('the retry of a job without steps reads none before its finish', async () => {
  await add((ctx) =>
    ctx.fencingToken === '1' ? Promise.reject(new Error('No.')) : ctx.finish(pool, async () => 1),
  );
  await run(NO_IDLE);
  const query = vi.spyOn(sql, 'query');
  expect(await runLater({ sql })).toMatchObject({ outcome: 'succeeded' });
  const routines = query.mock.calls.map(([text]) => /leasehold\.(\w+)/.exec(text)?.[1]);
  expect(routines).toContain('claim_as_app');
  expect(routines).not.toContain('load_steps');
});
