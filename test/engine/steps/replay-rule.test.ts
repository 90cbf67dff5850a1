/** A job starts no new call while a stored one is unreached, although its code stays the same. */
import { describe, expect, test, vi } from 'vitest';
import { z } from 'zod';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { rehearse, runOnce } from '../../../functions/package/testing.ts';
import { double } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';
import { wakeParents } from '../../support/sql/step-calls.ts';
import { rest, STOPPED, SUCCEEDED, SUSPENDED, useDeploys } from './support/deploys.ts';

const { start, deploy, run, runLater, step, slowIo, ran, ...app } = await useDeploys();
const { jobs, pool, sql, work, resultOf } = app;

const DIED = { outcome: 'dead', code: 'branch_changed' };
const CALLS = {
  step: (ctx: JobContext, name: string) => step(ctx, name).then(() => rest(ctx)),
  sleep: (ctx: JobContext, name: string) => ctx.sleep(name, '1 day'),
  signal: (ctx: JobContext, name: string) => ctx.waitFor(name, { timeout: '1 day' }),
  question: (ctx: JobContext, name: string) => ctx.askPerson(name, 'Ok?', { timeout: '1 day' }),
};

test.each([
  ['step', 'step sleep signal question'],
  ['sleep', 'sleep'],
  ['signal', 'signal question'],
  ['question', 'signal question'],
] as const)('a stored %s holds back a new %s, and nothing else', async (stored, held) => {
  const stopped: string[] = [];
  for (const [kind, call] of Object.entries(CALLS)) {
    const id = await start((ctx) => CALLS[stored](ctx, 'old'));
    deploy((ctx) => call(ctx, 'new'), 1);
    if ((await runLater())['code'] === 'step_not_reached') stopped.push(kind);
    await jobs.cancel(id);
  }
  expect(stopped.join(' ')).toBe(held);
});

test('a renamed approval keeps its click until the mark is deployed', async () => {
  const id = await start((ctx) => ctx.askPerson('approve', 'Ok?'));
  deploy((ctx) => ctx.askPerson('confirm', 'Ok?'));
  await jobs.answer(id, 'approve', 'yes');
  await wakeParents(sql);
  expect(await run()).toMatchObject(STOPPED);
  deploy((ctx) => ctx.askPerson('confirm', 'Ok?', { renamedFrom: 'approve' }));
  await runLater();
  expect(await resultOf(id)).toMatchObject({ answer: 'yes' });
});

describe('a job that has stopped', () => {
  const charge =
    (bank: string): Script =>
    (ctx) =>
      CALLS.step(ctx, bank);
  const stop = async () => {
    const id = await start(charge('a'));
    deploy(charge('b'));
    expect(await runLater()).toMatchObject(STOPPED);
    return id;
  };

  test.each<[string, Script]>([
    ['returning', () => 'early'],
    ['finishing', (ctx) => ctx.finish(pool, async () => ran.push('finish'))],
    ['returning after an inserted step', (ctx) => ctx.step('x', () => 1, { inserted: true })],
  ])('does not succeed by %s, until a person retries it anyway', async (_, script) => {
    const id = await stop();
    deploy(script);
    expect(await runLater()).toMatchObject(STOPPED);
    expect((await jobs.get(id))?.error?.message).toMatch(/returned without reaching the step "a"/);
    expect(ran).toEqual(['a']);
    await jobs.retry(id, { anyway: true });
    expect(await run()).toMatchObject(SUCCEEDED);
  });

  test('may return early again once a replay has reached that call', async () => {
    await stop();
    deploy((ctx) => charge('a')(ctx).then(() => ctx.sleep('more', '1 day')));
    expect(await runLater()).toMatchObject(SUSPENDED);
    deploy(() => 'early');
    expect(await runLater()).toMatchObject(SUCCEEDED);
  });

  test('can be cancelled', async () => {
    expect(await jobs.cancel(await stop())).toMatchObject({ outcome: 'cancelled' });
  });
});

test('after an error outside of steps, a return before the first call still ends the job', async () => {
  await start(async (ctx) => {
    await step(ctx, 'charge');
    await ctx.sleep('pause', '1 min');
    throw new Error('The database is gone.');
  });
  await runLater();
  deploy(() => 'no longer needed');
  expect(await runLater()).toMatchObject(SUCCEEDED);
});

describe('after an error outside of steps, with a wait still open', () => {
  const order =
    (lookup: () => unknown): Script =>
    async (ctx) => {
      await step(ctx, 'charge');
      const decide = async () => {
        try {
          await lookup();
          await step(ctx, 'ship');
        } catch (error) {
          await step(ctx, 'refund');
          throw error;
        }
      };
      await Promise.all([rest(ctx), decide()]);
    };
  const down = () => Promise.reject(new Error('The lookup has failed.'));

  test('the guard outlasts a suspension, so a slow retry ships no refunded order', async () => {
    await start(order(down));
    deploy(order(() => slowIo(60_000)));
    expect(await runLater()).toMatchObject(SUSPENDED);
    deploy(order(() => undefined));
    expect(await runLater()).toMatchObject(DIED);
    expect(ran).toEqual(['charge', 'refund']);
  });

  test('it ends once a replay has reached the steps, so a mark counts again', async () => {
    const script: Script = (ctx) => Promise.all([rest(ctx), step(ctx, 'a')]);
    await start((ctx) => Promise.all([rest(ctx), step(ctx, 'a').then(down)]));
    deploy(script);
    expect(await runLater()).toMatchObject(SUSPENDED);
    deploy((ctx) => step(ctx, 'x', { inserted: true }).then(() => script(ctx)));
    expect(await runLater()).toMatchObject(SUCCEEDED);
  });
});

describe('a retry after a race', () => {
  test('revives no child that lost it', async () => {
    const id = await start(async (ctx) => {
      const { winner } = await ctx.race('banks', {
        // Either child may be added first, so a priority decides which one ends first.
        a: () => ctx.call('a', double, -1, { priority: 'high' }).catch(() => 'declined'),
        b: () => ctx.call('b', double, -2),
      });
      throw new PermanentError(winner, { code: 'unpaid' });
    });
    for (const _child of 'ab') await work('double');
    await wakeParents(sql);
    expect(await run()).toMatchObject({ outcome: 'dead' });
    await jobs.retry(id, { anyway: true });
    const { rows } = await pool.query(`select id from leasehold.jobs where payload = '-2'`);
    expect(await jobs.get(rows[0].id)).toMatchObject({ state: 'dead' });
    await work('double');
    await wakeParents(sql);
    expect(await run()).toMatchObject({ outcome: 'dead', code: 'unpaid' });
  });

  test("runs its winner's failed step again", async () => {
    let isDown = true;
    const charge = () => (isDown ? Promise.reject(new PermanentError('No.', { code: 'no' })) : 1);
    const id = await start(async (ctx) => {
      const { value } = await ctx.race('pay', {
        card: () => ctx.step('card', charge).catch(() => 0),
        late: () => rest(ctx),
      });
      if (value === 0) throw new PermanentError('Unpaid.', { code: 'unpaid' });
      return value;
    });
    isDown = false;
    await jobs.retry(id);
    const { rows } = await pool.query(`select position from leasehold.steps where name = 'pay'`);
    expect(rows).toEqual([{ position: null }]);
    expect(await run()).toMatchObject(SUCCEEDED);
    expect(await resultOf(id)).toBe(1);
  });
});

test("a schema that a deploy gives another app's job applies to a call that is waiting", async () => {
  const plain = defineJob({ type: 'double', schema: z.number() });
  const id = await start((ctx) => ctx.call('child', plain, 2));
  await work('double');
  await wakeParents(sql);
  const checked = plain.returns(z.number().transform(String));
  deploy((ctx) => ctx.call('child', checked, 2), 1);
  await run();
  expect(await resultOf(id)).toBe('4');
});

describe('the test kit', { tags: 'slow' }, () => {
  const createDigest = () => {
    let unsent = new Set([1, 2]);
    const job = defineJob({
      type: 'digest',
      run: async (_job, ctx) => {
        for (const id of Array.from(unsent)) {
          await ctx.step(`mail ${id}`, () => unsent.delete(id));
          await ctx.sleep(`pause ${id}`, '1 min');
        }
      },
    });
    return { job, reset: () => (unsent = new Set([1, 2])) };
  };
  const CURE = /"mail 2" without reaching the step "mail 1".*read it inside a step/;

  test('runOnce shows the stop, also under fake timers', async () => {
    vi.useFakeTimers();
    using _ = { [Symbol.dispose]: () => vi.useRealTimers() };
    await expect(runOnce(createDigest().job)).rejects.toThrow(CURE);
  });

  test('rehearse shows it', async () => {
    const { job, reset } = createDigest();
    await expect(rehearse(job, undefined, { reset })).rejects.toThrow(CURE);
  });

  test('runOnce lets a handler leave out a sleep whose time has come', async () => {
    const job = defineJob({
      type: 'remind',
      schema: z.number(),
      run: async ({ payload: at }, ctx) => {
        if (at > Date.now()) await ctx.sleep('due', new Date(at));
        await ctx.waitFor('seen', { timeout: '1 day' });
        return await ctx.step('remind', () => 'sent');
      },
    });
    expect(await runOnce(job, Date.now() + 60_000)).toMatchObject({ result: 'sent' });
  });
});
