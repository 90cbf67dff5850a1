/**
 * What wakes a person. Each case runs amid everyday noise: 5 minutes as usual, and then 5 with `world.isDown`.
 * To add one, add a row that deploys its jobs, and returns what happens every 30 seconds.
 */
import { expect, test } from 'vitest';

import {
  defineJob,
  defineLimit,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { claimJob } from '../../support/sql/lease-core.ts';
import { createApp, failAsUsual, type App } from './support/app.ts';

type Scene = (app: App, world: { readonly isDown: boolean }) => Promise<() => Promise<unknown>>;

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

const OUTAGES: [title: string, Scene][] = [
  ['all jobs fail after one customer has', orders(refuse)],
  ['all jobs of a quiet type fail', orders(refuse, 1)],
  ['four jobs of five keep failing', orders((order) => order % 5 > 0 && refuse())],
  ['all jobs die', orders(() => Promise.reject(new PermanentError('No.', { code: 'bad_key' })))],
  ['a nightly batch stops', batch(true)],
];

const HEALTHY: [title: string, Scene][] = [
  ['the noise alone', orders(() => undefined)],
  ['the noise in a quiet type', orders(() => undefined, 1)],
  ['a nightly batch that drains', batch(false)],
  [
    'a long wait list that moves',
    async (app) => {
      const limit = defineLimit({ name: 'api', rate: { units: 2, per: '1 min' } });
      const job = defineJob({ type: 'crawl', limit, run: () => undefined });
      const jobs = await app.deploy([job], { limits: [limit] });
      return () => jobs.enqueue(Array.from({ length: 10 }, () => job.job()));
    },
  ],
];

async function play(scene: Scene) {
  const app = await createApp({ hasNoise: true });
  const world = { isDown: false };
  const traffic = await scene(app, world);
  await app.work(traffic);
  expect(app.getPages()).toEqual([]);
  world.isDown = true;
  await app.work(traffic);
  return { app, world, traffic };
}

test.for(OUTAGES)('%s: critical within 5 minutes, until it is over', async ([, scene]) => {
  const { app, world, traffic } = await play(scene);
  expect(app.getPages()).toMatchObject([{ status: 'firing' }]);
  expect(await app.readMonitor()).toBe(503);
  world.isDown = false;
  await app.work(traffic);
  expect(await app.readMonitor()).toBe(200);
});

test.for(HEALTHY)('nobody is woken by %s', async ([, scene]) => {
  const { app } = await play(scene);
  expect(app.getPages()).toEqual([]);
  expect(await app.readMonitor()).toBe(200);
  // Declined cards, the approval and a wait list are not even a warning, apart from the dead jobs.
  expect(app.alerts.map(({ message }) => message).join()).not.toMatch(/have died|a person|crawl/);
});
