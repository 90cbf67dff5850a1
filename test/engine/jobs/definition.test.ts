/** What the definition of a job says holds on every way in. */
import { beforeEach, describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { useApp } from '../../support/app.ts';
import { withCli } from '../../support/with-cli.ts';
import { advanceAllClocks, advanceAllClocksTo } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const YEARLY = '0 3 1 1 *';
const schema = z.object({ id: z.string() });
const sync = defineJob({
  type: 'sync',
  schema,
  priority: 'high',
  maxAttempts: 7,
  maxErrors: 3,
  maxCrashes: 2,
  orderingKey: ({ id }) => `order-${id}`,
  dedupKey: ({ id }) => `dedup-${id}`,
  concurrency: 3,
  rateLimit: { units: 100, per: '1 min' },
  backoff: { initial: '2 s', max: '10 min' },
});
const parent = defineJob({
  type: 'parent',
  schema,
  run: async ({ payload }, { spawn }) => await spawn('child', [sync.job(payload)]),
});
const report = defineJob({
  type: 'report',
  schema,
  priority: 'low',
  uniqueKey: ({ id }) => id,
  cron: [
    { pattern: YEARLY, payload: { id: 'eu' }, name: 'report' },
    { pattern: YEARLY, payload: { id: 'us' }, timeZone: 'America/New_York', name: 'report.us' },
  ],
  run: ({ payload, scheduledAt }) => [payload.id, scheduledAt?.toISOString().slice(4)].join(),
});
const ALL = [sync, parent, report];

const cli = await withCli(await useApp({ jobs: ALL }));
const { api } = cli.client;
const { pool } = cli.app.database;
let jobs: NodeJobs;
beforeEach(async () => {
  jobs = leasehold({
    jobs: ALL,
    queues: { sync: { concurrency: 4 } },
    database: pool,
    logger: new RecordingLog(),
  });
  await jobs.runDue();
});

/** Lets time pass until the schedule has added its next job. */
async function fire(name: string): Promise<string> {
  await advanceAllClocksTo(pool, 'select next_slot_at from leasehold.schedules where name = $1', [
    name,
  ]);
  await jobs.runDue();
  return String((await api.getSchedule({ name }))?.last_job_id);
}

async function schedule(id: string, options = {}): Promise<string> {
  await api.putSchedule({
    name: id,
    cron: '@hourly',
    time_zone: 'UTC',
    type: 'sync',
    payload: { id },
    ...options,
  });
  return await fire(id);
}

describe('priority, attempts and keys of the definition', () => {
  test.each<[string, (id: string) => Promise<string>]>([
    ['enqueue', async (id) => (await jobs.enqueue(sync, { id })).id],
    ['HTTP', async (id) => (await cli.client.enqueue('sync', { id })).id],
    ['schedule', schedule],
    [
      'spawn',
      async (id) => {
        const added = await jobs.enqueue(parent, { id });
        await jobs.runDue();
        return String((await jobs.get(added.id))?.result);
      },
    ],
  ])('hold for %s', async (way, add) => {
    expect(await api.getJob({ id: await add(way) })).toMatchObject({
      priority: 'high',
      max_attempts: 7,
      max_errors: 3,
      max_crashes: 2,
      ordering_key: `order-${way}`,
      dedup_key: `dedup-${way}`,
    });
  });

  const own = { priority: 'normal', orderingKey: 'own' } as const;
  test.each<[string, (id: string) => Promise<string>]>([
    ['a call', async (id) => (await jobs.enqueue(sync, { id }, own)).id],
    [
      'a schedule',
      async (id) => {
        await jobs.schedules.upsert(id, sync, { cron: '@hourly', payload: { id }, ...own });
        return await fire(id);
      },
    ],
  ])('give way to the options of %s', async (way, add) => {
    expect(await api.getJob({ id: await add(way) })).toMatchObject({
      priority: 'normal',
      ordering_key: 'own',
      dedup_key: `dedup-${way}`,
    });
  });

  test('a request can override the priority, but no key', async () => {
    await expect(cli.client.enqueue('sync', { id: 'r' }, own)).rejects.toThrow(
      'ordering_key: differs',
    );
    const { id } = await cli.client.enqueue('sync', { id: 'r' }, { priority: 'normal' });
    for (const added of [id, await schedule('s', { priority: 'normal' })])
      expect(await api.getJob({ id: added })).toMatchObject({ priority: 'normal' });
  });

  test('a key function that returns no text is named', async () => {
    // @ts-expect-error -- a key is a text
    const wrong = defineJob({ type: 'sync', schema, dedupKey: async ({ id }) => id });
    await expect(jobs.enqueue(wrong, { id: '1' })).rejects.toThrow('The dedupKey of "sync"');
  });
});

test('the limits of a definition are those of its queue, and `queues` wins', async () => {
  const { rows } = await pool.query<{ queue: unknown }>(
    `select to_jsonb(q) as queue from leasehold.queues q where name = 'sync'`,
  );
  expect(rows.map(({ queue }) => queue)).toMatchObject([
    {
      concurrency: 4,
      rate_limit_units: 100,
      rate_limit_per_ms: 60_000,
      backoff_initial_ms: 2000,
      backoff_max_ms: 600_000,
    },
  ]);
});

test(
  'a `cron` entry skips overlaps for as long as the code says so',
  { tags: 'slow' },
  async () => {
    const deploy = async (options: object) => {
      const cron = { pattern: '@hourly', ...options };
      const slow = defineJob({ type: 'slow', cron, run: (_job, ctx) => ctx.sleep('nap', '1 day') });
      jobs = leasehold({ jobs: [slow], database: pool, logger: new RecordingLog() });
      await jobs.runDue();
    };
    const countAfterAnHour = async () => {
      await advanceAllClocks(pool, '1 h');
      await jobs.runDue();
      return (await jobs.list({ type: 'slow' })).jobs.length;
    };
    await expect(deploy({ overlap: false })).rejects.toThrow('must be "allow" or "skip"');
    await deploy({ overlap: 'skip' });
    expect([await countAfterAnHour(), await countAfterAnHour()]).toEqual([1, 1]);
    await deploy({});
    expect(await countAfterAnHour()).toBe(2);
  },
);

test('each entry of `cron` adds a job with its payload, which knows its scheduled time', async () => {
  // Between the two slots, the first would be a year after the second.
  await fire('report.us');
  const [eu, us] = [await fire('report'), await fire('report.us')];
  expect(await api.getJob({ id: eu })).toMatchObject({
    priority: 'low',
    result: 'eu,-01-01T03:00:00.000Z',
  });
  expect(await api.getJob({ id: us })).toMatchObject({ result: 'us,-01-01T08:00:00.000Z' });
});

test('the unique key of a definition does not stop its schedules', { tags: 'slow' }, async () => {
  const first = await jobs.enqueue(report, { id: 'asia' });
  await jobs.schedules.upsert('in code', report, { cron: '@hourly', payload: { id: 'asia' } });
  const ids = [await fire('in code'), await fire('in code')];
  expect(new Set([first.id, ...ids]).size).toBe(3);
  for (const id of ids) expect(await api.getJob({ id })).toMatchObject({ unique_key: null });
});

describe('the app does not start with', () => {
  const run = () => undefined;

  test.each([
    { concurrency: 1 },
    { rateLimit: { units: 1, per: '1 s' } },
    { backoff: '1 s' },
    { keyConcurrency: 2 },
    { keyAfterDeath: 'continue' },
  ] as const)('%o on a definition that shares its queue', (setting) => {
    const limited = defineJob({ type: 'a', queue: 'mail', ...setting });
    expect(() => leasehold({ jobs: [limited] })).not.toThrow();
    for (const other of [{}, setting])
      expect(() => leasehold({ jobs: [limited, defineJob({ type: 'mail', ...other })] })).toThrow(
        /of "a" would also apply to "mail".*queues/,
      );
  });

  test.each(['maxErrors', 'maxCrashes'])('a %s of 0', async (name) => {
    const app = leasehold({ jobs: [defineJob({ type: 'a', run, [name]: 0 })], database: pool });
    await expect(app.runDue()).rejects.toThrow('with 1, the first occurrence ends the job');
  });

  test('limits for a queue that no job uses', () => {
    expect(() => leasehold({ jobs: ALL, queues: { synk: {} } })).toThrow('Did you mean "sync"?');
  });

  test('a payload of `cron` that is wrong or missing', () => {
    const cron = { pattern: YEARLY, payload: { id: 1 } };
    // @ts-expect-error -- the payload is typed
    const wrong = defineJob({ type: 'a', schema, run, cron });
    expect(() => leasehold({ jobs: [wrong] })).toThrow(/cron of "a".*payload\.id/);
    // @ts-expect-error -- this job needs a payload
    const missing = defineJob({ type: 'a', schema, run, cron: YEARLY });
    expect(() => leasehold({ jobs: [missing] })).toThrow('does not match the schema');
  });

  test('a misspelt option of `cron` or `debounce`', async () => {
    const cron = { pattern: YEARLY, timezone: 'Europe/Oslo' };
    expect(() => leasehold({ jobs: [defineJob({ type: 'a', run, cron })] })).toThrow('"timezone"');
    const debounce = { key: () => 'a', wait: '5 s', timeout: '1 min' } as const;
    const app = leasehold({ jobs: [defineJob({ type: 'a', run, debounce })], database: pool });
    await expect(app.runDue()).rejects.toThrow('unknown option "debounce.timeout"');
  });

  test.each([
    [{ onDead: 'notify' }, '"onDead" that is not a function'],
    [{ fairShare: 'tenant' }, '"fairShare" that is not a function'],
    [{ on: { type: 'signed.up' } }, '"on" that is not an array'],
  ])('in JavaScript, a definition with %j', async (options, message) => {
    const job = defineJob({ type: 'a', run, ...(options as object) });
    await expect(leasehold({ jobs: [job], database: pool }).runDue()).rejects.toThrow(message);
  });

  test('a job whose import is stale or circular is named as undefined', async () => {
    const app = leasehold({ jobs: [sync], database: pool });
    const missing = undefined as unknown as typeof sync;
    await expect(app.enqueue(missing, { id: 'a' })).rejects.toThrow('restart your dev server');
  });

  test.each([
    [{ uniqueKey: () => 'a' }, '"uniqueKey" is a function'],
    [{ debounce: '5 s' }, 'Write "debounce" like this'],
    [{ debounce: { key: 'a', wait: '5 s', maxwait: '9 s' } }, 'Write "debounce" like this'],
    [{ timeout: '1 min' }, 'Set "timeout" in defineJob'],
    [{ attempts: 3 }, '"attempts" is not an option of enqueue: use id, '],
    [{ run_at: '2030-01-01' }, '"run_at" is not an option'],
    [{ payload: 'unchecked' }, '"payload" is not an option'],
  ])('in JavaScript, a call with %j', async (options, message) => {
    const app = leasehold({ jobs: [sync], database: pool });
    await expect(app.enqueue(sync, { id: 'a' }, options as object)).rejects.toThrow(message);
  });

  test('a misspelt option of a job that this app only adds', async () => {
    const job = defineJob({ type: 'a', ...({ attempts: 3 } as object) });
    const app = leasehold({ jobs: [job], database: pool });
    await expect(app.enqueue(job)).rejects.toThrow('unknown option "attempts"');
  });

  test.each([
    [5, 'The settings of queue "sync" must be an object'],
    [null, 'The settings of queue "sync" must be an object'],
    [
      { backoff: { initial: '1 s', max: '2 s', multiplier: 3 } },
      'The backoff.multiplier of queue "sync" is not a setting: use initial, max, factor, jitter.',
    ],
    [
      { backoff: { initial: '1 min', max: '59 s' } },
      'The backoff.initial of queue "sync" must be at most backoff.max.',
    ],
  ])('in JavaScript, a queue with %j', (settings, message) => {
    const queues = { sync: settings as object };
    expect(() => leasehold({ jobs: [sync], queues })).toThrow(message);
  });

  test('a queue for workers of your own, if its job has a handler here', () => {
    const queues = { a: { delivery: 'pull' } } as const;
    expect(() => leasehold({ jobs: [defineJob({ type: 'a' })], queues })).not.toThrow();
    expect(() => leasehold({ jobs: [defineJob({ type: 'a', run })], queues })).toThrow(
      'The delivery of queue "a" must be "handler"',
    );
  });

  test('two schedules of one name', () => {
    const twice = defineJob({
      type: 'a',
      run,
      cron: [
        { pattern: YEARLY, name: 'a' },
        { pattern: '@daily', name: 'a' },
      ],
    });
    expect(() => leasehold({ jobs: [twice] })).toThrow('is defined twice');
  });
});
