/** The options `renamedFrom` and `inserted`, in jobs that older code has begun. */
import { describe, expect, test } from 'vitest';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { ChangeOptions, JobContext } from '../../../functions/package/index.ts';
import { rehearse } from '../../../functions/package/testing.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { double } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';
import { wakeParents } from '../../support/sql/step-calls.ts';
import { rest, STOPPED, SUCCEEDED, SUSPENDED, useDeploys } from './support/deploys.ts';

const { start, deploy, run, runLater, step, ran, keys, ...app } = await useDeploys();
const { jobs, pool, sql, stored, resultOf, work } = app;

const paid = defineEvent({ type: 'paid' });

type Call = (ctx: JobContext, name: string, options?: ChangeOptions) => Promise<unknown>;
const CALLS = Object.entries<Call>({
  step,
  transaction: (ctx, name, options) => ctx.transaction(name, pool, async () => name, options),
  sleep: (ctx, name, options) => ctx.sleep(name, '1 hour', options),
  waitFor: (ctx, name, options) => ctx.waitFor(name, { timeout: '1 hour', ...options }),
  askPerson: (ctx, name, options) =>
    ctx.askPerson(name, 'Shall I?', { timeout: '1 hour', ...options }),
  enqueue: (ctx, name, options) => ctx.enqueue(name, double, 2, options),
  'enqueue of a list': (ctx, name, options) => ctx.enqueue(name, [double.job(2)], options),
  publish: (ctx, name, options) => ctx.publish(name, paid, undefined, options),
  call: (ctx, name, options) => ctx.call(name, double, 2, options),
  'spawn and join': async (ctx, name, options) => {
    await ctx.spawn(name, [double.job(2)], options);
    return await ctx.join(name);
  },
  race: (ctx, name, options) => ctx.race(name, { only: () => step(ctx, 'inner') }, options),
  loop: (ctx, name, options) =>
    ctx.loop(
      name,
      0,
      async (at, it) => (await step(it, `${at}`), at < 1 ? at + 1 : it.end(at)),
      options,
    ),
});

/** Runs the job and its children until it has finished the step `last`. */
async function runUntil(last: string) {
  for (let attempt = 0; attempt < 5 && !ran.includes(last); attempt += 1) {
    await work('double');
    await wakeParents(sql);
    expect(await runLater()).not.toMatchObject(STOPPED);
  }
}
const listSteps = async (id: string) => (await stored(id))?.steps.map(({ name }) => name);

describe.each(CALLS)('%s', { tags: 'slow' }, (_, call) => {
  test('with renamedFrom returns what it has stored', async () => {
    const seen: unknown[] = [];
    const script =
      (name: string, options?: ChangeOptions): Script =>
      async (ctx) => {
        const value = await call(ctx, name, options);
        await step(ctx, 'after');
        seen.push(value);
        await rest(ctx);
      };
    const id = await start(script('old'));
    await runUntil('after');
    const before = [await listSteps(id), [...ran]];
    deploy(script('new', { renamedFrom: 'old' }));
    expect(await runLater()).toMatchObject(SUCCEEDED);
    expect([await listSteps(id), ran]).toEqual(before);
    expect(seen).toEqual([seen[0], seen[0]]);
  });

  test('with inserted runs in front of a finished step, but a renamed step after it does not', async () => {
    const script =
      (name: string): Script =>
      async (ctx) => {
        await call(ctx, 'new', { inserted: true });
        await step(ctx, 'between', { inserted: true });
        await step(ctx, name);
        await rest(ctx);
      };
    await start((ctx) => step(ctx, 'charge').then(() => rest(ctx)));
    deploy(script('pay'));
    for (let attempt = 0; attempt < 5 && !ran.includes('between'); attempt += 1) {
      await work('double');
      await wakeParents(sql);
      await runLater();
    }
    expect(await runLater()).toMatchObject(STOPPED);
    deploy(script('charge'));
    expect(await runLater()).toMatchObject(SUCCEEDED);
    expect(ran.filter((name) => /charge|pay|between/.test(name))).toEqual(['charge', 'between']);
    expect(new Set(ran).size).toBe(ran.length);
  });
});

describe('renamedFrom', () => {
  const RENAMED = { renamedFrom: 'old' };
  const failing = (ctx: JobContext, name: string, options?: ChangeOptions) =>
    ctx.step(
      name,
      ({ idempotencyKey }) => {
        keys.push(idempotencyKey.replace(/^[^_]*_/, ''));
        throw new Error('No answer.');
      },
      options,
    );

  test('takes over the error of the old step', async () => {
    const decline = () => Promise.reject(new PermanentError('No.', { code: 'declined' }));
    const id = await start((ctx) => ctx.step('old', decline).catch(() => rest(ctx)));
    deploy((ctx) => step(ctx, 'new', RENAMED).catch(({ code }) => code));
    await runLater();
    expect([await resultOf(id), ran]).toEqual(['declined', []]);
  });

  test('takes over its undo', async () => {
    const undo = double.job(1);
    const id = await start((ctx) => step(ctx, 'old', { undo }).then(() => rest(ctx)));
    deploy(async (ctx) => {
      await step(ctx, 'new', { undo, ...RENAMED });
      await ctx.step('ship', () => Promise.reject(new PermanentError('No.', { code: 'no' })));
    });
    expect(await runLater()).toMatchObject({ outcome: 'dead', code: 'no' });
    await wakeParents(sql);
    expect((await stored(id))?.undos).toMatchObject([
      { step: 'old', undo_job_id: expect.any(String) },
    ]);
    expect(ran).toEqual(['old']);
  });

  test('takes over its pivot', async () => {
    const pivot = { pivot: true, check: 'person' } as const;
    await start((ctx) => step(ctx, 'old', pivot).then(() => rest(ctx)));
    deploy((ctx) => step(ctx, 'new', { ...pivot, ...RENAMED }).then(() => step(ctx, 'mail')));
    expect(await runLater()).toMatchObject(SUCCEEDED);
    expect(ran).toEqual(['old', 'mail']);
  });

  test('uses the old key without a row, in every try, and after the option is gone', async () => {
    const id = await start((ctx) => failing(ctx, 'new', RENAMED));
    await runLater();
    deploy((ctx) => step(ctx, 'new'));
    expect(await runLater()).toMatchObject(SUCCEEDED);
    expect([keys, await listSteps(id)]).toEqual([['old', 'old', 'old'], ['new']]);
  });

  test('keeps the new key of a step that was tried with it', async () => {
    await start((ctx) => failing(ctx, 'new'));
    deploy((ctx) => step(ctx, 'new', RENAMED));
    await runLater();
    expect(keys).toEqual(['new', 'new']);
  });

  test('uses the result that the old code got during a rollback', async () => {
    const id = await start((ctx) => failing(ctx, 'new', RENAMED));
    deploy((ctx) => step(ctx, 'old').then(() => rest(ctx)));
    await runLater();
    deploy((ctx) => step(ctx, 'new', RENAMED));
    await runLater();
    expect([await resultOf(id), ran]).toEqual(['result of old', ['old']]);
  });

  test('makes the old code wait for a job that has stored the new name', async () => {
    const renamed: Script = (ctx) => step(ctx, 'new', RENAMED).then(() => rest(ctx));
    await start(renamed);
    deploy((ctx) => step(ctx, 'old').then(() => rest(ctx)));
    expect(await runLater()).toMatchObject(STOPPED);
    deploy(renamed, 1);
    expect([await runLater(), ran]).toMatchObject([SUCCEEDED, ['new']]);
  });

  test('gives the steps of a loop their old keys, and finds its first iteration', async () => {
    const loop =
      (name: string, options?: ChangeOptions): Script =>
      (ctx) =>
        ctx.loop(
          name,
          0,
          async (_, it) => {
            await step(it, 'a');
            await rest(it);
            await step(it, 'b');
          },
          options,
        );
    await start(loop('old'));
    deploy(loop('new', RENAMED));
    expect(await runLater()).toMatchObject(SUCCEEDED);
    await start(loop('new', RENAMED));
    expect(keys).toEqual(['old_2F0_2Fa', 'old_2F0_2Fb', 'old_2F0_2Fa']);
  });

  test.each([
    ['the new name of a wait that is stored under its old one', 'old', 'new'],
    ['the old name of a wait that is stored under its new one', 'new', 'old'],
  ])('a signal URL works for %s', async (_, first, sent) => {
    const renamed: Script = async (ctx) => (await ctx.waitFor('new', RENAMED))?.payload;
    const id = await start(first === 'old' ? (ctx) => ctx.waitFor('old') : renamed);
    deploy(renamed);
    expect(await runLater()).toMatchObject(SUSPENDED);
    const signal = { job_id: id, name: sent, step: sent, payload: 7, autocommit: true };
    expect(await callRow(sql, 'signal', signal)).toMatchObject({ outcome: 'woken' });
    await run();
    expect(await resultOf(id)).toBe(7);
  });

  test.each<[string, Script]>([
    ['duplicate_step', (ctx) => step(ctx, 'new', RENAMED).then(() => step(ctx, 'old'))],
    ['duplicate_step', (ctx) => step(ctx, 'old').then(() => step(ctx, 'new', RENAMED))],
    ['duplicate_step', (ctx) => step(ctx, 'a', RENAMED).then(() => step(ctx, 'b', RENAMED))],
    [
      'invalid_step',
      (ctx) => step(ctx, 'a').then(() => step(ctx, 'b', { renamedFrom: ['a'] as never })),
    ],
  ])('two steps never share a key (%s, %#)', async (code, script) => {
    const id = await start(script);
    expect([(await jobs.get(id))?.error?.code, ran.length]).toEqual([code, 1]);
  });

  test(
    'rehearse gives the step its old key, also after a crash inside of it',
    { tags: 'slow' },
    async () => {
      const used = new Set<string>();
      const note = ({ idempotencyKey }: { idempotencyKey: string }) =>
        used.add(idempotencyKey.replace(/^[^_]*_/, '')).size;
      const job = defineJob({
        type: 'renamed',
        run: async (_job, ctx) => {
          await ctx.sleep('wait', '1 day', { inserted: true });
          await ctx.enqueue('add', double, 1, { renamedFrom: 'send' });
          await ctx.step('new', note, { check: note, ...RENAMED });
        },
      });
      expect((await rehearse(job, undefined)).steps).toEqual(['wait', 'add', 'new']);
      expect([...used]).toEqual(['old']);
    },
  );
});

describe('inserted', { tags: 'slow' }, () => {
  const INSERTED = { inserted: true };
  const both =
    (first: Script, other: Script): Script =>
    (ctx) =>
      Promise.all([first(ctx), other(ctx)]).then(() => rest(ctx));
  const then =
    (first: Script, name: string): Script =>
    async (ctx) => {
      await first(ctx);
      await step(ctx, name);
    };
  const nothing = () => undefined;
  const inserted: Script = (ctx) => step(ctx, 'x', INSERTED);

  test('runs while a new step beside it is held', async () => {
    await start(both(then(nothing, 'a'), nothing));
    deploy(both(then(inserted, 'a'), then(nothing, 'appended')));
    expect(await runLater()).toMatchObject(SUCCEEDED);
    expect(ran).toEqual(['a', 'x', 'appended']);
  });

  test('does not let a finished step beside it pass the renamed step after it', async () => {
    await start(both(then(nothing, 'a'), then(nothing, 'b')));
    deploy(both(then(inserted, 'renamed'), then(nothing, 'b')));
    expect(await runLater()).toMatchObject(STOPPED);
    expect(ran).toEqual(['a', 'b', 'x']);
  });

  test('on a wait suspends the job, while a new wait beside it stays unopened', async () => {
    const id = await start(both(then(nothing, 'a'), nothing));
    const approve: Script = (ctx) => ctx.waitFor('approve', INSERTED);
    deploy(both(then(approve, 'a'), (ctx) => ctx.askPerson('held', 'Now?', { timeout: '1 h' })));
    expect(await runLater()).toMatchObject(SUSPENDED);
    expect(await listSteps(id)).toEqual(['a', 'rest', 'approve']);
    await jobs.sendSignal(id, 'approve');
    expect(await run()).toMatchObject(SUSPENDED);
    expect(await runLater()).toMatchObject(SUCCEEDED);
    expect(ran).toEqual(['a']);
  });

  test('on an older wait does not hide a renamed step beside it', async () => {
    const approve: Script = (ctx) => ctx.waitFor('approve', INSERTED);
    await start(both(approve, then(nothing, 'a')));
    deploy(both(approve, then(nothing, 'renamed')));
    expect(await runLater()).toMatchObject(STOPPED);
  });

  test('is retried like any step', async () => {
    await start(both(then(nothing, 'a'), nothing));
    const flaky: Script = (ctx) =>
      ctx.step('x', ({ attempt }) => attempt > 1 || Promise.reject(new Error('No.')), INSERTED);
    deploy(both(then(flaky, 'a'), then(nothing, 'appended')));
    expect(await runLater()).toMatchObject({ outcome: 'retrying', code: 'handler_error' });
    // The sleep has ended, so the job wakes once before the step's backoff is over.
    expect(await runLater()).toMatchObject(SUSPENDED);
    expect(await runLater()).toMatchObject(SUCCEEDED);
    expect(ran).toEqual(['a', 'appended']);
  });

  test('may have the same undo as the finished step after it', async () => {
    const undo = double.job(1);
    await start((ctx) => step(ctx, 'a', { undo }).then(() => rest(ctx)));
    deploy((ctx) => step(ctx, 'x', { undo, ...INSERTED }).then(() => step(ctx, 'a', { undo })));
    expect(await runLater()).toMatchObject(SUCCEEDED);
  });

  test('needs "Retry anyway" in a job that had failed outside of steps, and the error says so', async () => {
    const id = await start((ctx) => step(ctx, 'a').then(() => Promise.reject(new Error('No.'))));
    deploy(then(inserted, 'a'));
    expect(await runLater()).toMatchObject({ outcome: 'dead', code: 'branch_changed' });
    expect((await jobs.get(id))?.error?.message).toMatch(/inserted steps, retry anyway/);
    await jobs.retry(id, { anyway: true });
    expect(await run()).toMatchObject(SUCCEEDED);
    expect(ran).toEqual(['a', 'x']);
  });

  test('does not ship a refunded order', async () => {
    const order: Script = async (ctx) => {
      try {
        if (ctx.fencingToken === '1') throw new Error('The lookup has failed.');
        await step(ctx, 'ship', INSERTED);
      } catch (error) {
        await step(ctx, 'refund');
        throw error;
      }
    };
    await start(order);
    deploy(order);
    expect(await runLater()).toMatchObject({ outcome: 'dead', code: 'branch_changed' });
    expect(ran).toEqual(['refund']);
  });
});
