/** What each host bills for ordinary work. Time is simulated, so the counts don't depend on the machine's load. */
import { beforeEach, expect, test, vi } from 'vitest';

import { defineJob, defineLimit } from '../../../../functions/package/index.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { HOSTS } from './hosts.ts';
import { BREAKPOINT, createWorld } from './world.ts';

vi.mock('cloudflare:workers', () => import('../../../support/cloudflare-workers.ts'));
vi.setConfig({ testTimeout: 180_000 });

const JOBS = 10;
/** With this gap, watchdogs fire between jobs. A poll that meets a poked job before its claim would launch a second worker. */
const GAP_MS = 7000;
const rate = { units: 1, per: '2 s' } as const;
const limit = defineLimit({ name: 'api', rate });
const plain = defineJob({ type: 'plain', run: () => 1 });
const parent = defineJob({ type: 'parent', run: (_, ctx) => ctx.call('child', plain) });
const rated = defineJob({ type: 'rated', rateLimit: rate, run: () => 1 });
const limited = defineJob({ type: 'limited', limit, run: () => 1 });
const LOADS = {
  'plain jobs': { job: plain, isList: false },
  calls: { job: parent, isList: false },
  "jobs behind a queue's rate": { job: rated, isList: true },
  'jobs behind a shared rate': { job: limited, isList: true },
};

const db = await useDatabase();
await db.pool.query(BREAKPOINT);

beforeEach(() => {
  vi.unstubAllEnvs();
  vi.stubEnv('LEASEHOLD_SAFETY_SWEEP_MINUTES', 'off');
});

// The counts include the watchdogs, and the pokes of a list that its rate turns away. Some also depend on the random start
// times and choice of runners. Those bounds leave some room, but less than one more call per job.
test.for([
  ['Cloudflare', 'plain jobs', { invocations: 10, objectRequests: 34, writes: 20 }],
  ['Cloudflare', 'calls', { invocations: 30, objectRequests: 78, writes: 40 }],
  [
    'Cloudflare',
    "jobs behind a queue's rate",
    { invocations: 16, objectRequests: 48, writes: 33, dispatcherMs: 7000 },
  ],
  [
    'Cloudflare',
    'jobs behind a shared rate',
    { invocations: 16, objectRequests: 57, writes: 43, dispatcherMs: 9000 },
  ],
  ['Lambda', 'plain jobs', { invocations: 10 }],
  ['Lambda', 'calls', { invocations: 30 }],
  ['Lambda', "jobs behind a queue's rate", { invocations: 21 }],
  ['Vercel Queues', 'plain jobs', { invocations: 16 }],
  ['Vercel Queues', 'calls', { invocations: 38 }],
  ['Vercel Queues', "jobs behind a queue's rate", { invocations: 70 }],
] as const)('on %s, ten %s cost at most %o', async ([host, load, most]) => {
  const { job, isList } = LOADS[load];
  const world = await createWorld(db, 2);
  const { bill, start, log } = world;
  const jobs = await HOSTS[host].deploy(world, {
    jobs: [plain, parent, rated, limited],
    limits: [limit],
    logger: log,
  });
  await world.runUntil(start + 20_000);
  const before = { ...bill };
  const all = Array.from({ length: JOBS }, () => job.job());
  for (const [at, list] of (isList ? [all] : all.map((one) => [one])).entries())
    world.after(at * GAP_MS, () => void jobs.enqueue(list), 'script');
  await world.runUntil(start + 300_000);

  const finished = await db.pool.query('select from leasehold.finished_jobs');
  expect(finished.rowCount).toBe(job === parent ? 2 * JOBS : JOBS);
  for (const [name, bound] of Object.entries(most) as [keyof typeof bill, number][])
    expect.soft(bill[name] - before[name], name).toBeLessThanOrEqual(bound);
});
