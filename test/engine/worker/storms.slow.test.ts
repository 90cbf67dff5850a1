/** However many attempts end at once, and however they end, their reports leave connections and slots to other jobs. */
import pg from 'pg';
import { expect, onTestFinished, test, vi } from 'vitest';

import {
  defineJob,
  defineLimit,
  Escalate,
  PermanentError,
  RetryAfter,
  Snooze,
} from '../../../functions/package/index.ts';
import type { Job, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { createFullClient, work } from '../../../functions/package/pull.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running' });

const JOBS = 120;
const limit = defineLimit({ name: 'api', concurrency: 1000 });
const POLLING = { timeout: 30_000 };
const REPORT = /\.(complete|complete_batch|report_batch|fail|snooze|release|escalate|wait)\(/;
const fail = (error: Error) => (): never => {
  throw error;
};

/** Counts the reports that are in flight on any connection of this process. */
function countReports() {
  const counts = { now: 0, most: 0, all: 0 };
  const query = Reflect.get(pg.Client.prototype, 'query') as (
    ...args: unknown[]
  ) => Promise<unknown>;
  const spy = vi.spyOn(pg.Client.prototype, 'query').mockImplementation(function (
    this: pg.Client,
    ...args: unknown[]
  ) {
    const sent = query.apply(this, args);
    if (!REPORT.test((args[0] as { text?: string }).text ?? '')) return sent;
    counts.all += 1;
    counts.most = Math.max(counts.most, (counts.now += 1));
    return sent.finally(() => (counts.now -= 1));
  } as never);
  onTestFinished(() => spy.mockRestore());
  return counts;
}

/** Returns a function that waits until it has been called for `count` jobs. */
function createBarrier(count: number, onFull?: () => Promise<unknown>) {
  const full = Promise.withResolvers<unknown>();
  let arrived = 0;
  return (jobs = 1) => {
    if ((arrived += jobs) === count) full.resolve(onFull?.());
    return full.promise;
  };
}

function openApp(definitions: Job[], poolOwner = 'the app') {
  const pool = new pg.Pool({ connectionString: db.pgUrl });
  onTestFinished(() => pool.end());
  const database = poolOwner === 'the app' ? pool : () => db.pgUrl;
  const jobs = leasehold({
    jobs: definitions,
    limits: [limit],
    database,
    logger: new RecordingLog(),
  });
  const start = async (concurrency = JOBS): Promise<void> => {
    const running = await jobs.start({ concurrency });
    onTestFinished(() => running.stop());
  };
  return { jobs, start };
}

async function expectEnded(type: string, outcome: string, count = JOBS): Promise<void> {
  const text = `select a.outcome, count(distinct j.id)::int from leasehold.attempts a join leasehold.jobs j on j.id = a.job_id
    where j.type = $1 and a.outcome is not null group by 1`;
  await expect
    .poll(async () => (await db.pool.query<object>(text, [type])).rows, POLLING)
    .toEqual([{ outcome, count }]);
}

/** A pool has ten connections by default. */
function isBounded({ most, all }: ReturnType<typeof countReports>): boolean {
  return most > 0 && most <= 5 && all < JOBS / 2;
}

test.each<[string, string, string, (ctx: JobContext) => unknown]>([
  ['succeed', 'the app', 'succeeded', () => undefined],
  ['fail', 'the app', 'failed', fail(new Error('Bad text: \u0000 \ud800'))],
  ['fail-too', 'Leasehold', 'failed', fail(new Error('Down.'))],
  ['die', 'the app', 'failed', fail(new PermanentError('No.'))],
  ['are-throttled', 'the app', 'failed', fail(new RetryAfter('10 min'))],
  ['snooze', 'Leasehold', 'snoozed', fail(new Snooze('10 min'))],
  ['escalate', 'the app', 'escalated', fail(new Escalate('Which one?'))],
  ['sleep', 'the app', 'suspended', (ctx) => ctx.sleep('nap', '1 h')],
  [
    'fail-in-a-step',
    'the app',
    'failed',
    (ctx) => ctx.step('call', fail(new RetryAfter('10 min'))),
  ],
])(
  'jobs that %s leave connections free in the pool of %s',
  async (type, poolOwner, outcome, end) => {
    const meet = createBarrier(JOBS);
    const job = defineJob({ type, backoff: '1 h', run: (_, ctx) => meet().then(() => end(ctx)) });
    const { jobs, start } = openApp([job], poolOwner);
    await jobs.enqueue(Array.from({ length: JOBS }, () => job.job()));
    const counts = countReports();
    await start();
    await expectEnded(type, outcome);
    expect(counts).toSatisfy(isBounded);
  },
);

test('so do the jobs of a batch that fails', async () => {
  const job = defineJob({ type: 'batch', backoff: '1 h', runBatch: fail(new Error('Down.')) });
  const { jobs, start } = openApp([job]);
  await jobs.enqueue(Array.from({ length: JOBS }, () => job.job()));
  const counts = countReports();
  await start();
  await expectEnded('batch', 'failed');
  expect(counts).toSatisfy(isBounded);
});

test('so do children that die, and their parent hears of each', async () => {
  const meet = createBarrier(JOBS);
  const child = defineJob({
    type: 'child',
    run: () => meet().then(fail(new PermanentError('No.'))),
  });
  const parent = defineJob({
    type: 'parent',
    run: async (_, ctx) => {
      await ctx.spawn(
        'all',
        Array.from({ length: JOBS }, () => child.job()),
      );
      return (await ctx.join('all', { onDeadChild: 'continue' })).filter(
        ({ state }) => state === 'dead',
      ).length;
    },
  });
  const { jobs, start } = openApp([child, parent]);
  const counts = countReports();
  await start();
  expect(await jobs.result(await jobs.enqueue(parent))).toBe(JOBS);
  expect(counts).toSatisfy(isBounded);
});

test('locked reports keep no slot and one connection at most, and are stored once the lock is gone', async () => {
  const locker = await db.pool.connect();
  onTestFinished(() => locker.release(true));
  const meet = createBarrier(20, () =>
    locker.query(`begin; select from leasehold.job_state where queue = 'locked' for update`),
  );
  const locked = defineJob({
    type: 'locked',
    run: () => meet().then(fail(new PermanentError('No.'))),
  });
  const other = defineJob({ type: 'other', run: fail(new PermanentError('No.')) });
  const { jobs, start } = openApp([locked, other]);
  await jobs.enqueue(Array.from({ length: 20 }, () => locked.job()));
  await start(20);
  await meet(0);
  await jobs.enqueue(other);
  await expectEnded('other', 'failed', 1);
  const waiting = await db.pool.query(
    `select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`,
  );
  expect(waiting.rowCount).toBeLessThanOrEqual(1);
  await locker.query('commit');
  await expectEnded('locked', 'failed', 20);
});

test('the failures of a pull worker leave connections free in the pool of its service', async () => {
  const access = () => ({ name: 'puller', scopes: 'everything' as const });
  const pool = new pg.Pool({ connectionString: db.pgUrl });
  onTestFinished(() => pool.end());
  const jobs = leasehold({ jobs: [], database: pool, access, logger: new RecordingLog() });
  const client = createFullClient({ url: 'https://shop.test/leasehold', fetch: jobs.fetch });
  await client.enqueue(Array.from({ length: 40 }, () => ({ type: 'pulled' })));
  // Open all connections first, so that only the worker limits how many are used.
  await Promise.all(Array.from({ length: 10 }, () => pool.query('select')));
  const [meet, stop, counts] = [createBarrier(40), new AbortController(), countReports()];
  const run = () => meet().then(fail(new PermanentError('No.')));
  const working = work(client, 'pulled', run, { signal: stop.signal, concurrency: 40 });
  await expectEnded('pulled', 'failed', 40);
  stop.abort();
  await working;
  expect(counts.all).toBe(40);
  expect(counts.most).toBeLessThan(10);
});

test('jobs whose limit is locked leave connections free, and keep their attempt at their timeout', async () => {
  const job = defineJob({
    type: 'limited',
    limit,
    timeout: '1 s',
    maxAttempts: 1,
    batchSize: 1,
    run: () => 1,
  });
  const { jobs, start } = openApp([job]);
  await jobs.runDue();
  await jobs.enqueue(Array.from({ length: 20 }, () => job.job()));
  const locker = await db.pool.connect();
  onTestFinished(() => locker.release(true));
  await locker.query(`select pg_advisory_lock(leasehold.limit_lock_id('api:'))`);
  await start(20);
  await expectEnded('limited', 'released', 20);
  const waiting = await db.pool.query(
    `select from pg_stat_activity where datname = current_database() and wait_event = 'advisory'`,
  );
  await locker.query('select pg_advisory_unlock_all()');
  expect(waiting.rowCount).toBeLessThan(10);
});
