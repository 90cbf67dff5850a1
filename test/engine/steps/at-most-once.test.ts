/** `check: 'skip'`: a step whose outcome is unknown doesn't run again. */
import { beforeEach, expect, expectTypeOf, test } from 'vitest';
import { z } from 'zod';

import {
  defineJob,
  PermanentError,
  RetryAfter,
  StepNotDone,
} from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { rehearse } from '../../../functions/package/testing.ts';
import { double, useFlowApp } from '../../support/flow-app.ts';

const { add, run, runLater, runToEnd, resultOf, stored, jobs, pool } = await useFlowApp();

let tries: number;
beforeEach(() => void (tries = 0));
const mail = (error: Error, more?: object) => async (ctx: JobContext) => {
  const send = () => ((tries += 1) === 1 ? Promise.reject(error) : 'sent');
  const sent = await ctx.step('mail', send, { check: 'skip', schema: z.string(), ...more });
  expectTypeOf(sent).toEqualTypeOf<string | undefined>();
  return sent ?? 'skipped';
};
const unavailable = Object.assign(new RetryAfter('1 s'), { isRefusal: false });

test.each<[string, Error, string, object?]>([
  ['a lost connection', new Error('No reply.'), 'skipped'],
  ['its last attempt', new Error('No reply.'), 'skipped', { maxAttempts: 1 }],
  ['a 503 with a time', unavailable, 'skipped'],
  ['a 429', new RetryAfter('1 s'), 'sent'],
  ['a 429 without a time', new RetryAfter(null), 'sent'],
  ['StepNotDone', new StepNotDone(new Error('Refused.')), 'sent'],
])('after %s, the mail is $2', async (_, error, result, more) => {
  const id = await add(mail(error, more));
  await runToEnd();
  expect([await resultOf(id), tries]).toEqual([result, result === 'sent' ? 2 : 1]);
});

test('a crash inside the step skips it, and the job and its history say so', async () => {
  const id = await add(mail(new Error('No reply.')));
  await run();
  await pool.query(`update leasehold.steps set result = null, count = 0, until = null`);
  await runLater();
  expect((await stored(id))?.steps).toMatchObject([
    { state: 'done', options: { was_skipped: true } },
  ]);
  const { rowCount } = await pool.query(
    `select from leasehold.job_events where details ? 'was_skipped'`,
  );
  expect([rowCount, tries]).toEqual([1, 1]);
});

test('only a step that may be skipped has undefined in its type', () => {
  const handler = async (ctx: JobContext) => {
    expectTypeOf(await ctx.step('a', () => 1)).toEqualTypeOf<number>();
    expectTypeOf(await ctx.step('b', () => 1, { check: 'person' })).toEqualTypeOf<number>();
    expectTypeOf(
      await ctx.step('c', () => 1, { check: (step) => step.attempt }),
    ).toEqualTypeOf<number>();
    expectTypeOf(
      await ctx.step<1 | 2>('d', () => 1, { check: (step) => (step.attempt ? 2 : null) }),
    ).toEqualTypeOf<1 | 2>();
    expectTypeOf(await ctx.step('e', () => 1, { check: 'skip' })).toEqualTypeOf<
      number | undefined
    >();
  };
  expectTypeOf(handler).toBeFunction();
});

test('a permanent error still fails the step', async () => {
  const id = await add(mail(new PermanentError('No such address.', { code: 'bounced' })));
  await runToEnd();
  expect(await jobs.get(id)).toMatchObject({ state: 'dead', error: { code: 'bounced' } });
});

test.each([
  ['sends a mail that was skipped', false, 'sent'],
  ['skips a mail that is still in doubt', true, 'skipped'],
])('a retry from an earlier step %s', async (_, diesFirst, result) => {
  let drafts = 0;
  const id = await add(async (ctx) => {
    await ctx.step('draft', () => (drafts += 1));
    const sending = mail(new Error('No reply.'))(ctx);
    const check = () => {
      if (drafts === 1) throw new PermanentError('A bad draft.', { code: 'bad' });
    };
    if (!diesFirst) await sending;
    await Promise.all([sending, ctx.step('check', check)]);
    return await sending;
  });
  await runToEnd();
  await jobs.retry(id, { fromStep: 'draft' });
  await runToEnd();
  expect([await resultOf(id), drafts, tries]).toEqual([result, 2, diesFirst ? 1 : 2]);
});

test('another check still runs after a 429', async () => {
  const send = (): Promise<string> => ((tries += 1), Promise.reject(new RetryAfter('1 s')));
  const id = await add((ctx) => ctx.step('mail', send, { check: () => 'found' }));
  await runToEnd();
  expect([await resultOf(id), tries]).toEqual(['found', 1]);
});

test.each([{ undo: double.job(1) }, { pivot: true }, { check: 'skipp' }])(
  'it is refused with %o',
  async (more) => {
    const id = await add(mail(new Error('No.'), more));
    await run();
    expect([(await jobs.get(id))?.error?.code, tries]).toEqual(['invalid_step', 0]);
  },
);

test('rehearse accepts the skip, and still finds a handler that cannot bear it', async () => {
  const define = (use: (id: string | undefined) => unknown) =>
    defineJob({
      type: 'mail',
      run: async (_job, ctx) => use(await ctx.step('mail', () => 'id', { check: 'skip' })),
    });
  expect(await rehearse(define((id) => id ?? 'unknown'))).toMatchObject({ result: 'id' });
  await expect(rehearse(define((id) => id!.length))).rejects.toThrow(/inside "mail".*TypeError/);
});
