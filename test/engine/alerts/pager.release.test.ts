/**
 * What wakes a person. Each case runs amid everyday noise: 5 minutes as usual, and then 5 with `world.isDown`.
 * To add one, add a row that deploys its jobs, and returns what happens every 30 seconds.
 */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import {
  defineJob,
  defineLimit,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { useDatabase } from '../../support/fixture.ts';
import { claimJob, tryClaim, type Lease } from '../../support/sql/lease-core.ts';
import { createApp, failAsUsual, type App } from './support/app.ts';

const db = await useDatabase({ clock: 'shared' });

type Scene = (app: App, world: { readonly isDown: boolean }) => Promise<() => Promise<unknown>>;

const LONG = { timeout: 180_000 };
const refuse = () => Promise.reject(new Error('connect ECONNREFUSED'));

/** Orders that have the everyday failures in their own type, and `fault` while the world is down. */
const orders =
  (fault: (order: number) => unknown, count = 10): Scene =>
  async (app, world) => {
    const job = defineJob({
      type: 'order',
      schema: unchecked<number>(),
      run: async ({ payload }) => {
        if (world.isDown) await fault(payload);
        failAsUsual(payload);
      },
    });
    const jobs = await app.deploy([job]);
    let added = 0;
    return () => jobs.enqueue(Array.from({ length: count }, () => job.job((added += 1))));
  };

/** A backlog whose only worker ends a job every 30 seconds. */
const batch =
  (hangs: boolean): Scene =>
  async (app, world) => {
    const job = defineJob({ type: 'nightly' });
    await (await app.deploy([job])).enqueue(Array.from({ length: 100 }, () => job.job()));
    const claim = () => claimJob(app.sql, 'nightly', 'batch', 900);
    let lease = await claim();
    return async () => {
      if (hangs && world.isDown) return;
      await callRow(app.sql, 'complete', lease);
      lease = await claim();
    };
  };

const times = <Item>(count: number, create: () => Item) => Array.from({ length: count }, create);

/** A worker that the test drives. Each call ends up to `count` jobs, and leaves its slots filled. */
function createWorker(app: App, queue: string, slots = 1, leaseSeconds = 900) {
  const leases: Lease[] = [];
  const fill = async () => {
    while (leases.length < slots) {
      const args = { queue, owner: queue, claim_id: uuidv7(), lease_seconds: leaseSeconds };
      const job = await tryClaim(app.sql, args);
      if (!job) return;
      leases.push({ ...job, owner: queue });
    }
  };
  return async (count: number) => {
    await fill();
    for (let ended = 0; ended < count; ended += 1) {
      const lease = leases.shift();
      if (!lease) return;
      await callRow(app.sql, 'complete', lease);
      await fill();
    }
  };
}

const task = defineJob({ type: 'task' });
const tasks = (count: number) => times(count, () => task.job());

/** 20 jobs a minute, of which only some get done while the world is down. */
const overload =
  (perMinute: number): Scene =>
  async (app, world) => {
    const jobs = await app.deploy([task]);
    const end = createWorker(app, 'task');
    return async () => {
      await jobs.enqueue(tasks(10));
      await end(world.isDown ? perMinute / 2 : 100);
    };
  };

const OUTAGES: [title: string, Scene][] = [
  ['all jobs fail after one customer has', orders(refuse)],
  ['all jobs of a quiet type fail', orders(refuse, 1)],
  ['four jobs of five keep failing', orders((order) => order % 5 > 0 && refuse())],
  ['all jobs die', orders(() => Promise.reject(new PermanentError('No.', { code: 'bad_key' })))],
  ['a nightly batch stops', batch(true)],
  [
    'a backfill takes the only slot',
    async (app, world) => {
      const backfill = defineJob({ type: 'backfill', queue: 'task' });
      const jobs = await app.deploy([task, backfill], { queues: { task: { concurrency: 1 } } });
      const end = createWorker(app, 'task');
      let added: unknown;
      return async () => {
        if (world.isDown) added ??= await jobs.enqueue(backfill);
        await jobs.enqueue(tasks(2));
        await end(world.isDown ? 0 : 100);
      };
    },
  ],
  [
    'a flood of one type starves another',
    async (app, world) => {
      const flood = defineJob({ type: 'flood', queue: 'task', priority: 'high' });
      const jobs = await app.deploy([task, flood]);
      const end = createWorker(app, 'task');
      return async () => {
        await jobs.enqueue([...times(world.isDown ? 100 : 1, () => flood.job()), ...tasks(3)]);
        await end(world.isDown ? 15 : 300);
      };
    },
  ],
  [
    'each job kills its worker',
    async (app, world) => {
      const jobs = await app.deploy([task]);
      return async () => {
        await jobs.enqueue(task);
        await createWorker(app, 'task', 5, 30)(world.isDown ? 0 : 100);
      };
    },
  ],
  [
    'the worker of jobs that were planned ahead is gone',
    async (app, world) => {
      const jobs = await app.deploy([task]);
      for (let at = 1; at <= 75; at += 1)
        await jobs.enqueue(task, undefined, { delay: `${at * 12} s` });
      const end = createWorker(app, 'task');
      return async () => world.isDown || end(100);
    },
  ],
  [
    'a rare type fails in a busy queue, and retries in an hour',
    async (app, world) => {
      const mail = defineJob({ type: 'mail', run: () => undefined });
      const run = () => world.isDown && refuse();
      const report = defineJob({ type: 'report', queue: 'mail', run });
      const jobs = await app.deploy([mail, report], { queues: { mail: { backoff: '1 h' } } });
      let turns = 0;
      return () =>
        jobs.enqueue([
          ...times(5, () => mail.job()),
          ...times((turns += 1) % 2, () => report.job()),
        ]);
    },
  ],
  [
    'all five slots hang in the middle of a batch',
    async (app, world) => {
      await (await app.deploy([task])).enqueue(tasks(600));
      const end = createWorker(app, 'task', 5);
      await app.work(() => end(10));
      return () => end(world.isDown ? 0 : 10);
    },
  ],
];

const OVERLOADS: [title: string, warnsInMinutes: number, Scene][] = [
  ['a lost index leaves a fifth of the throughput', 10, overload(4)],
  ['autoscaling was left off', 10, overload(12)],
];

const HEALTHY: [title: string, Scene, minutes?: number][] = [
  ['the noise alone', orders(() => undefined)],
  ['the noise in a quiet type', orders(() => undefined, 1)],
  ['a nightly batch that drains', batch(false)],
  [
    'a long wait list that moves',
    async (app) => {
      const limit = defineLimit({ name: 'api', rate: { units: 2, per: '1 min' } });
      const job = defineJob({ type: 'crawl', limit, run: () => undefined });
      const jobs = await app.deploy([job], { limits: [limit] });
      await jobs.enqueue(times(200, () => job.job()));
      return async () => undefined;
    },
  ],
  [
    'a clean-up that fans out 900 jobs',
    async (app) => {
      await (await app.deploy([task])).enqueue(tasks(900));
      const end = createWorker(app, 'task');
      return () => end(10);
    },
    45,
  ],
  [
    'jobs that are added 20 minutes ahead',
    async (app) => {
      const jobs = await app.deploy([task]);
      const end = createWorker(app, 'task');
      let turns = 0;
      return async () => {
        await jobs.enqueue(
          times(2 + ((turns += 1) % 2), () => task.job(undefined, { delay: '20 min' })),
        );
        await end(100);
      };
    },
    30,
  ],
  [
    'a deploy that loses its running jobs, and has no worker for 2 minutes',
    async (app, world) => {
      const jobs = await app.deploy([task]);
      let turns = 0;
      return async () => {
        await jobs.enqueue(tasks(10));
        if (world.isDown) turns += 1;
        if (turns < 2 || turns > 4) await createWorker(app, 'task', 5, 30)(turns === 1 ? 0 : 100);
      };
    },
  ],
  [
    'one failing customer at night, when the others send a job every 8 minutes',
    async (app) => {
      const hook = defineJob({
        type: 'hook',
        schema: unchecked<number>(),
        fairShare: (customer) => `customer ${customer}`,
        run: ({ payload }) => payload === 0 && refuse(),
      });
      const jobs = await app.deploy([hook]);
      let [turns, nextAt] = [0, 0];
      return async () => {
        await jobs.enqueue(times(1 + ((turns += 1) % 2), () => hook.job(0)));
        if (Date.now() < nextAt) return;
        nextAt = Date.now() + 480_000;
        await jobs.enqueue(hook, turns);
      };
    },
    40,
  ],
];

async function play(scene: Scene, minutes = 10) {
  const app = await createApp(db, { hasNoise: true });
  const world = { isDown: false };
  const traffic = await scene(app, world);
  await app.work(traffic);
  expect(app.getPages()).toEqual([]);
  world.isDown = true;
  await app.work(traffic, minutes - 5);
  return { app, world, traffic };
}

test.for(OUTAGES)('%s: critical within 5 minutes, until it is over', LONG, async ([, scene]) => {
  const { app, world, traffic } = await play(scene);
  expect(app.getPages()).toMatchObject([{ status: 'firing' }]);
  expect(await app.readMonitor()).toBe(503);
  world.isDown = false;
  await app.work(traffic);
  expect(await app.readMonitor()).toBe(200);
});

test.for(OVERLOADS)('%s: an alert within %i minutes', LONG, async ([, minutes, scene]) => {
  const { app } = await play(scene, 5 + minutes);
  expect(app.alerts.findLast(({ queues }) => queues.includes('task'))).toMatchObject({
    kind: 'late',
    status: 'firing',
  });
});

test.for(HEALTHY)('nobody is woken by %s', LONG, async ([, scene, minutes]) => {
  const { app } = await play(scene, minutes);
  expect(app.getPages()).toEqual([]);
  expect(await app.readMonitor()).toBe(200);
  // Declined cards, the approval, a batch and a wait list are not even a warning, apart from the dead jobs.
  expect(app.alerts.map(({ message }) => message).join()).not.toMatch(
    /have died|a person|crawl|behind/,
  );
});

test(
  'a known false alarm: the first long job of a type pages, but no later one',
  LONG,
  async () => {
    const app = await createApp(db, { hasNoise: true });
    const video = defineJob({ type: 'video', concurrency: 1 });
    await (await app.deploy([video])).enqueue(times(30, () => video.job()));
    const end = createWorker(app, 'video');
    let startedAt = Date.now();
    await app.work(() => {
      if (Date.now() - startedAt < 360_000) return end(0);
      startedAt = Date.now();
      return end(1);
    }, 40);
    expect(app.getPages()).toMatchObject([{ status: 'firing' }, { status: 'resolved' }]);
  },
);
