/** Each published event leaves a receipt, by which `jobs.events` and the API say what it did. */
import { randomUUID } from 'node:crypto';
import { neon } from '@neondatabase/serverless';
import { uuidv7 } from 'uuidv7';
import { beforeEach, expect, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { clearJobs } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const schema = z.object({ order: z.string(), note: z.string().optional() });
const key = ({ order }) => order;
const paid = defineEvent({ type: 'paid', schema, key });
const viewed = defineEvent({ type: 'viewed', schema });
let script;
let error: Error | undefined;
const ship = defineJob({
  type: 'ship',
  on: [paid],
  run: () => {
    if (error) throw error;
  },
});
const waits = defineJob({
  type: 'waits',
  schema,
  run: ({ payload }, ctx) => ctx.waitFor(paid, { key: payload.order }),
});
const remind = defineJob({
  type: 'remind',
  schema,
  cancelOn: [{ event: paid, key }],
  run: () => 1,
});
const flow = defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });
const ALL = [ship, waits, remind, flow];

const app = await useApp({ jobs: ALL });
const { pool, select } = app.database;
const start = (list) =>
  leasehold({ ...NO_GRACE, jobs: list, database: pool, logger: new RecordingLog() });
let jobs: ReturnType<typeof leasehold>;
beforeEach(() => {
  error = undefined;
  jobs = start(ALL);
});

const ORDER = { order: 'key-42', note: 'secret note' };
const LATER = { delay: '1 day' };
const tags = ['user:1'];
async function inJob(run): Promise<void> {
  script = run;
  await jobs.enqueue(flow);
  await jobs.runDue();
}
const listIds = async (filter) => (await jobs.events.list(filter)).events.map(({ id }) => id);

const DOORS = {
  publish: (event, id) => jobs.publish(event, ORDER, { id, tags }),
  'a list': (event, id) => jobs.publish([viewed.event(ORDER), event.event(ORDER, { id, tags })]),
  'a transaction': (event, id) =>
    jobs.transaction(pool, (tx) => jobs.publish(event, ORDER, { id, tags, tx })),
  'a list of queries': (event, id) =>
    jobs.transaction(neon(app.http.connectionString), [event.event(ORDER, { id, tags })]),
  'ctx.publish': (event, id) => inJob((ctx) => ctx.publish(event, ORDER, { id, tags })),
  'a step': (event, id) =>
    inJob((ctx) => ctx.publish('tell', [viewed.event(ORDER), event.event(ORDER, { id, tags })])),
  HTTP: async ({ type }, id) => {
    const body = { id, type, payload: ORDER, tags, ...(type === 'paid' && { key: ORDER.order }) };
    expect(await app.call('POST', '/v1/events', { body })).toMatchObject({ status: 202 });
  },
  SQL: ({ type }, id) =>
    pool.query('select leasehold.publish_event($1, $2, $3, p_key => $4, p_tags => $5)', [
      id,
      type,
      ORDER,
      type === 'paid' ? ORDER.order : null,
      JSON.stringify(tags),
    ]),
};

test.each(Object.entries(DOORS))(
  'an event from %s is found with what it did',
  async (_door, publish) => {
    const waiting = await jobs.enqueue(waits, ORDER);
    const reminder = await jobs.enqueue(remind, ORDER, LATER);
    await jobs.runDue();
    await advanceAllClocks(pool, '1 s');
    const [id, unheard] = [uuidv7(), uuidv7()];
    for (const _ of [1, 2]) await publish(paid, id);
    await publish(viewed, unheard);
    await jobs.runDue();

    const [started] = (await jobs.list(ship)).jobs;
    expect(await jobs.events.get(id)).toEqual({
      id,
      type: 'paid',
      publishedAt: expect.any(Date),
      publishedBy: expect.any(String),
      tags,
      hasKey: true,
      key: 'key-42',
      listeners: [{ type: 'ship', outcome: 'started', jobId: started.id }],
      woke: [{ type: 'waits', jobId: waiting.id }],
      cancelled: [{ type: 'remind', jobId: reminder.id }],
    });
    expect(await jobs.events.get(unheard)).toMatchObject({
      type: 'viewed',
      tags,
      hasKey: false,
      listeners: [],
    });
    expect(JSON.stringify(await select('select * from leasehold.published_events'))).not.toMatch(
      /key-42|secret/,
    );
  },
);

test('a rolled-back event leaves no receipt, and neither does a step of a cancelled job', async () => {
  const failing = jobs.transaction(pool, async (tx) => {
    await jobs.publish(paid, ORDER, { tx });
    throw new Error('Rolled back.');
  });
  await expect(failing).rejects.toThrow('Rolled back.');
  await inJob(async (ctx) => {
    await ctx.step('cancel', () => jobs.cancelMany({ where: { type: flow } }));
    await ctx.publish('tell', viewed, ORDER);
  });
  expect(await listIds()).toEqual([]);
});

test('a job that is retried publishes one event, and a retried listener stays started', async () => {
  error = new PermanentError('Down.');
  await inJob(async (ctx) => {
    await ctx.publish('tell', paid, ORDER);
    if (error) throw error;
  });
  error = undefined;
  for (const type of [flow, ship])
    expect((await jobs.retryMany({ where: { type } })).count).toBe(1);
  await jobs.runDue();
  expect((await jobs.events.list()).events).toMatchObject([
    { listeners: [{ outcome: 'started' }] },
  ]);
});

test("another deployment's listener is pending, started, and then deleted", async () => {
  await jobs.runDue();
  const { id } = await start([]).publish(paid, ORDER);
  const getListeners = async () => (await jobs.events.get(id))?.listeners;
  expect(await getListeners()).toMatchObject([{ type: 'ship', outcome: 'pending' }]);
  await jobs.runDue();
  const [{ jobId, outcome }] = await getListeners();
  expect(outcome).toBe('started');
  await jobs.delete(jobId);
  expect(await getListeners()).toEqual([{ type: 'ship', outcome: 'no_job', jobId: undefined }]);
});

test('a listener that a deploy has added shows once a repeat has reached it', async () => {
  const { id } = await jobs.publish(viewed, ORDER);
  jobs = start([defineJob({ type: 'count', on: [viewed], run: () => 1 })]);
  expect((await jobs.events.get(id))?.listeners).toEqual([]);
  await jobs.publish(viewed, ORDER, { id });
  expect((await jobs.events.get(id))?.listeners).toMatchObject([
    { type: 'count', outcome: 'started' },
  ]);
});

test('a cancel is credited only to an event that is sure to have caused it', async () => {
  const publish = async () => {
    await advanceAllClocks(pool, '1 s');
    return (await start([]).publish(paid, ORDER)).id;
  };
  const getCancelled = async (id) =>
    (await jobs.events.get(id))?.cancelled.map(({ jobId }) => jobId);
  const before = await publish();
  await advanceAllClocks(pool, '1 s');
  const job = await jobs.enqueue(remind, ORDER, LATER);
  await jobs.cancel(await jobs.enqueue(remind, ORDER, LATER));
  const cause = await publish();
  await jobs.runDue();
  const after = await publish();
  await jobs.runDue();
  await advanceAllClocks(pool, '1 s');
  await jobs.enqueue(remind, ORDER, LATER);
  const rivals = await jobs.publish([paid.event(ORDER), paid.event(ORDER)]);
  await jobs.runDue();
  const ids = [before, cause, after, ...rivals.map(({ id }) => id)];
  expect(await Promise.all(ids.map(getCancelled))).toEqual([[], [job.id], [], [], []]);
});

test('a list is in the order of time, whatever the ids, and filters by type, key and tag', async () => {
  const ids: string[] = [];
  for (const [event, order, tag] of [
    [viewed, '1', 'a'],
    [paid, '1', 'a'],
    [viewed, '2', 'b'],
    [paid, '2', 'a'],
    [paid, '1', 'b'],
  ]) {
    await advanceAllClocks(pool, '1 s');
    const id = event === viewed ? randomUUID() : uuidv7();
    ids.push((await jobs.publish(event, { order }, { id, tags: [tag] })).id);
  }
  const listAll = async (filter) => {
    const found: number[] = [];
    let cursor: string | undefined;
    do {
      const page = await jobs.events.list({ ...filter, limit: 1, cursor });
      found.push(...page.events.map(({ id }) => ids.indexOf(id)));
      cursor = page.nextCursor;
    } while (cursor !== undefined);
    return found;
  };
  expect(await listAll({})).toEqual([4, 3, 2, 1, 0]);
  expect(await listAll({ type: 'viewed' })).toEqual([2, 0]);
  expect(await listAll({ type: paid, key: '1' })).toEqual([4, 1]);
  expect(await listAll({ tag: 'a' })).toEqual([3, 1, 0]);
  expect(await listAll({ type: paid, key: '1', tag: 'a' })).toEqual([1]);
});

test('bad input gets an error that names the cause', async () => {
  expect(await jobs.events.get(uuidv7())).toBeUndefined();
  await expect(jobs.events.get('42')).rejects.toThrow('UUID');
  await expect(jobs.publish(viewed, ORDER, { id: '42' })).rejects.toThrow('UUID');
  await expect(jobs.events.list({ key: '1' })).rejects.toThrow('together with "type"');
  await expect(jobs.events.list({ tag: undefined })).rejects.toThrow('"tag" is undefined');
  await expect(jobs.events.list({ cursor: 'x' })).rejects.toThrow('cursor');
});

test('after an erasure by tag, no receipt has that tag, also if a job still needs the event', async () => {
  await jobs.enqueue(waits, ORDER, { ...LATER, tags });
  await jobs.publish([paid.event(ORDER, { tags }), viewed.event(ORDER, { tags: ['x', ...tags] })]);
  const other = await jobs.publish(viewed, ORDER, { tags: ['user:2'] });
  await jobs.deleteMany({ where: { tag: 'user:1' } });
  expect(await listIds()).toEqual([other.id]);
  await clearJobs(pool);
  expect(await listIds()).toEqual([]);
});

test('a receipt is kept as long as finished jobs, so the table stays flat', async () => {
  await jobs.queues.configure(ship, { retention: '10 days' });
  const sizes: number[] = [];
  for (let round = 0; round < 6; round += 1) {
    await jobs.publish([viewed.event(ORDER), viewed.event(ORDER)]);
    await advanceAllClocks(pool, '4 days');
    await pool.query('select leasehold.retain(2000, 24)');
    sizes.push((await listIds()).length);
  }
  expect(sizes).toEqual([2, 4, 4, 4, 4, 4]);
});

test('over HTTP, reading needs the scope read on all queues', async () => {
  const { id } = await jobs.publish(paid, ORDER);
  for (const path of [`/v1/published-events/${id}`, '/v1/published-events?type=paid&key=key-42']) {
    expect((await app.call('GET', path, { scope: 'outbox' })).status).toBe(403);
    expect((await app.call('GET', path, { scope: 'read', queues: ['ship'] })).status).toBe(403);
    const { body } = await app.call('GET', path, { scope: 'read' });
    expect(body.events?.[0] ?? body).toMatchObject({ id, listeners: [{ outcome: 'started' }] });
  }
  expect((await app.call('GET', `/v1/published-events/${uuidv7()}`)).status).toBe(404);
  expect((await app.call('GET', `/v1/outbox/events/${id}`)).body.detail).toContain(
    '/v1/published-events',
  );
});
