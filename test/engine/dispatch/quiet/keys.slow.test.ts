/** What the end of a job with a key wakes. The app is quiet, so nothing else makes up for a missing wake-up. */
import { beforeEach, expect, test, vi } from 'vitest';

import { defineJob, defineLimit, unchecked } from '../../../../functions/package/index.ts';
import type { EnqueueOptions, Job } from '../../../../functions/package/index.ts';
import { webTimer } from '../../../../shared/lib/web-ports.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { HOSTS } from './hosts.ts';
import { BREAKPOINT, createWorld } from './world.ts';

vi.mock('cloudflare:workers', () => import('../../../support/cloudflare-workers.ts'));
vi.setConfig({ testTimeout: 180_000 });

const db = await useDatabase();
await db.pool.query(BREAKPOINT);

let starts: number[];
beforeEach(() => {
  vi.unstubAllEnvs();
  vi.stubEnv('LEASEHOLD_SAFETY_SWEEP_MINUTES', 'off');
  starts = [];
});

const FUNCTION_HOSTS = ['Cloudflare', 'Lambda', 'Vercel Queues'] as const;
const rate = { units: 1, per: '8 s' } as const;
const limit = defineLimit({ name: 'api', rate });
const key = { orderingKey: 'key' };

async function work(ms: number): Promise<void> {
  starts.push(Date.now());
  await webTimer.sleep(ms);
}
/** The payload is how long the job takes. */
const define = (options = {}) =>
  defineJob({
    type: 'job',
    schema: unchecked<number>(),
    ...options,
    run: ({ payload }) => work(payload),
  });

/** Deploys an app, and lets it come to rest. */
async function deploy(host: keyof typeof HOSTS, job: Job<string, number>) {
  const world = await createWorld(db, 1);
  const jobs = await HOSTS[host].deploy(world, { jobs: [job], limits: [limit], logger: world.log });
  await world.runUntil(world.start + 20_000);
  const add = (afterMs: number, ms: number, options?: EnqueueOptions) =>
    world.after(afterMs, () => void jobs.enqueue([job.job(ms, options)]), 'script');
  return { world, add, pass: (ms: number) => world.runUntil(Date.now() + ms) };
}

const onEachHost = <Case>(cases: readonly Case[]) =>
  FUNCTION_HOSTS.flatMap((host) => cases.map((one) => ({ host, ...one })));

test.for(
  onEachHost([
    { what: 'short jobs', job: define(), ms: 20 },
    { what: 'long jobs', job: define(), ms: 1200 },
    { what: 'jobs under a limit', job: define({ concurrency: 5 }), ms: 20 },
  ]),
)('on $host, $what with keys of their own wake no dispatcher', async ({ host, job, ms }) => {
  const { world, add, pass } = await deploy(host, job);
  const statements = vi.spyOn(world.sql, 'query');
  // All of them end before the first watchdog fires.
  for (let at = 0; at < 6; at += 1) add(at * 3000, ms, { orderingKey: `key ${at}` });
  await pass(20_000);
  expect(starts).toHaveLength(6);
  const polls = statements.mock.calls.filter(([text]) => text.includes('leasehold.next_wake('));
  expect(polls.length).toBe(0);
});

interface Successor {
  readonly what: string;
  readonly job: Job<string, number>;
  /** How long each job takes. */
  readonly ms?: number;
  /** The options of each job. The later ones are added while the first one runs. */
  readonly options: readonly EnqueueOptions[];
  /** When the last job may start, counted from the start of the first. */
  readonly dueMs?: number;
}
const replace = { dedupKey: 'key', onDuplicate: 'replace' } as const;
const batch = defineJob({
  type: 'job',
  schema: unchecked<number>(),
  batchSize: 5,
  runBatch: () => work(900),
});
const SUCCESSORS: readonly Successor[] = [
  { what: 'is due', job: define(), options: [key, key] },
  { what: 'follows a long job', job: define(), ms: 3000, options: [key, key] },
  { what: 'follows a batch', job: batch, options: [key, key] },
  { what: 'is delayed', job: define(), options: [key, { ...key, delay: '7 s' }], dueMs: 7000 },
  {
    what: "is behind its queue's rate",
    job: define({ rateLimit: rate }),
    options: [key, key],
    dueMs: 8000,
  },
  { what: 'is behind a shared rate', job: define({ limit }), options: [key, key], dueMs: 8000 },
  {
    what: 'shares its key with two others',
    job: define({ orderingKey: () => 'key', keyConcurrency: 2 }),
    options: [{}, {}, {}],
  },
  {
    what: "is a tenant's",
    job: define({ fairShare: () => 'tenant', keyConcurrency: 1 }),
    options: [{}, {}],
  },
  { what: 'is a replacement', job: define(), options: [replace, replace] },
  { what: 'is under a limit', job: define({ concurrency: 5 }), ms: 3000, options: [key, key] },
  {
    what: 'is a replacement under a limit',
    job: define({ concurrency: 5 }),
    ms: 3000,
    options: [replace, replace],
  },
  {
    what: 'is behind a rate and under a limit',
    job: define({ concurrency: 5, rateLimit: rate }),
    options: [key, key],
    dueMs: 8000,
  },
];

test.for(onEachHost(SUCCESSORS))(
  "on $host, a key's next job starts on time if it $what",
  async ({ host, job, ms = 900, options, dueMs = ms }) => {
    const { add, pass } = await deploy(host, job);
    add(0, ms, options[0]);
    while (starts.length === 0) await pass(50);
    for (const next of options.slice(1)) add(0, ms, next);
    await pass(120_000);
    expect(starts).toHaveLength(options.length);
    // The watchdog would take 30 s.
    expect(Number(starts.at(-1)) - Number(starts[0])).toBeLessThan(dueMs + 3000);
  },
);

test.for(FUNCTION_HOSTS)(
  'on %s, a job that adds its own delayed successor sets the timer',
  async (host) => {
    const job: Job<string, number> = defineJob({
      type: 'job',
      schema: unchecked<number>(),
      run: async ({ payload }, ctx) => {
        await work(payload);
        if (starts.length === 1) await ctx.enqueue(job, payload, { ...key, delay: '7 s' });
      },
    });
    const { add, pass } = await deploy(host, job);
    add(0, 20, key);
    await pass(120_000);
    expect(Number(starts[1]) - Number(starts[0])).toBeLessThan(10_000);
  },
);

test.for(onEachHost([{ delayMs: 0 }, { delayMs: 5000 }]))(
  'on $host, a next job that plain SQL has added with a delay of $delayMs ms needs no call',
  async ({ host, delayMs }) => {
    const { add, pass } = await deploy(host, define());
    add(0, 900, key);
    while (starts.length === 0) await pass(50);
    await db.pool.query(
      `select leasehold.enqueue(leasehold.new_job_id(), 'job', 'job', '0', p_ordering_key => 'key', p_delay_ms => $1)`,
      [delayMs],
    );
    await pass(120_000);
    const mostMs = delayMs === 0 ? 3000 : 35_000 + HOSTS[host].lateMs;
    expect(Number(starts[1]) - Number(starts[0])).toBeLessThan(mostMs);
  },
);
