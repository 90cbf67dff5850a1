/** Each row of "Coming from BullMQ", on real BullMQ with Redis, and on Leasehold. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { afterAll, expect, onTestFinished, test } from 'vitest';

import { defineJob, PermanentError, Snooze } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { installPackages } from '../../../infra/dev/install-packages.ts';
import { freePort } from '../../../infra/dev/processes.ts';
import { importPeer } from '../../bench/support/peer-module.ts';
import { createTestDatabase } from '../../support/database.ts';
import { IN_TURN, ONCE, OVERLAPPING, testDisruptions } from './support/disruptions.ts';
import {
  afterEnd,
  answer,
  atOnce,
  duplicates,
  fail,
  play,
  runs,
  startsAfter,
  testRows,
} from './support/scenarios.ts';
import type { Scenario } from './support/scenarios.ts';
import { openBullmq, openLeasehold } from './support/systems.ts';
import type { Side, Untyped } from './support/systems.ts';

installPackages('test/bench', () => undefined);
const { DelayedError, FlowProducer, QueueEvents, UnrecoverableError } =
  await importPeer<Untyped>('bullmq');
const connection = { host: '127.0.0.1', port: await freePort() };
const redis = spawn('redis-server', [
  '--bind',
  connection.host,
  '--port',
  String(connection.port),
  '--save',
  '',
]);
await once(redis, 'spawn');
await new Promise((resolve) =>
  redis.stdout.on('data', (line) => /Ready to accept/.test(line) && resolve(true)),
);
const db = await createTestDatabase({ clock: 'real' });
afterAll(() => (redis.kill(), db.drop()));
const [bullmq, ours] = [openBullmq(connection), openLeasehold(db)];

const ONE = { concurrency: 1 };
const THRICE = [true, true, true];
const REMOVED: [Side, Side] = [
  { add: { jobId: 'k', removeOnComplete: true, removeOnFail: true } },
  { add: { dedupKey: 'k' } },
];
const exponential = (seconds: number): [Side, Side] => [
  { add: { attempts: 3, backoff: { type: 'exponential', delay: seconds * 1000 } } },
  { define: { maxAttempts: 3, backoff: { initial: `${seconds} s`, jitter: 0 } } },
];

testRows('docs/guides/coming-from-bullmq.md', bullmq, ours, {
  'no attempts': [runs(1, fail), {}, { define: { maxErrors: 1, backoff: '0 s' } }, [1]],
  'attempts: 3, no backoff': [
    runs(1, fail),
    { add: { attempts: 3 } },
    { define: { maxErrors: 3, backoff: '0 s' } },
    [1, 1, 1],
  ],
  'a fixed backoff': [
    startsAfter([0, 1, 2], 1, fail),
    { add: { attempts: 3, backoff: 1000 } },
    { define: { maxAttempts: 3, backoff: '1 s' } },
    THRICE,
  ],
  'an exponential backoff': [startsAfter([0, 1, 3], 1, fail), ...exponential(1), THRICE],
  backoffStrategy: [
    startsAfter([0, 1, 3], 1, fail),
    {
      add: { attempts: 3, backoff: { type: 'custom' } },
      work: {
        settings: { backoffStrategy: (made: number) => Math.min(1000 * 5 ** (made - 1), 2000) },
      },
    },
    { define: { maxErrors: 3, backoff: { initial: '1 s', factor: 5, max: '2 s', jitter: 0 } } },
    THRICE,
  ],
  'job.attemptsMade in a handler': [
    runs(1),
    { add: { attempts: 5 }, handle: (job) => job.attemptsMade === 2 || fail() },
    { define: { backoff: '0 s' }, handle: (job) => job.attempt - 1 === 2 || fail() },
    [1, 1, 1],
  ],
  'jobId with removeOnComplete: true': [duplicates, ...REMOVED, [1, 5]],
  'jobId without it': [duplicates, { add: { jobId: 'k' } }, { add: { uniqueKey: 'k' } }, [1]],
  'deduplication: { id }': [
    duplicates,
    { add: { deduplication: { id: 'k' } } },
    { add: { dedupKey: 'k' } },
    [1, 5],
  ],
  'with ttl, extend, replace and a delay': [
    runs(3),
    { add: { delay: 3000, deduplication: { id: 'k', ttl: 3000, extend: true, replace: true } } },
    { add: { debounce: { key: 'k', wait: '3 s' } } },
    [3],
  ],
  'delay: 1000': [startsAfter([1], 1), { add: { delay: 1000 } }, { add: { delay: '1 s' } }, [true]],
  priority: [
    runs(3),
    { add: (n) => ({ priority: [2, 1, 0][n - 1] }) },
    { work: ONE, define: ONE, add: (n) => ({ priority: ['normal', 'high', 'urgent'][n - 1] }) },
    [3, 2, 1],
  ],
  'a Worker with concurrency: 2': [
    atOnce(2),
    { work: { concurrency: 2 } },
    { work: (name) => ({ queues: { [name]: 2 } }) },
    2,
  ],
  setGlobalConcurrency: [
    atOnce(2),
    { work: { concurrency: 10 }, act: ({ api }) => api.setGlobalConcurrency(2) },
    { define: { concurrency: 2 } },
    2,
  ],
  limiter: [
    startsAfter([0, 0, 1], 3),
    { work: { limiter: { max: 2, duration: 1000 } } },
    { define: { rateLimit: { units: 2, per: '1 s' } } },
    THRICE,
  ],
  addBulk: [
    runs(0),
    { act: ({ api }) => api.addBulk([1, 2].map((n) => ({ name: 'job', data: { n } }))) },
    { work: ONE, act: ({ api, job }) => api.enqueue([1, 2].map((n) => job.job({ n }))) },
    [1, 2],
  ],
  upsertJobScheduler: [
    answer,
    {
      act: async ({ api }) => {
        for (const hour of [8, 9])
          await api.upsertJobScheduler('s', { pattern: `0 ${hour} * * *`, tz: 'Asia/Tokyo' });
        return (await api.getJobSchedulers()).map(({ next }: Untyped) =>
          new Date(next).getUTCHours(),
        );
      },
    },
    {
      act: async ({ api, job }) => {
        for (const hour of [8, 9])
          await api.schedules.upsert('s', job, {
            cron: `0 ${hour} * * *`,
            timeZone: 'Asia/Tokyo',
            payload: { n: 1 },
          });
        return (await api.schedules.list()).schedules.map(({ nextRunAt }: Untyped) =>
          nextRunAt.getUTCHours(),
        );
      },
    },
    [0],
  ],
  FlowProducer: [
    runs(0),
    {
      act: async ({ name }) => {
        const flows = new FlowProducer({ connection });
        const node = (n: number) => ({ name: 'job', queueName: name, data: { n } });
        await flows.add({ ...node(1), children: [node(2)] });
        await flows.close();
      },
    },
    {
      work: ONE,
      act: (queue) => queue.add(1),
      handle: async ({ payload }, ctx, { job }) =>
        payload.n === 1 && (await ctx.spawn('all', [job.job({ n: 2 })]), await ctx.join('all')),
    },
    [2, 1],
    [1, 2, 1],
  ],
  UnrecoverableError: [
    runs(1),
    { add: { attempts: 3 }, handle: () => Promise.reject(new UnrecoverableError('No.')) },
    { handle: () => Promise.reject(new PermanentError('No.', { code: 'no' })) },
    [1],
  ],
  moveToDelayed: [
    startsAfter([0, 1], 1),
    {
      handle: async (job, token) => {
        if (job.attemptsStarted > 1) return;
        await job.moveToDelayed(Date.now() + 1000, token);
        throw new DelayedError();
      },
    },
    {
      define: { maxAttempts: 1 },
      handle: (_, { lease }) => Number(lease.fencingToken) > 1 || Promise.reject(new Snooze('1 s')),
    },
    [true, true],
  ],
  'updateProgress(50)': [
    afterEnd(),
    {
      handle: (job) => job.updateProgress(50),
      act: async ({ api }, id) => (await api.getJob(id)).progress / 100,
    },
    {
      handle: (_, ctx) => ctx.progress(0.5),
      act: async ({ api }, id) => (await api.get(id)).progress.fraction,
    },
    [0.5, [1]],
  ],
  waitUntilFinished: [
    afterEnd(),
    {
      handle: () => 'done',
      act: async ({ api, name }, id) => {
        const events = new QueueEvents(name, { connection });
        return await (await api.getJob(id)).waitUntilFinished(events).finally(() => events.close());
      },
    },
    { handle: () => 'done', act: ({ api }, id) => api.result(id) },
    ['done', [1]],
  ],
  'getJob, returnvalue': [
    afterEnd(),
    {
      add: { jobId: 'k' },
      handle: () => 'done',
      act: async ({ api }) => (await api.getJob('k')).returnvalue,
    },
    {
      add: { uniqueKey: 'k' },
      handle: () => 'done',
      act: async ({ api, job }) => (await api.get({ job, uniqueKey: 'k' })).result,
    },
    ['done', [1]],
  ],
  failedReason: [
    afterEnd(fail),
    { act: async ({ api }, id) => (await api.getJob(id)).failedReason },
    { define: { maxAttempts: 1 }, act: async ({ api }, id) => (await api.get(id)).error.message },
    ['Down.', [1]],
  ],
  getJobCounts: [
    afterEnd(fail),
    { act: async ({ api }) => (await api.getJobCounts()).failed },
    {
      define: { maxAttempts: 1 },
      act: async ({ api, name }) => (await api.queues.count(name)).dead,
    },
    [1, [1]],
  ],
  drain: [
    runs(2),
    { act: ({ api }) => api.drain() },
    { act: ({ api, name }) => api.cancelMany({ where: { queue: name, state: 'queued' } }) },
    [],
  ],
  'getFailed, retry': [
    afterEnd(fail),
    {
      act: async ({ api }) => {
        await (await api.getFailed())[0].retry();
      },
    },
    {
      define: { maxAttempts: 1 },
      act: async ({ api, job }) => {
        await api.retry((await api.list(job, { state: 'dead' })).jobs[0].id);
      },
    },
    [undefined, [1, 1]],
  ],
  'promote, changeDelay': [
    runs(1),
    {
      add: { jobId: 'k', delay: 3_600_000 },
      act: async ({ api }) => await (await api.getJob('k')).promote(),
    },
    {
      add: { dedupKey: 'k', delay: '1 h' },
      act: ({ api, job }) => api.reschedule({ job, dedupKey: 'k' }, { delay: '0 s' }),
    },
    [1],
  ],
  'remove of a waiting job': [
    runs(2),
    { add: (n) => ({ jobId: `k${n}` }), act: ({ api }) => api.remove('k1') },
    {
      add: (n) => ({ dedupKey: `k${n}` }),
      act: ({ api, job }) => api.cancel({ job, dedupKey: 'k1' }, { unlessStarted: true }),
    },
    [2],
  ],
  'remove of an ended job': [
    afterEnd(),
    { act: ({ api }, id) => api.remove(id).then(() => api.getJob(id)) },
    { act: ({ api }, id) => api.delete(id).then(() => api.get(id)) },
    [undefined, [1]],
  ],
});

const onBoth = (scenario: Scenario, [theirs, our]: [Side, Side]) =>
  Promise.all([play(scenario, bullmq, theirs), play(scenario, ours, our)]);

/** A scheduler adds the job of a campaign again and again, and each run sends a page of its mails. */
const campaign: Scenario = async (open) => {
  let sent = 0;
  const queue = await open(() => (sent = Math.min(120, sent + 50)));
  await queue.work();
  for (const tick of [1, 2, 3]) await queue.add(tick).then(queue.idle);
  return sent;
};

const outage: Scenario = async (open) => {
  let [endsAt, delivered] = [0, 0];
  await runs(100, () =>
    Date.now() < (endsAt ||= Date.now() + 20_000) ? fail() : (delivered += 1),
  )(open);
  return delivered;
};

test('a campaign sends all 120 mails', async () => {
  expect(await onBoth(campaign, REMOVED)).toEqual([120, 120]);
});

test('three attempts from 8 s outlast an outage of 20 s', async () => {
  expect(await onBoth(outage, exponential(8))).toEqual([100, 100]);
});

test('ten exports hold up no mail', async () => {
  const mayEnd = Promise.withResolvers<void>();
  const started = { theirs: [] as string[], ours: [] as string[] };
  const start = (list: string[], type: string) => () => (list.push(type), mayEnd.promise);
  const exports = await bullmq({ work: { concurrency: 2 } }, start(started.theirs, 'export'));
  const mails = await bullmq({ work: { concurrency: 10 } }, start(started.theirs, 'mail'));
  const exportJob = defineJob({ type: 'export', run: start(started.ours, 'export') });
  const mailJob = defineJob({ type: 'mail', run: start(started.ours, 'mail') });
  const jobs = leasehold({ name: 'shop', jobs: [exportJob, mailJob], database: db.pool });
  const [running] = await Promise.all([
    jobs.start({ queues: { mail: 10, export: 2 } }),
    exports.work(),
    mails.work(),
  ]);
  onTestFinished(async () => {
    mayEnd.resolve();
    await Promise.all([running.stop(), exports.close(), mails.close()]);
  });
  for (let n = 0; n < 10; n += 1) await Promise.all([exports.add(n), jobs.enqueue(exportJob)]);
  await Promise.all([mails.add(1), jobs.enqueue(mailJob)]);
  for (const list of Object.values(started))
    await expect.poll(() => list.toSorted()).toEqual(['export', 'export', 'mail']);
});

testDisruptions(
  {
    system: 'bullmq',
    url: `redis://${connection.host}:${connection.port}`,
    options: { lockDuration: 3000, stalledInterval: 1000 },
  },
  {
    system: 'leasehold',
    url: db.pgUrl,
    options: { lease: '3 s', timeout: '1 day', maxErrors: 1, maxCrashes: 2, backoff: '0 s' },
    stopMs: 86_400_000,
  },
  {
    'an outage, with one process': [OVERLAPPING, IN_TURN],
    'an outage of one of two processes': [OVERLAPPING, OVERLAPPING],
    'a blocked event loop, with one process': [OVERLAPPING, IN_TURN],
    'a blocked event loop in one of two processes': [OVERLAPPING, OVERLAPPING],
    SIGTERM: [ONCE, ONCE],
    SIGKILL: [IN_TURN, IN_TURN],
  },
);
