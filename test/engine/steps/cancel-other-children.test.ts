/** `onDeadChild: 'cancel'`. Covers leasehold.cancel_other_children. */
import { expect, test } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { useFlowApp } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';
import { wakeParents } from '../../support/sql/step-calls.ts';

const { add, run, runLater, resultOf, jobs, pool, sql } = await useFlowApp();

const page = defineJob({ type: 'page', schema: unchecked<string>() });
const owner = 'test';
const claim = (limit = 1) =>
  callSql(sql, 'claim', { queue: 'page', owner, claim_id: crypto.randomUUID(), limit });

async function killNext(): Promise<string> {
  const [{ job_id, fencing_token }] = await claim();
  const failure = { error: { code: 'torn', message: 'Torn.' }, class: 'permanent' };
  await callSql(sql, 'fail', { job_id, owner, fencing_token, ...failure });
  await wakeParents(sql);
  return job_id;
}

async function readStates(ids: readonly string[]) {
  await pool.query('select leasehold.continue_cancel()');
  return await Promise.all(ids.map(async (id) => (await jobs.get(id))?.state));
}

let ids: string[] = [];
const scan: Script = async (ctx) => {
  ids = await ctx.spawn('pages', [page.job('torn'), page.job('two'), page.job('three')]);
  await ctx.join('pages', { onDeadChild: 'cancel' });
};

test('no other child starts once one has died, even before the parent has run again', async () => {
  const id = await add(scan);
  await run();
  await killNext();
  expect(await claim(10)).toEqual([]);
  expect(await readStates(ids)).toEqual(['dead', 'cancelled', 'cancelled']);
  await wakeParents(sql);
  await run();
  expect(await jobs.get(id)).toMatchObject({
    state: 'dead',
    error: { code: 'child_failed', message: expect.stringMatching(/is dead: Torn\..*"rerun"/) },
  });
});

test('a child that died before the join has the same effect', async () => {
  await add(async (ctx) => {
    ids = await ctx.spawn('pages', [page.job('torn'), page.job('two')]);
    await ctx.sleep('rest', '1 min');
    await ctx.join('pages', { onDeadChild: 'cancel' });
  });
  await run();
  await killNext();
  await runLater();
  expect(await readStates(ids)).toEqual(['dead', 'cancelled']);
});

test('a running child is asked to stop, and is listed only once', async () => {
  await add(scan);
  await run();
  const [first, second] = await claim(2);
  await jobs.cancel(ids[2] as string);
  await wakeParents(sql);
  const { job_id, fencing_token } = first;
  await callSql(sql, 'complete', { job_id, owner, fencing_token });
  await wakeParents(sql);
  const listed = await pool.query('select from leasehold.jobs_to_cancel where job_id = $1', [
    second.job_id,
  ]);
  expect(listed.rowCount).toBe(1);
  const beat = { job_id: second.job_id, owner, fencing_token: second.fencing_token, step: 1 };
  expect(await callSql(sql, 'heartbeat', beat)).toMatchObject([{ cancel_requested: true }]);
});

test('deduplicated children, and those of another spawn, go on', async () => {
  const later = { delay: '1 day' } as const;
  await jobs.enqueue(page, 'shared', { ...later, dedupKey: 'shared' });
  const id = await add(async (ctx) => {
    const others = await ctx.spawn('others', [page.job('other', later)]);
    const pages = [page.job('torn'), page.job('shared', { dedupKey: 'shared' }), page.job('own')];
    ids = [...(await ctx.spawn('pages', pages)), ...others];
    return await ctx.join('pages', { onDeadChild: 'cancel' }).catch(() => 'caught');
  });
  await run();
  await killNext();
  await run();
  expect(await resultOf(id)).toBe('caught');
  expect(await readStates(ids)).toEqual(['dead', 'scheduled', 'cancelled', 'scheduled']);
});

test('a retry is refused unless it spawns again, and a rerun starts over', async () => {
  const id = await add(scan);
  await run();
  await killNext();
  await run();
  await readStates(ids);
  const reason = 'Fixed.';
  for (const options of [{}, { anyway: true }, { fromStep: 'pages/joined' }])
    expect(await jobs.retry(id, { reason, ...options })).toMatchObject({
      outcome: 'error_handled',
    });
  expect(await jobs.retry(id, { reason, fromStep: 'pages' })).toMatchObject({ outcome: 'retried' });
  await run();
  await killNext();
  await run();
  await readStates(ids);
  await jobs.rerun(id, { reason });
  await run();
  expect(await claim(10)).toHaveLength(3);
});

test('the test kit fails such a join too', async () => {
  const parent = defineJob({ type: 'parent', run: (_job, ctx) => scan(ctx) });
  const children = () => ({ state: 'cancelled' }) as const;
  await expect(runOnce(parent, undefined, { children })).rejects.toMatchObject({
    code: 'child_failed',
  });
});
