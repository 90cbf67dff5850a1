import { expect, test } from 'vitest';

import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import { rehearse, runOnce } from '../../../functions/package/testing.ts';
import { callRow, callSql } from '../../../shared/database/call-sql.ts';
import { claimJob } from '../../support/sql/lease-core.ts';
import { wakeParents } from '../../support/sql/step-calls.ts';
import { useFlowApp, double } from '../../support/flow-app.ts';

const { add, run, runLater, resultOf, work, wakeUps, jobs, pool, sql } = await useFlowApp();

/** A job that the test ends by hand. */
const part = defineJob({ type: 'part', schema: unchecked<number>() });
const parts = (count: number) => Array.from({ length: count }, (_, at) => part.job(at));

async function completeParts(toReport: (payload: number) => object): Promise<void> {
  const owner = 'test';
  for (;;) {
    const claim = { queue: 'part', owner, claim_id: crypto.randomUUID(), limit: 100 };
    const claimed = await callSql(sql, 'claim', claim);
    if (claimed.length === 0) break;
    const reports = claimed.map(({ job_id, fencing_token, payload }) => ({
      job_id,
      fencing_token,
      ...toReport(payload as number),
    }));
    await callSql(sql, 'complete_batch', { owner, reports });
  }
  await wakeParents(sql);
}

const SIZES = [
  [120, 1024],
  [20, 250_000],
] as const;
for (const [count, bytes] of SIZES) {
  const group = bytes > 1024 ? { tags: 'slow' } : {};
  test(`a join returns ${count} results of ${bytes} bytes, in each attempt`, group, async () => {
    const seen: unknown[] = [];
    await add(async (ctx) => {
      await ctx.spawn('parts', parts(count));
      seen.push((await ctx.join('parts')).map(({ result }) => result));
      await ctx.sleep('rest', '1 day');
    });
    const toResult = (at: number) => ({ text: `${at}`.padEnd(bytes, '.'), at: new Date(at) });
    await run();
    await completeParts((at) => ({ result: toResult(at), result_types: { at: 'Date' } }));
    await run();
    expect(await runLater()).toMatchObject({ outcome: 'succeeded' });
    const all = Array.from({ length: count }, (_, at) => toResult(at));
    expect(seen).toEqual([all, all]);
  });
}

test('a child that was dead at the join stays dead for it, also after its retry', async () => {
  const seen: unknown[] = [];
  let ids: string[] = [];
  await add(async (ctx) => {
    ids = await ctx.spawn('parts', parts(2));
    const ended = await ctx.join('parts', { onDeadChild: 'continue' });
    seen.push(ended.map(({ state, error }) => error?.code ?? state));
    await ctx.sleep('rest', '1 day');
  });
  await run();
  const first = await claimJob(sql, 'part');
  await callRow(sql, 'fail', { ...first, error: { code: 'broken' }, class: 'permanent' });
  await completeParts(() => ({ result: '.'.repeat(100_000) }));
  await run();
  expect((await jobs.retry(ids[0] ?? '')).outcome).toBe('retried');
  await completeParts(() => ({ result: 1 }));
  await runLater();
  expect(seen).toEqual([
    ['broken', 'succeeded'],
    ['broken', 'succeeded'],
  ]);
});

test('a join throws for a result that was not stored, and names the child', async () => {
  const id = await add(async (ctx) => {
    const [, second] = await ctx.spawn('parts', parts(2));
    return await ctx
      .join('parts')
      .catch(({ code, childId }: Record<string, string>) => [code, childId === second]);
  });
  await run();
  await completeParts((at) => ({ result: '.'.repeat(at * 5_000_000) }));
  await run();
  expect(await resultOf(id)).toEqual(['result_not_stored', true]);
});

test('child_failed names the child and its error', async () => {
  let ids: string[] = [];
  const id = await add(async (ctx) => {
    ids = await ctx.spawn('all', [double.job(1, { delay: '1 day' }), double.job(-1)]);
    await ctx.join('all');
  });
  await run();
  await work('double');
  await wakeParents(sql);
  await run();
  expect((await jobs.get(id))?.error).toEqual({
    code: 'child_failed',
    message: `Step "all": The child ${ids[1]} is dead: Too small.`,
  });
});

test('the code after a join runs only once a dead child has been retried', async () => {
  let [ids, deleted] = [[] as string[], 0];
  const id = await add(async (ctx) => {
    ids = await ctx.spawn('parts', parts(4));
    await ctx.join('parts');
    await ctx.step('delete the source', () => (deleted += 1));
  });
  await run();
  const first = await claimJob(sql, 'part');
  await callRow(sql, 'fail', { ...first, error: { code: 'broken' }, class: 'permanent' });
  await completeParts(() => ({}));
  expect([await run(), deleted]).toMatchObject([{ outcome: 'dead', code: 'child_failed' }, 0]);
  expect((await jobs.retry(ids[0] ?? '')).outcome).toBe('retried');
  expect((await jobs.retry(id)).outcome).toBe('retried');
  await completeParts(() => ({}));
  expect([await run(), deleted]).toMatchObject([{ outcome: 'succeeded' }, 1]);
});

test('a join that was stored without onDeadChild goes on after a dead child', async () => {
  const id = await add(async (ctx) => {
    await ctx.spawn('parts', parts(1));
    return (await ctx.join('parts')).map(({ state }) => state);
  });
  await run();
  // This is how rc.4 stores a join with default options.
  await pool.query(`update leasehold.steps set options = options - 'on_dead_child'`);
  const child = await claimJob(sql, 'part');
  await callRow(sql, 'fail', { ...child, error: { code: 'broken' }, class: 'permanent' });
  await wakeParents(sql);
  await run();
  expect(await resultOf(id)).toEqual(['dead']);
});

test.each([2, -2])('the end of a duplicate of %i pokes its parent', async (payload) => {
  await jobs.enqueue(double, payload, { dedupKey: 'shared' });
  const id = await add(async (ctx) => {
    await ctx.spawn('all', [double.job(payload, { dedupKey: 'shared' })]);
    await ctx.join('all');
  });
  await run();
  const pokes: unknown[] = [];
  await work('double', { platform: { launch: async (tasks) => void pokes.push(...tasks) } });
  await wakeUps();
  expect(pokes).toEqual([{ task: 'work', queue: (await jobs.get(id))?.queue }]);
});

test('result follows a job to the one that replaced it, which cannot have another type', async () => {
  const replace = { dedupKey: 'k', onDuplicate: 'replace' } as const;
  const first = await jobs.enqueue(double, 1, replace);
  await jobs.enqueue(double, 2, replace);
  const waiting = jobs.result(first);
  await jobs.enqueue(double, 3, replace);
  await work('double');
  expect([await waiting, await jobs.result(double, first.id)]).toEqual([6, 6]);

  const last = await jobs.enqueue(double, 4, replace);
  const other = defineJob({ type: 'other', queue: 'double' });
  await expect(jobs.enqueue(other, undefined, replace)).rejects.toThrow('its own queue');
  await work('double');
  expect(await jobs.result(last)).toBe(8);
});

test(
  'a join in runOnce and rehearse fails as it does in production',
  { tags: 'slow' },
  async () => {
    const walk = defineJob({
      type: 'walk',
      schema: unchecked<string>(),
      dedupKey: (folder) => folder,
      run: async ({ payload }, ctx): Promise<void> => {
        await ctx.spawn('all', [walk.job(payload === 'loop' ? payload : 'other')]);
        await ctx.join('all');
      },
    });
    const childId = expect.any(String) as string;
    await expect(runOnce(walk, 'loop')).rejects.toMatchObject({ code: 'join_cycle', childId });
    await expect(rehearse(walk, 'a')).rejects.toThrow('cannot know how the children of "all" end');
    await expect(
      runOnce(walk, 'a', { children: () => ({ result: '.'.repeat(5_000_000) }) }),
    ).rejects.toMatchObject({ code: 'result_not_stored', childId });
    await expect(rehearse(walk, 'a', { children: () => ({ state: 'dead' }) })).rejects.toThrow(
      PermanentError,
    );
  },
);
