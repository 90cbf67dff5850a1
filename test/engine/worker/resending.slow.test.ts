/** Each write of an attempt is resent by one rule: through an outage, and while its job or its limit is locked. */
import pg from 'pg';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import {
  defineEvent,
  defineJob,
  defineLimit,
  unchecked,
} from '../../../functions/package/index.ts';
import type { Job, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { LocalLease } from '../../../shared/leases/lease.ts';
import { webClock, webIds, webRandom, webTimer } from '../../../shared/lib/web-ports.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { startFaultyPooler } from '../database/support/faulty-pooler.ts';

const db = await useDatabase({ clock: 'running' });

const POLLING = { timeout: 20_000, interval: 10 };
const limit = defineLimit({ name: 'api', concurrency: 1000 });
const receipt = defineJob({ type: 'receipt' });
const paid = defineEvent({ type: 'paid' });
const listener = defineJob({ type: 'listener', on: [paid], run: () => undefined });
const told = defineEvent({ type: 'told', schema: unchecked<{ n: number }>() });
const hearer = defineJob({ type: 'hearer', on: [told], run: () => undefined });

function openApp(list: Job[], config: pg.PoolConfig = {}) {
  const pool = new pg.Pool({ connectionString: db.pgUrl, ...config }).on('error', () => undefined);
  onTestFinished(() => pool.end());
  const log = new RecordingLog();
  const jobs = leasehold({
    jobs: [receipt, listener, ...list],
    limits: [limit],
    database: pool,
    logger: log,
  });
  const start = async () => {
    const running = await jobs.start({ concurrency: 20 });
    onTestFinished(() => running.stop());
  };
  return { jobs, pool, log, start };
}

const count = async (from: string) => (await db.select(`select from ${from}`)).length;
const countReceipts = () => count(`leasehold.jobs where type in ('receipt', 'listener')`);

/** Returns a pooler that refuses logins for a while. Meanwhile each pause ends at once, and moves the process's clock. */
async function prepareOutage(lengthMs: number) {
  const pooler = await startFaultyPooler(db.pgUrl);
  onTestFinished(() => pooler.close());
  const sleep = webTimer.sleep.bind(webTimer);
  const outage = { url: pooler.url, skippedMs: 0, end: () => pooler.recover() };
  vi.spyOn(webRandom, 'next').mockReturnValue(0.2);
  vi.spyOn(webClock, 'now').mockImplementation(() => Date.now() + outage.skippedMs);
  vi.spyOn(webTimer, 'sleep').mockImplementation(async (ms, signal) => {
    if (!pooler.isFailing()) return await sleep(ms, signal);
    outage.skippedMs += Math.max(ms, 0);
    if (outage.skippedMs >= lengthMs) pooler.recover();
  });
  const refusal = { S: 'FATAL', C: '28P01', M: 'password authentication failed' };
  return Object.assign(outage, { begin: () => pooler.fail(refusal, 'at login', /./) });
}

type Write = (ctx: JobContext, jobs: NodeJobs, begin: () => void) => unknown;
const after =
  (write: (ctx: JobContext, jobs: NodeJobs) => unknown): Write =>
  (ctx, jobs, begin) => (begin(), write(ctx, jobs));

describe('an outage of 100 s under a lease of 2 minutes', () => {
  test.for<[string, number, Write]>([
    ['ctx.enqueue', 1, after((ctx) => ctx.enqueue(receipt))],
    ['ctx.publish', 1, after((ctx) => ctx.publish(paid))],
    ['jobs.enqueue', 1, after((_, jobs) => jobs.enqueue(receipt))],
    ['jobs.publish', 1, after((_, jobs) => jobs.publish(paid))],
    [
      'enqueues that share a statement',
      4,
      after((ctx, jobs) => Promise.all([ctx, ctx, jobs, jobs].map((one) => one.enqueue(receipt)))),
    ],
    [
      'jobs.enqueue in a step',
      1,
      (ctx, jobs, begin) => ctx.step('add', () => (begin(), jobs.enqueue(receipt))),
    ],
    ['a named enqueue', 1, after((ctx) => ctx.enqueue('add', receipt))],
    ['a named publish', 1, after((ctx) => ctx.publish('tell', paid))],
    [
      'ctx.schedules',
      0,
      after((ctx) => ctx.schedules.upsert('daily', listener, { cron: '0 0 * * *' })),
    ],
    ['jobs.queues.pause', 0, after((_, jobs) => jobs.queues.pause('order'))],
    ["a step's limit", 0, after((ctx) => ctx.step('ask', () => 1, { limit }))],
    ['a step', 0, (ctx, _, begin) => ctx.step('charge', begin)],
    ['output', 0, after((ctx) => ctx.stream('Hello'))],
    ['the report', 0, after(() => undefined)],
  ])('runs no handler again: %s', async ([, added, write]) => {
    const outage = await prepareOutage(100_000);
    const run = vi.fn<(job: unknown, ctx: JobContext) => Promise<void>>(async (_, ctx) => {
      await write(ctx, jobs, outage.begin);
    });
    const order = defineJob({
      type: 'order',
      lease: '2 min',
      timeout: '10 min',
      maxAttempts: 1,
      run,
    });
    const { jobs } = openApp([order], { connectionString: outage.url });
    const { id } = await jobs.enqueue(order);
    await jobs.runDue().catch(String);
    expect(outage.skippedMs).toBeGreaterThanOrEqual(100_000);
    expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
    expect([run.mock.calls.length, await countReceipts()]).toEqual([1, added]);
  });

  test('runs no batch again that calls jobs.enqueue', async () => {
    const outage = await prepareOutage(100_000);
    const order = defineJob({
      type: 'order',
      lease: '2 min',
      timeout: '10 min',
      maxAttempts: 1,
      runBatch: async (): Promise<void> => {
        outage.begin();
        await jobs.enqueue(receipt);
      },
    });
    const { jobs } = openApp([order], { connectionString: outage.url });
    const { id } = await jobs.enqueue(order);
    await jobs.runDue().catch(String);
    expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
    expect(await countReceipts()).toBe(1);
  });
});

test('ctx.enqueue gives up when its lease ends', async () => {
  const outage = await prepareOutage(100_000);
  let ended: unknown;
  const order = defineJob({
    type: 'order',
    run: async (_, ctx) => {
      outage.begin();
      ended = await ctx.enqueue(receipt).catch((error: unknown) => error);
      outage.end();
    },
  });
  const { jobs } = openApp([order], { connectionString: outage.url });
  await jobs.enqueue(order);
  await jobs.runDue().catch(String);
  expect(String(ended)).toMatch(/password/);
  expect(outage.skippedMs).toBeLessThan(31_000);
  expect(await countReceipts()).toBe(0);
});

test("a call to another app's database gives up after one lease, although heartbeats get through", async () => {
  const outage = await prepareOutage(100_000);
  const other = openApp([], { connectionString: outage.url });
  let ended: unknown;
  const order = defineJob({
    type: 'order',
    run: async () => {
      outage.begin();
      const renewed = vi.spyOn(LocalLease.prototype, 'stopAt', 'get');
      renewed.mockImplementation(() => webClock.now() + 28_000);
      ended = await other.jobs.enqueue(receipt).catch((error: unknown) => error);
      outage.end();
    },
  });
  const { jobs } = openApp([order]);
  await jobs.enqueue(order);
  await jobs.runDue();
  expect(String(ended)).toMatch(/password/);
  expect(outage.skippedMs).toBeLessThan(31_000);
});

test.for<[string, (ctx: JobContext, id: string) => unknown]>([
  ['enqueue', (ctx, id) => ctx.enqueue('add', receipt, undefined, { id })],
  ['publish', (ctx, id) => ctx.publish('tell', told, { n: 2 }, { id })],
])('a named %s whose id is taken fails at once, and names the id', async ([verb, write]) => {
  const id = webIds.uuidv7();
  const order = defineJob({ type: 'order', timeout: '3 s', run: (_, ctx) => write(ctx, id) });
  const { jobs, log } = openApp([order, hearer]);
  await (verb === 'enqueue'
    ? jobs.enqueue(listener, undefined, { id })
    : jobs.publish(told, { n: 1 }, { id }));
  const added = await jobs.enqueue(order);
  await jobs.runDue();
  const { state, error } = (await jobs.get(added.id)) ?? {};
  expect([state, error?.code]).toEqual(['dead', 'invalid_step']);
  expect(error?.message).toMatch(/\bid\b/);
  expect(log.events).not.toContain('report_failed');
});

async function openLocker() {
  const locker = await db.pool.connect();
  onTestFinished(() => locker.release(true));
  return locker;
}

test.for<[string, (ctx: JobContext) => unknown]>([
  ['steps', (ctx) => ctx.step('charge', () => 1)],
  ['large steps', (ctx) => ctx.step('load', () => 'x'.repeat(70_000))],
  ['named enqueues', (ctx) => ctx.enqueue('add', receipt)],
  ['children', (ctx) => ctx.spawn('child', [listener.job()])],
  ['sleeps', (ctx) => ctx.sleep('nap', '10 ms')],
  ['successes', () => undefined],
])('the %s of 20 locked jobs leave the pool to the app', async ([, write]) => {
  const locker = await openLocker();
  const locked = Promise.withResolvers<unknown>();
  let runs = 0;
  const order = defineJob({
    type: 'order',
    maxAttempts: 1,
    run: async (_, ctx) => {
      if ((runs += 1) === 20)
        locked.resolve(
          locker.query(`begin; select from leasehold.job_state where queue = 'order' for update`),
        );
      await locked.promise;
      await write(ctx);
    },
  });
  const { jobs, pool, start } = openApp([order]);
  await jobs.enqueue(Array.from({ length: 20 }, () => order.job()));
  await start();
  await locked.promise;
  const isFree = async () =>
    pool.waitingCount === 0 &&
    (await count(
      `pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`,
    )) <= 1;
  await webTimer.sleep(1500); // The test asserts that something doesn't happen, so it has no signal to wait for.
  await vi.waitUntil(isFree, { timeout: 5000 });
  await locker.query('commit');
  const succeeded = `leasehold.finished_jobs f join leasehold.jobs j on j.id = f.job_id where j.type = 'order' and f.state = 'succeeded'`;
  await expect.poll(() => count(succeeded), POLLING).toBe(20);
});

describe.for<[string, pg.PoolConfig]>([
  ['no timeout', {}],
  ['lock_timeout', { lock_timeout: 20 }],
  ['statement_timeout', { statement_timeout: 400 }],
])('with %s', ([, config]) => {
  test.for(['job', 'step'])("waiting for a %s's locked limit uses no attempt", async (owner) => {
    const work = vi.fn<() => void>();
    const order = defineJob({
      type: 'order',
      timeout: '2 s',
      maxAttempts: 1,
      ...(owner === 'job' && { limit }),
      run: (_, ctx) => (owner === 'job' ? work() : ctx.step('ask', work, { limit })),
    });
    const { jobs, log, start } = openApp([order], config);
    await openApp([order]).jobs.runDue();
    const { id } = await openApp([order]).jobs.enqueue(order);
    const locker = await openLocker();
    await locker.query(`select pg_advisory_lock(leasehold.limit_lock_id('api:'))`);
    await start();
    const ends = () => log.events.filter((event) => /^job_(?:released|dead|failed)/.test(event));
    await vi.waitUntil(() => ends().length > 0, POLLING);
    await locker.query('select pg_advisory_unlock_all()');
    expect(ends()[0]).toBe('job_released');
    await expect.poll(() => jobs.get(id), POLLING).toMatchObject({ state: 'succeeded' });
    expect(work).toHaveBeenCalledOnce();
  });
});

test('a limit that is locked when a step releases it uses no attempt', async () => {
  const locker = await openLocker();
  const work = vi.fn<() => Promise<void>>(async () => {
    await locker.query(`select pg_advisory_lock(leasehold.limit_lock_id('api:'))`);
  });
  const order = defineJob({
    type: 'order',
    timeout: '2 s',
    maxAttempts: 1,
    run: (_, ctx) => ctx.step('ask', work, { limit }),
  });
  const { jobs, log, start } = openApp([order], { lock_timeout: 20 });
  const { id } = await openApp([order]).jobs.enqueue(order);
  await start();
  await vi.waitUntil(
    () => log.events.some((event) => /^job_(?:succeeded|suspended|dead|failed)/.test(event)),
    POLLING,
  );
  await locker.query('select pg_advisory_unlock_all()');
  await expect.poll(() => jobs.get(id), POLLING).toMatchObject({ state: 'succeeded' });
  expect(work).toHaveBeenCalledOnce();
});
