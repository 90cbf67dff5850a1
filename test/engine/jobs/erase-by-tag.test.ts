/** An erasure by tag reaches events and orphans, and reports what it has to leave. */
import { describe, expect, test } from 'vitest';

import {
  defineEvent,
  defineJob,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { relay } from '../outbox/support/outbox.ts';

const db = await useDatabase();

const ADDRESS = 'ada@example.com';
const tags = ['user:42'];
const where = { tag: 'user:42' };
const schema = unchecked();
const outbox = { aggregateType: 'user', aggregateId: () => '1' };
const moved = defineEvent({ type: 'moved', schema, outbox });
const paid = defineEvent({ type: 'paid', schema, key: () => 'k' });

const mail = defineJob({ type: 'mail', schema, run: () => undefined });
const signUp = defineJob({
  type: 'sign-up',
  schema,
  run: async ({ payload }, ctx) => (await ctx.enqueue(mail, payload, { delay: '3 days' })).id,
});
const doomed = defineJob({
  type: 'doomed',
  schema,
  run: () => Promise.reject(new PermanentError('No.')),
});
const child = defineJob({
  type: 'child',
  schema,
  run: async ({ payload }, ctx) => {
    await ctx.spawn('child', [doomed.job(payload)]);
  },
});
const parent = defineJob({
  type: 'parent',
  schema,
  run: async ({ payload }, ctx) => {
    await ctx.spawn('child', [child.job(payload)]);
  },
});
const announce = defineJob({
  type: 'announce',
  schema,
  run: async ({ payload }, ctx) => {
    await ctx.publish('moved', moved, payload, { tags });
  },
});
const waiter = defineJob({
  type: 'waiter',
  run: async (_job, ctx) => {
    await ctx.waitFor(paid, { key: 'k' });
  },
});

const createJobs = (...more) =>
  leasehold({
    ...NO_GRACE,
    database: db.pool,
    logger: new RecordingLog(),
    jobs: [mail, signUp, doomed, child, parent, announce, waiter, ...more],
  });
const send = () => relay(db.sql, { publish: () => Promise.resolve({ outcome: 'published' }) });

async function findTables(text) {
  const { rows } = await db.pool.query(
    `select tablename from pg_tables where schemaname = 'leasehold'
       and strpos(query_to_xml(format('select t::text from leasehold.%I t', tablename), true, false, '')::text, $1) > 0`,
    [text],
  );
  return rows.map((row) => row.tablename);
}

describe.each([{}, { expectedCount: 0 }])(
  'an outbox event without listeners, with %o',
  (options) => {
    test('S2.5 is reported until it is sent, and then erased, unlike the events of others', async () => {
      const jobs = createJobs();
      await db.pool.query(`select leasehold.take_outbox('')`);
      const { id } = await jobs.publish(moved, ADDRESS, { tags });
      await jobs.publish(moved, 'bob@example.com', { tags: ['user:7'] });
      expect((await jobs.deleteMany({ where }, options)).results).toEqual([
        { id, outcome: 'event_not_sent' },
      ]);
      await send();
      expect((await jobs.deleteMany({ where }, options)).results).toEqual([]);
      expect([...(await findTables(ADDRESS)), ...(await findTables('user:42'))]).toEqual([]);
      expect(await findTables('bob@example.com')).toEqual(['outbox_events']);
    });
  },
);

test('S2.5 a counted erasure reaches an event that a step has published', async () => {
  const jobs = createJobs();
  await jobs.enqueue(announce, ADDRESS, { tags });
  await jobs.runDue();
  await send();
  expect(await jobs.deleteMany({ where }, { expectedCount: 1 })).toMatchObject({
    count: 1,
    results: [],
  });
  expect(await findTables(ADDRESS)).toEqual([]);
});

test('S2.5 an event that a job is waiting for is reported', async () => {
  const jobs = createJobs();
  await jobs.enqueue(waiter);
  await jobs.runDue();
  const { id } = await jobs.publish(paid, ADDRESS, { tags });
  expect((await jobs.deleteMany({ where })).results).toEqual([{ id, outcome: 'event_awaited' }]);
});

test('S2.5 a dead grandchild is erased after retention has deleted its ancestors', async () => {
  const jobs = createJobs();
  const { id } = await jobs.enqueue(parent, ADDRESS, { tags });
  await jobs.runDue();
  await advanceAllClocks(db.pool, '8 days');
  await db.pool.query('select leasehold.retain(100, 24)');
  expect([await jobs.get(id), await findTables(ADDRESS)]).toEqual([undefined, ['jobs']]);
  await jobs.deleteMany({ where });
  expect(await findTables(ADDRESS)).toEqual([]);
});

test('S2.5 an untagged job that an erased job has added is reported, and left as it is', async () => {
  const jobs = createJobs();
  const added = await jobs.enqueue(signUp, ADDRESS, { tags });
  await jobs.runDue();
  const id = (await jobs.get(added.id)).result;
  expect(await jobs.deleteMany({ where })).toMatchObject({
    count: 1,
    results: [{ id, outcome: 'untagged' }],
  });
  expect(await jobs.get(id)).toMatchObject({ state: 'scheduled', payload: ADDRESS });
});

test('S2.5 an app without a target erases an outbox event at once', async () => {
  const jobs = createJobs();
  await jobs.publish(moved, ADDRESS, { tags });
  expect((await jobs.deleteMany({ where })).results).toEqual([]);
  expect(await findTables(ADDRESS)).toEqual([]);
});

test('an event stays for an unfinished job with its tag, which waits for it later', async () => {
  const jobs = createJobs();
  const job = await jobs.enqueue(waiter, undefined, { tags, delay: '1 day' });
  const { id } = await jobs.publish(paid, ADDRESS, { tags });
  expect((await jobs.deleteMany({ where })).results).toContainEqual({
    id,
    outcome: 'event_awaited',
  });
  await advanceAllClocks(db.pool, '1 day');
  await jobs.runDue();
  expect(await jobs.get(job.id)).toMatchObject({ state: 'succeeded' });
  expect((await jobs.deleteMany({ where })).results).toEqual([]);
  expect(await findTables(ADDRESS)).toEqual([]);
});

describe.each([
  ['a step', (ctx, events) => ctx.publish('tell', events)],
  ['ctx.publish', (ctx, events) => ctx.publish(events)],
  ['jobs.publish', (_ctx, events, jobs) => jobs.publish(events)],
  [
    'ctx.transaction',
    (ctx, events) => ctx.transaction('tell', db.pool, (tx) => ctx.publish(events, { tx })),
  ],
])('untagged events from %s', (_, publish) => {
  test.each([false, true])('S2.5 are reported and left (a listener: %s)', async (hasListener) => {
    const teller = defineJob({
      type: 'teller',
      run: async (_job, ctx) => {
        await publish(ctx, [moved.event(ADDRESS), paid.event(ADDRESS)], jobs);
      },
    });
    const listener = defineJob({ type: 'listener', on: [moved], queue: 'elsewhere' });
    const jobs = createJobs(teller, ...(hasListener ? [listener] : []));
    await jobs.enqueue(teller, undefined, { tags });
    await jobs.runDue();
    await jobs.publish(moved, 'bob@example.com');
    const ids = await db.select(
      `select id from leasehold.outbox_events where version = 1 union select id from leasehold.keyed_events
       union select id from leasehold.jobs where type = 'listener' and added_by is not null order by 1`,
    );
    expect(ids).toHaveLength(hasListener ? 3 : 2);
    expect((await jobs.deleteMany({ where })).results).toEqual(
      ids.map((id) => ({ id, outcome: 'untagged' })),
    );
    expect(await findTables(ADDRESS)).toEqual(
      expect.arrayContaining(['keyed_events', 'outbox_events']),
    );
  });
});
