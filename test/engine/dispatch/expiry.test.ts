/** Covers leasehold.expire_jobs, leasehold.expiries and leasehold.paused_queues_to_reap, without a sweep or later traffic. */
import { beforeEach, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { useDatabase } from '../../support/fixture.ts';
import { addJob, claimJob, claimJobs } from '../../support/sql/lease-core.ts';
import { createFunctionHost } from './support/function-host.ts';
import type { FunctionHost } from './support/function-host.ts';

const code = defineJob({ type: 'code', expiresIn: '2 min', run: () => 'sent' });
const parent = defineJob({
  type: 'parent',
  run: async (_job, ctx) => {
    await ctx.spawn('children', [code.job()]);
    return await ctx.join('children', { onDeadChild: 'continue' });
  },
});
const waiter = defineJob({
  type: 'waiter',
  expiresIn: '1 min',
  run: async (_job, ctx) => (await ctx.waitFor('reply', { timeout: '2 min' })) ?? 'timed out',
});

const db = await useDatabase({ clock: 'shared' });
let host: FunctionHost;
beforeEach(async () => {
  host = createFunctionHost(db, { jobs: [code, parent, waiter], sweepMs: null });
  await host.call('PUT', '/v1/queues/code', { body: {} });
});

const EXPIRED = { state: 'cancelled', reason: 'expired' };
const pass = (seconds: number) => host.pass(seconds * 1000, { cron: false });
const read = async (id: string) => (await host.call('GET', `/v1/jobs/${id}`)).body;
const pause = (queue: string) =>
  callValue(host.deps.sql, 'set_queue_paused', { queue, paused: true, actor: 'ada' });

async function add(type: string, options = {}): Promise<string> {
  const added = await host.call('POST', '/v1/jobs', {
    body: { queue: type, type, payload: null, ...options },
  });
  expect(added.status).toBe(201);
  return String(added.body['id']);
}

/** Lets another worker hold a job of the queue for ten minutes. */
async function occupy(settings: object, options = {}): Promise<void> {
  await host.call('PUT', '/v1/queues/code', { body: settings });
  await host.settle();
  await addJob(host.deps.sql, { queue: 'code', ...options });
  await claimJobs(host.deps.sql, {
    queue: 'code',
    owner: 'other',
    claim_id: crypto.randomUUID(),
    lease_seconds: 600,
  });
}

test.each([
  ['in a paused queue', () => pause('code'), {}],
  ['behind a concurrency limit', () => occupy({ concurrency: 1 }), {}],
  ['behind a rate limit', () => occupy({ rate_limit_units: 1, rate_limit_per_ms: 3_600_000 }), {}],
  ['behind its ordering key', () => occupy({}, { ordering_key: 'k' }), { ordering_key: 'k' }],
  ['in a queue that has no worker', () => undefined, { queue: 'elsewhere', type: 'elsewhere' }],
])('a job expires on time %s', async (_, block, options) => {
  await block();
  await pass(5);
  const id = await add('code', { ...options, expires_in_seconds: 10 });
  await pass(9);
  expect(await read(id)).toMatchObject({ state: 'queued' });
  await pass(2);
  expect(await read(id)).toMatchObject(EXPIRED);
});

test(
  'a parent goes on when its child expires in a paused queue, and then the database can sleep',
  { tags: 'slow' },
  async () => {
    await pause('code');
    const id = await add('parent');
    await pass(122);
    expect(await read(id)).toMatchObject({ state: 'succeeded', result: [{ state: 'cancelled' }] });
    await pass(60);
    expect(await host.requests(() => pass(3600))).toBe(0);
  },
);

test.each([
  ['is dead after its last attempt', { max_attempts: 1 }, { state: 'dead' }],
  ['expires when its lease has ended', { expires_in_seconds: 5 }, EXPIRED],
])('a job whose worker dies in a paused queue %s', async (_, options, end) => {
  await host.app.backgroundDone();
  const id = await addJob(host.deps.sql, { queue: 'code', ...options });
  await claimJob(host.deps.sql, 'code');
  await pause('code');
  await pass(29);
  expect(await read(id)).toMatchObject({ state: 'running' });
  await pass(3);
  expect(await read(id)).toMatchObject(end);
});

test('a job that waits does not expire, and a pause does not extend the time-out of its wait', async () => {
  const id = await add('waiter');
  await pass(5);
  await pause('waiter');
  await pass(180);
  expect(await host.requests(() => pass(3600))).toBe(0);
  await db.pool.query(`select leasehold.signal($1, 'reply', '"late"')`, [id]);
  await host.call('POST', '/v1/queues/waiter/resume', { body: {} });
  await pass(2);
  expect(await read(id)).toMatchObject({ state: 'succeeded', result: 'timed out' });
});

test(
  'a job that cannot be ended delays no other expiry, and is tried again',
  { tags: 'slow' },
  async () => {
    const { pool } = db;
    await pause('code');
    const [broken, other] = [await add('code'), await add('code')];
    await pool.query(
      `alter table leasehold.job_events add constraint broken check (job_id <> '${broken}') not valid`,
    );
    await pass(125);
    expect([await read(broken), await read(other)]).toMatchObject([
      { state: 'scheduled' },
      EXPIRED,
    ]);
    expect(await host.requests(() => pass(30))).toBe(0);
    await pool.query('alter table leasehold.job_events drop constraint broken');
    await pass(30);
    expect(await read(broken)).toMatchObject(EXPIRED);
  },
);
