/** A handler's own result, and `jobs.result`. `steps/child-results.test.ts` has the parents. */
import { expect, expectTypeOf, test } from 'vitest';
import * as z from 'zod';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { callRow, callSql } from '../../../shared/database/call-sql.ts';
import { startApp } from '../../support/node-app.ts';

const toCents = z.object({ euros: z.number().transform((euros) => euros * 100) });
const schema = unchecked<{ euros: number }>();
const echo = defineJob({ type: 'echo', schema, run: ({ payload }) => payload }).returns(toCents);
const finish = defineJob({
  type: 'finish',
  schema,
  run: ({ payload }, ctx): Promise<{ euros: number }> =>
    ctx.finish(db.pool, async (tx) => {
      await tx.query('insert into paid default values');
      return payload;
    }),
}).returns(toCents);
const task = defineJob({ type: 'task' }).returns(toCents);
const text = defineJob({ type: 'text', run: () => 'Hello' }).returns(
  z.string().transform(({ length }) => length),
);
const unparsed = defineJob({ type: 'unparsed', run: (): number => 1 });
const { db, jobs } = await startApp([echo, finish, task, text, unparsed]);
await db.pool.query('create table paid ()');
const WRONG = { euros: 'many' } as never;

test('a result is stored as it was returned, and parsed once for its reader', async () => {
  const job = await jobs.enqueue(echo, { euros: 9 });
  const result = await jobs.result(job);
  expectTypeOf(result).toEqualTypeOf<{ euros: number }>();
  expect(result).toEqual({ euros: 900 });
  expect(await jobs.get(job)).toMatchObject({ result: { euros: 900 } });
  const stored = await db.pool.query('select result from leasehold.job_end($1)', [job.id]);
  expect(stored.rows).toEqual([{ result: { euros: 9 } }]);
  expect(await runOnce(echo, { euros: 9 })).toMatchObject({ result: { euros: 900 } });
});

test('a watcher gets the result as it was sent, and its type says so', async () => {
  const job = await jobs.enqueue(text);
  expect(await jobs.result(job)).toBe(5);
  for await (const { result } of jobs.watch(job)) {
    expectTypeOf(result).toEqualTypeOf<string | undefined>();
    expect(result).toBe('Hello');
  }
  const other = await jobs.enqueue(unparsed);
  for await (const { result } of jobs.watch(other))
    expectTypeOf(result).toEqualTypeOf<number | undefined>();
});

test("a handler's wrong result ends its job at once, and rolls ctx.finish back", async () => {
  for (const job of [await jobs.enqueue(echo, WRONG), await jobs.enqueue(finish, WRONG)]) {
    await expect
      .poll(() => jobs.get(job.id), { timeout: 10_000 })
      .toMatchObject({
        state: 'dead',
        error: { code: 'invalid_result', message: expect.stringContaining('result.euros') },
      });
    expect(await jobs.attempts(job.id)).toHaveLength(1);
  }
  expect((await db.pool.query('table paid')).rowCount).toBe(0);
  await expect(runOnce(echo, WRONG)).rejects.toMatchObject({ code: 'invalid_result' });
});

test('jobs.result refuses a wrong result that came in through SQL', async () => {
  const job = await jobs.enqueue(task);
  const claim = { queue: 'task', owner: 'test', claim_id: crypto.randomUUID() };
  const { job_id, fencing_token } = await callRow(db.sql, 'claim', claim);
  await callSql(db.sql, 'complete', { job_id, owner: 'test', fencing_token, result: 'Looks fine' });
  await expect(jobs.result(job)).rejects.toMatchObject({ reason: 'invalid_result' });
});
