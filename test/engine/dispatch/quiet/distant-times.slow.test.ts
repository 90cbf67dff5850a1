/** Due times that are days or years away. No host sweeps here, so only the chain of wake-ups can start such a job. */
import { beforeEach, describe, expect, test, vi } from 'vitest';

import type { Jobs } from '../../../../functions/app/jobs-types.ts';
import { defineJob, unchecked } from '../../../../functions/package/index.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { deployLambdaContainers, HOSTS } from './hosts.ts';
import { BREAKPOINT, createWorld } from './world.ts';
import type { World } from './world.ts';

vi.mock('cloudflare:workers', () => import('../../../support/cloudflare-workers.ts'));
vi.setConfig({ testTimeout: 180_000 });

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** For a cold start and a few statements. */
const SLACK_MS = 5000;

const db = await useDatabase();
await db.pool.query(BREAKPOINT);

/** How late each job started, in milliseconds. */
let delays: number[];
const remind = defineJob({
  type: 'remind',
  schema: unchecked<number>(),
  run: ({ payload: dueAt }) => void delays.push(Date.now() - dueAt),
});
const getOptions = ({ log }: World) => ({
  jobs: [remind],
  logger: log,
  access: () => ({ name: 'ada', scopes: 'everything' }) as const,
});

beforeEach(() => {
  delays = [];
  vi.unstubAllEnvs();
  vi.stubEnv('LEASEHOLD_SAFETY_SWEEP_MINUTES', 'off');
});

describe.each(['Cloudflare', 'Lambda', 'Vercel Queues'] as const)('on %s', (name) => {
  const host = HOSTS[name];

  test.each([
    ['a month away, a minute apart', 1, (index: number) => 30 * DAY_MS + index * 60_000],
    ['spread over ten years', 1, (index: number) => (index + 1) * 18 * DAY_MS],
    ['spread over six days', 52, (index: number) => 3 * HOUR_MS + index * 42 * 60_000],
  ])('200 due times, %s, leave at most %i wake-ups', async (_case, most, getDelay) => {
    const world = await createWorld(db, 1);
    const jobs = await host.deploy(world, getOptions(world));
    for (let index = 0; index < 200; index += 1)
      addJob(world, jobs, 20_000 + index * 1000, getDelay(index));
    await world.runUntil(world.start + 600_000);
    expect((await db.pool.query('select from leasehold.jobs')).rowCount).toBe(200);
    expect(world.countWakeUps()).toBeGreaterThan(0);
    expect(world.countWakeUps()).toBeLessThanOrEqual(most);
  });

  // The world starts on the hour, so these fall on a rounded time, just after one, just before one, and far from one.
  test.each([0, 3000, 15_000, HOUR_MS - 1000, 7.5 * HOUR_MS])(
    'a job that is due in a month and %i ms starts on time',
    async (extraMs) => {
      const world = await createWorld(db, extraMs);
      const jobs = await host.deploy(world, getOptions(world));
      addJob(world, jobs, 20_000, 30 * DAY_MS + extraMs);
      await world.runUntil(world.start + 32 * DAY_MS);
      expectOnTime(1, host.lateMs);
      expect(world.countWakeUps()).toBe(0);
    },
  );

  test('an earlier distant time that is requested after a later one is kept, and so is the later one', async () => {
    const world = await createWorld(db, 2);
    const jobs = await host.deploy(world, getOptions(world));
    for (const [index, days] of [30.3, 9.6, 3.2, 0.4].entries())
      addJob(world, jobs, 20_000 * (index + 1), days * DAY_MS);
    await world.runUntil(world.start + 32 * DAY_MS);
    expectOnTime(4, host.lateMs);
    expect(world.countWakeUps()).toBe(0);
  });
});

test('on Lambda, the distant jobs of two containers share schedules, and all start on time', async () => {
  const world = await createWorld(db, 3);
  const createContainer = deployLambdaContainers(world, getOptions(world));
  const [first, second] = [createContainer(), createContainer()];
  addJob(world, first, 20_000, 30.3 * DAY_MS);
  addJob(world, second, 20_000, 30.2 * DAY_MS);
  await world.runUntil(world.start + HOUR_MS);
  expect(world.countWakeUps()).toBe(1);
  // The schedule that both containers remember has fired by then.
  addJob(world, second, 7 * DAY_MS, 12.7 * DAY_MS);
  addJob(world, first, 7 * DAY_MS, 7.5 * DAY_MS);
  await world.runUntil(world.start + 32 * DAY_MS);
  expectOnTime(4, HOSTS.Lambda.lateMs);
});

test('on Lambda, 200 calls of POST /v1/wake with distant times create one schedule', async () => {
  const world = await createWorld(db, 4);
  const jobs = deployLambdaContainers(world, getOptions(world))();
  const statuses: number[] = [];
  const wake = async (time: number): Promise<void> => {
    const event = {
      version: '2.0',
      rawPath: '/leasehold/v1/wake',
      rawQueryString: '',
      headers: {
        host: 'shop.test',
        origin: 'https://shop.test',
        'content-type': 'application/json',
      },
      body: JSON.stringify({ next_due_at: new Date(time) }),
      isBase64Encoded: false,
      requestContext: { http: { method: 'POST' } },
    };
    const response = await jobs.api(event, { getRemainingTimeInMillis: () => 30_000 } as never);
    statuses.push((response as { statusCode: number }).statusCode);
  };
  for (let index = 1; index <= 200; index += 1)
    world.after(20_000 + index * 1000, () => void wake(Date.now() + index * 18 * DAY_MS), 'script');
  await world.runUntil(world.start + 600_000);
  expect(statuses).toEqual(Array(200).fill(202));
  expect(world.countWakeUps()).toBe(1);
});

/** In `afterMs`, enqueues a job that is due `dueMs` after the start of the world. */
function addJob(world: World, jobs: Jobs, afterMs: number, dueMs: number): void {
  const dueAt = world.start + Math.round(dueMs);
  world.after(
    afterMs,
    () => void jobs.enqueue(remind, dueAt, { runAt: new Date(dueAt) }),
    'script',
  );
}

function expectOnTime(count: number, lateMs: number): void {
  expect(delays).toHaveLength(count);
  expect(delays.filter((ms) => ms < 0 || ms > lateMs + SLACK_MS)).toEqual([]);
}
