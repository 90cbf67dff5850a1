/** A parent gets only results that match their schema. Covers leasehold.save_parsed. */
import { beforeEach, expect, expectTypeOf, test } from 'vitest';
import * as z from 'zod';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { rehearse, runOnce } from '../../../functions/package/testing.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { double, useFlowApp } from '../../support/flow-app.ts';
import { wakeParents } from '../../support/sql/step-calls.ts';

const { add, run, runLater, resultOf, stored, jobs, pool, sql } = await useFlowApp();

let parses = 0;
beforeEach(() => void (parses = 0));
const toCents = z.object({
  euros: z.number().transform((euros) => {
    parses += 1;
    return euros * 100;
  }),
});
const plain = defineJob({ type: 'review', schema: unchecked<number>() });
const review = plain.returns(toCents);
const reviews = (count: number) => Array.from({ length: count }, (_, at) => review.job(at));

/** Completes the children through SQL, which checks nothing. */
async function complete(toResult: (payload: number) => unknown): Promise<void> {
  const owner = 'test';
  const claim = { queue: 'review', owner, claim_id: crypto.randomUUID(), limit: 100 };
  const reports = (await callSql(sql, 'claim', claim)).map((job) => ({
    job_id: job.job_id,
    fencing_token: job.fencing_token,
    result: toResult(job.payload as number),
  }));
  await callSql(sql, 'complete_batch', { owner, reports });
  await wakeParents(sql);
}

test('a call gets the parsed result, and its replays parse nothing', async () => {
  const seen: unknown[] = [];
  await add(async (ctx) => {
    const result = await ctx.call('review', review, 1);
    expectTypeOf(result).toEqualTypeOf<{ euros: number }>();
    seen.push(result);
    await ctx.sleep('rest', '1 day');
  });
  await run();
  await complete(() => ({ euros: 9, note: 'Fine.' }));
  await run();
  expect(await runLater()).toMatchObject({ outcome: 'succeeded' });
  expect(seen).toEqual([{ euros: 900 }, { euros: 900 }]);
  expect(parses).toBe(1);
});

test('a wrong result escalates its caller, and a retry with a corrected schema goes on', async () => {
  let child: typeof plain = review as never;
  const id = await add((ctx) => ctx.call('review', child, 1));
  await run();
  await complete(() => 'Looks fine');
  await run();
  expect(await jobs.get(id)).toMatchObject({
    state: 'escalated',
    error: { code: 'invalid_result', message: expect.stringContaining('expected object') },
  });
  child = plain.returns(z.string().toUpperCase()) as never;
  await jobs.retry(id, { reason: 'The schema was wrong.' });
  await run();
  expect(await resultOf(id)).toBe('LOOKS FINE');
});

test.for(['fail', 'wait', 'cancel', 'continue'] as const)(
  'a join with "%s" waits for a person, and runs no catch or undo',
  async (onDeadChild) => {
    const caught: unknown[] = [];
    const id = await add(async (ctx) => {
      await ctx.step('charge', () => 1, { undo: double.job(1) });
      await ctx.spawn('all', reviews(2));
      return await ctx.join('all', { onDeadChild }).catch((error: unknown) => caught.push(error));
    });
    await run();
    await complete((at) => ({ euros: at === 0 ? 1 : 'many' }));
    await run();
    expect(await stored(id)).toMatchObject({
      state: 'escalated',
      escalated: { error: { code: 'invalid_result', message: expect.stringContaining('euros') } },
      refused_result: { euros: 'many' },
      undos: [{ undo_job_id: null }],
    });
    expect(caught).toEqual([]);
  },
);

test("no rival wins a race because of the winner's result", async () => {
  const id = await add((ctx) =>
    ctx.race('first', {
      reviewed: () => ctx.call('review', review, 1),
      late: () => ctx.sleep('limit', '1 day'),
    }),
  );
  await run();
  await complete(() => 'Looks fine');
  await advanceAllClocks(pool, '2 days');
  await run();
  expect(await jobs.get(id)).toMatchObject({ state: 'escalated' });
});

test('a schema that a deploy adds applies to a waiting call, but not to a recorded one', async () => {
  let child: typeof plain = plain;
  const id = await add(async (ctx) => [
    await ctx.call('first', child, 1),
    await ctx.call('second', child, 2),
  ]);
  await run();
  await complete(() => 'Looks fine');
  await run();
  child = review as never;
  await complete(() => ({ euros: 2 }));
  await run();
  expect(await resultOf(id)).toEqual(['Looks fine', { euros: 200 }]);
});

test(
  'a long list is parsed once, and keeps the types that its schema gives it',
  { tags: 'slow' },
  async () => {
    const schema = z.object({
      at: z.coerce.date(),
      text: z.string().transform((text) => `${text}!`),
    });
    const large = plain.returns(schema);
    const seen: unknown[] = [];
    const ats = Array.from({ length: 12 }, (_, at) => at);
    const toText = (at: number) => `${at}`.padEnd(200_000, '.');
    await add(async (ctx) => {
      await ctx.spawn(
        'all',
        ats.map((at) => large.job(at)),
      );
      seen.push((await ctx.join('all')).map(({ result }) => result));
      await ctx.sleep('rest', '1 day');
    });
    await run();
    await complete((at) => ({ at, text: toText(at) }));
    await run();
    await runLater();
    const all = ats.map((at) => ({ at: new Date(at), text: `${toText(at)}!` }));
    expect(seen).toEqual([all, all]);
  },
);

test('a result that its schema leaves as it is gets no copy', async () => {
  await add((ctx) =>
    ctx.call('review', plain.returns(z.object({ z: z.number(), a: z.null() })), 1),
  );
  await run();
  await complete(() => ({ a: null, z: 1 }));
  expect(await run()).toMatchObject({ outcome: 'succeeded' });
  expect((await pool.query('select from leasehold.children where not is_own')).rowCount).toBe(0);
});

test('the test kit parses the replies of children in the same way', async () => {
  const parent = defineJob({
    type: 'parent',
    run: async (_job, ctx) => {
      const { euros } = await ctx.call('one', review, 0);
      await ctx.spawn('all', reviews(2));
      const all = await ctx.join('all', { onDeadChild: 'continue' });
      return [euros, ...all.map(({ result }) => result)];
    },
  });
  const children = () => ({ result: { euros: 3 } });
  const result = [300, { euros: 300 }, { euros: 300 }];
  expect(await runOnce(parent, undefined, { children })).toMatchObject({ result });
  await rehearse(parent, undefined, { children });
  await expect(runOnce(parent, undefined, { children: () => ({}) })).rejects.toMatchObject({
    code: 'invalid_result',
  });
});
