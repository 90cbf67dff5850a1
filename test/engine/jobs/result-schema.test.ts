/** A handler's own result, and `jobs.result`. `steps/child-results.test.ts` has the parents. */
import { expect, expectTypeOf, test } from 'vitest';
import * as z from 'zod';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import type { Middleware } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import { startApp } from '../../support/node-app.ts';
import { RecordingLog } from '../../support/recording-log.ts';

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
const ROW = { id: 7, passwordHash: 'secret', meta: undefined, list: [undefined] };
let ticks = 0;
/** Each schema, and what is stored of `ROW`. */
const SCHEMAS: Record<string, [z.ZodType, object]> = {
  'a-plain-schema': [z.object({ id: z.number() }), { id: 7 }],
  'a-default': [
    z.object({ id: z.number(), plan: z.string().default('free') }),
    { id: 7, plan: 'free' },
  ],
  'a-required-undefined': [
    z.object({ id: z.number(), meta: z.union([z.string(), z.undefined()]) }),
    { id: 7 },
  ],
  'an-undefined-entry': [z.object({ list: z.array(z.string().optional()) }), { list: [null] }],
  'a-clock': [
    z.object({ id: z.number() }).transform((one) => ({ ...one, at: (ticks += 1) })),
    { id: 7 },
  ],
  'a-rename': [z.object({ id: z.number() }).transform(({ id }) => ({ user: id })), { id: 7 }],
};
const users = Object.entries(SCHEMAS).map(([type, [returned]]) =>
  defineJob({
    type,
    schema: z.string(),
    run: ({ payload }, ctx) => (payload === 'finish' ? ctx.finish(db.pool, async () => ROW) : ROW),
  }).returns(returned),
);
const { db, jobs } = await startApp([echo, finish, task, text, unparsed, ...users]);
await db.pool.query('create table paid ()');
const WRONG = { euros: 'many' } as never;

test('a result is stored as its input, and parsed once for its reader', async () => {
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

test("a handler's wrong result goes to a person, and rolls ctx.finish back", async () => {
  for (const job of [await jobs.enqueue(echo, WRONG), await jobs.enqueue(finish, WRONG)]) {
    await expect
      .poll(() => jobs.get(job.id), { timeout: 10_000 })
      .toMatchObject({
        state: 'escalated',
        error: { code: 'invalid_result', message: expect.stringMatching(/euros.*retry repeats/) },
      });
    expect(await jobs.attempts(job.id)).toHaveLength(1);
    expect(await callValue(db.sql, 'get_job', { job_id: job.id })).toMatchObject({
      result: null,
      refused_result: WRONG,
    });
    for await (const update of jobs.watch(job.id)) {
      expect(JSON.stringify(update)).not.toContain('many');
      break;
    }
    await jobs.cancel(job.id);
    const { rows } = await db.pool.query('select result from leasehold.job_end($1)', [job.id]);
    expect(rows).toEqual([{ result: null }]);
  }
  expect((await db.pool.query('table paid')).rowCount).toBe(0);
  await expect(runOnce(echo, WRONG)).rejects.toMatchObject({ code: 'invalid_result' });
});

test.for(Object.entries(SCHEMAS))(
  'a dropped field is not stored, with %s',
  async ([type, [, kept]]) => {
    for (const how of ['return', 'finish']) {
      const job = await jobs.enqueue(
        users.find((one) => one.type === type)!,
        how,
      );
      await jobs.result(job);
      const { rows } = await db.pool.query('select result from leasehold.job_end($1)', [job.id]);
      expect(rows).toEqual([{ result: kept }]);
    }
  },
);

test('the caller of finish still gets the whole value', async () => {
  const job = defineJob({
    type: 'whole',
    run: async (_job, ctx) => {
      const { passwordHash } = await ctx.finish(db.pool, async () => ROW);
      seen = passwordHash;
    },
  }).returns(z.object({ id: z.number() }));
  let seen: unknown;
  expect([(await runOnce(job)).result, seen]).toEqual([{ id: 7 }, 'secret']);
});

test('no hook turns a refused result into a failure', async () => {
  const wrap = (error: unknown) => new Error('Wrapped.', { cause: error });
  const use: Middleware[] = [
    {
      mapError: wrap,
      run: (_job, _ctx, next) => next().catch((error) => Promise.reject(wrap(error))),
    },
  ];
  const job = defineJob({ type: 'hooked', run: () => WRONG }).returns(toCents);
  const hooked = leasehold({ jobs: [job], database: db.pool, use, logger: new RecordingLog() });
  const { id } = await hooked.enqueue(job);
  await hooked.runDue();
  expect(await hooked.get(id)).toMatchObject({ state: 'escalated' });
});

test('jobs.result refuses a wrong result that came in through SQL', async () => {
  const job = await jobs.enqueue(task);
  const claim = { queue: 'task', owner: 'test', claim_id: crypto.randomUUID() };
  const { job_id, fencing_token } = await callRow(db.sql, 'claim', claim);
  await callSql(db.sql, 'complete', { job_id, owner: 'test', fencing_token, result: 'Looks fine' });
  await expect(jobs.result(job)).rejects.toMatchObject({ reason: 'invalid_result' });
});
