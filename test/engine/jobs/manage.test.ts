/** `jobs.list`, `jobs.retry`, `jobs.schedules` and the other calls that do in code what the dashboard can. */
import { neon } from '@neondatabase/serverless';
import { beforeEach, expect, expectTypeOf, test, vi } from 'vitest';
import { z } from 'zod';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const synced: { customer: string; run: string }[] = [];
const sync = defineJob({
  type: 'customer.sync',
  schema: z.object({ customer: z.string(), run: z.string().default(() => crypto.randomUUID()) }),
  maxAttempts: 4,
  dedupKey: ({ run }) => run,
  run: ({ payload }) => void synced.push(payload),
});
let isMailDown = true;
const mail = defineJob({
  type: 'mail.send',
  schema: z.object({ to: z.string().transform((to) => to.toUpperCase()) }),
  run: ({ payload }) => {
    if (isMailDown && payload.to.startsWith('BAD'))
      throw new PermanentError('No box.', { code: 'bounced' });
  },
});
const DAILY = { cron: '0 6 * * *', timeZone: 'Asia/Tokyo' };
const onboard = defineJob({
  type: 'customer.onboard',
  run: async (_, ctx) => {
    await ctx.schedules.upsert('plain', sync, { ...DAILY, payload: { customer: 'a' } });
    await ctx.finish(pool, (tx) =>
      ctx.schedules.upsert('finished', sync, { ...DAILY, payload: { customer: 'b' }, tx }),
    );
  },
});
const unused = defineJob({ type: 'unused', run: () => undefined });

const fixture = withJobs(await useApp({ jobs: [sync] }));
const { pool } = fixture.app.database;

const log = new RecordingLog();
const deploy = (...more: Job[]) =>
  leasehold({
    name: 'shop',
    jobs: [sync, mail, onboard, unused, ...more],
    database: pool,
    logger: log,
  });
let jobs: ReturnType<typeof deploy>;

beforeEach(() => {
  jobs = deploy();
  synced.length = 0;
  isMailDown = true;
});

const names = async () => (await jobs.schedules.list()).schedules.map(({ name }) => name);

test(
  'a bulk mailing lists its failed rows in pages, and retries or cancels them',
  { tags: 'slow' },
  async () => {
    const rows = ['bad-1', 'ada', 'bad-2', 'bad-3'];
    await jobs.enqueue(rows.map((to) => mail.job({ to }, { tags: ['march'] })));
    await jobs.enqueue(mail, { to: 'bad-4' }, { tags: ['april'] });
    await jobs.runDue();

    const filter = { state: 'dead', tag: 'march', limit: 2 } as const;
    const first = await jobs.list(mail, filter);
    const second = await jobs.list(mail, { ...filter, cursor: first.nextCursor });
    const failed = [...first.jobs, ...second.jobs];
    expectTypeOf(failed[0]?.payload).toEqualTypeOf<{ to: string } | undefined>();
    expect(failed.map(({ payload }) => payload?.to)).toEqual(['BAD-3', 'BAD-2', 'BAD-1']);
    expect(second.nextCursor).toBeUndefined();
    expect(failed[0]).toMatchObject({
      attempts: 1,
      error: { code: 'bounced', message: 'No box.' },
      createdAt: expect.any(Date) as unknown,
    });
    expect((await jobs.list({ tag: 'march', until: new Date(0) })).jobs).toEqual([]);

    const [three = '', two = '', one = ''] = failed.map(({ id }) => id);
    expect((await jobs.cancel(one, { state: 'dead' })).outcome).toBe('cancelled');
    expect((await jobs.retry(one)).outcome).toBe('not_dead');
    expect(await jobs.retry([])).toEqual({ count: 0, results: [] });
    expect((await jobs.retry([two, three], { reason: 'mended' })).results).toEqual([
      { id: two, outcome: 'retried' },
      { id: three, outcome: 'retried' },
    ]);
    isMailDown = false;
    await jobs.runDue();
    const states = (await jobs.list({ tag: 'march' })).jobs.map(({ state }) => state);
    expect(states).toEqual(['succeeded', 'succeeded', 'succeeded', 'cancelled']);
  },
);

test('the app moves a pending job, and pauses a queue even before its first job', async () => {
  expect(await jobs.queues.pause(unused, { reason: 'not yet' })).toMatchObject({
    paused: { reason: 'not yet' },
  });
  expect(await jobs.queues.pause('unused')).toMatchObject({ paused: { reason: 'not yet' } });
  await expect(jobs.queues.pause('unusde')).rejects.toThrow('Did you mean "unused"?');
  const { id } = await jobs.enqueue(unused, undefined, { delay: '1 day' });
  expect((await jobs.reschedule(id, { delay: '1 min', priority: 'high' })).outcome).toBe(
    'rescheduled',
  );
  await advanceAllClocks(pool, '1 h');
  expect(await jobs.runDue()).toMatchObject({ succeeded: 0 });
  expect(await jobs.queues.resume(unused)).toMatchObject({ paused: undefined });
  expect(await jobs.runDue()).toMatchObject({ succeeded: 1 });
  expect((await jobs.reschedule(id, { priority: 'low' })).outcome).toBe('not_pending');
  expect((await jobs.reschedule('nothing', { priority: 'low' })).outcome).toBe('not_found');
});

test('a schedule runs in its time zone with its payload, and can be changed, paused and deleted', async () => {
  const made = await jobs.schedules.upsert('sync:1', sync, {
    ...DAILY,
    payload: { customer: '1' },
  });
  expect(made).toMatchObject({ ...DAILY, type: sync.type, paused: false, fromCode: false });
  expect(made.nextRunAt?.getUTCHours()).toBe(21);
  expect(made.payload).toEqual({ customer: '1' });
  await advanceAllClocks(pool, '1 day');
  await jobs.runDue();
  expect(synced).toEqual([{ customer: '1', run: expect.any(String) as unknown }]);
  const { lastJobId = '' } = (await jobs.schedules.get('sync:1')) ?? {};
  expect(await fixture.stored(lastJobId)).toMatchObject({
    max_attempts: 4,
    dedup_key: synced[0]?.run,
  });

  expect(await jobs.schedules.pause('sync:1')).toMatchObject({ nextRunAt: undefined });
  await jobs.schedules.upsert('sync:1', sync, { cron: '@hourly', payload: { customer: '2' } });
  expect(await jobs.schedules.get('sync:1')).toMatchObject({
    timeZone: 'UTC',
    paused: true,
    payload: { customer: '2' },
  });
  expect(await jobs.schedules.resume('sync:1')).toMatchObject({
    nextRunAt: expect.any(Date) as unknown,
  });
  expect(await jobs.schedules.delete('sync:1')).toBe(true);
  expect(await jobs.schedules.delete('sync:1')).toBe(false);
  expect(await jobs.schedules.get('sync:1')).toBeUndefined();
});

test('a date in the payload of a schedule stays a date, also in its jobs', async () => {
  const dated = defineJob({
    type: 'dated',
    schema: z.object({ since: z.date() }),
    run: () => undefined,
  });
  const app = deploy(dated);
  const payload = { since: new Date(0) };
  await app.schedules.upsert('dated', dated, { ...DAILY, payload });
  expect((await app.schedules.get('dated'))?.payload).toEqual(payload);
  await advanceAllClocks(pool, '1 day');
  await app.runDue();
  expect((await app.list(dated)).jobs).toMatchObject([{ state: 'succeeded', payload }]);
});

test('a wrong payload or option is rejected under the name that the code uses', async () => {
  const payload = { customer: '1' };
  const { upsert } = jobs.schedules;
  // @ts-expect-error -- the customer is a number
  await expect(upsert('x', sync, { ...DAILY, payload: { customer: 1 } })).rejects.toThrow(
    'payload.customer',
  );
  await expect(upsert('x', sync, { ...DAILY, payload, timeZone: 'Mars' })).rejects.toThrow(
    /^timeZone /,
  );
  await expect(upsert('x', sync, { ...DAILY, payload, maxAttempts: 0 })).rejects.toThrow(
    /^maxAttempts /,
  );
  // @ts-expect-error -- the option is `timeZone`
  await expect(upsert('x', sync, { ...DAILY, payload, tz: 'UTC' })).rejects.toThrow(/^tz /);
  await expect(jobs.list({ orderingKey: '' })).rejects.toThrow(/^orderingKey /);
  await expect(jobs.list({ limit: 201 })).rejects.toThrow(/^limit /);
  expect(await names()).toEqual([]);
});

test('a schedule commits with the transaction, and the dispatcher hears of it only then', async () => {
  const signUp = (fails: boolean) =>
    fixture.jobs.transaction(pool, async (tx) => {
      await fixture.jobs.schedules.upsert('sync:1', sync, {
        ...DAILY,
        payload: { customer: '1' },
        tx,
      });
      expect([await names(), await fixture.wakeUps()]).toEqual([[], []]);
      if (fails) throw new Error('Rolled back.');
    });
  await expect(signUp(true)).rejects.toThrow('Rolled back.');
  expect([await names(), await fixture.wakeUps()]).toEqual([[], []]);
  await signUp(false);
  expect([await names(), await fixture.wakeUps()]).toEqual([['sync:1'], [0]]);

  const leave = (fails: boolean) =>
    jobs.transaction(pool, async (tx) => {
      await jobs.schedules.delete('sync:1', { tx });
      if (fails) throw new Error('Rolled back.');
    });
  await expect(leave(true)).rejects.toThrow('Rolled back.');
  expect(await names()).toEqual(['sync:1']);
  await leave(false);
  expect(await names()).toEqual([]);
});

test('the same holds in a list of queries for Neon over HTTP', async () => {
  const sql = neon(fixture.app.http.connectionString);
  const { schedules } = fixture.jobs;
  const create = schedules.upsertQuery('sync:1', sync, { ...DAILY, payload: { customer: '1' } });
  await expect(fixture.jobs.transaction(sql, [create, sql`select 1 / 0`])).rejects.toThrow('zero');
  expect([await names(), await fixture.wakeUps()]).toEqual([[], []]);
  await fixture.jobs.transaction(sql, [create]);
  expect([await names(), await fixture.wakeUps()]).toEqual([['sync:1'], [0]]);
  await fixture.jobs.transaction(sql, [schedules.deleteQuery('sync:1')]);
  expect(await names()).toEqual([]);
});

test('a handler creates schedules, and a test without a database sees its calls', async () => {
  const schedules = {
    upsert: vi.fn<() => Promise<void>>(async () => undefined),
    delete: vi.fn<() => Promise<void>>(async () => undefined),
  };
  await runOnce(onboard);
  await runOnce(onboard, undefined, { schedules });
  expect(schedules.upsert).toHaveBeenCalledTimes(2);
  expect(await names()).toEqual([]);
  await jobs.enqueue(onboard);
  await jobs.runDue();
  expect(await names()).toEqual(['finished', 'plain']);
});

test('an upsert does not replace the schedule of another job type', async () => {
  const takeName = () =>
    jobs.schedules.upsert('server-1', sync, { ...DAILY, payload: { customer: '1' } });
  await jobs.schedules.upsert('server-1', unused, DAILY);
  await expect(takeName()).rejects.toMatchObject({ code: 'invalid_request' });
  await expect(takeName()).rejects.toThrow('Choose another name, or delete that schedule first');
  expect(await jobs.schedules.get('server-1')).toMatchObject({ type: 'unused' });
  await jobs.schedules.delete('server-1');
  expect(await takeName()).toMatchObject({ type: sync.type });
});

test('a deployment deletes the schedules of its cron lines, and none that the app has stored', async () => {
  const lines = ['dropped', 'taken'].map((type) =>
    defineJob({ type, cron: '@yearly', run: () => undefined }),
  );
  await deploy(...lines).runDue();
  await jobs.schedules.upsert('taken', defineJob({ type: 'taken' }), DAILY);
  await jobs.schedules.upsert('own', unused, DAILY);
  expect(await names()).toEqual(['dropped', 'own', 'taken']);
  // By then, the old version no longer counts as running.
  await advanceAllClocks(pool, '1 day');
  await deploy().runDue();
  expect(await names()).toEqual(['own', 'taken']);
});

test('schedules fall due together, and each adds one job', { tags: 'slow' }, async () => {
  const customers = 11;
  await jobs.transaction(pool, async (tx) => {
    for (let at = 0; at < customers; at += 1)
      await jobs.schedules.upsert(`sync:${at}`, sync, {
        ...DAILY,
        payload: { customer: String(at) },
        tx,
      });
  });
  await advanceAllClocks(pool, '1 day');
  await jobs.runDue();
  expect(synced).toHaveLength(customers);
  expect(new Set(synced.map(({ customer }) => customer)).size).toBe(customers);
  const first = await jobs.schedules.list({ limit: 2 });
  const second = await jobs.schedules.list({ limit: 1, cursor: first.nextCursor });
  expect(second.schedules).toMatchObject([{ name: 'sync:10' }]);
});
