/** Covers `migrations/routines/jobs/collect.sql`, through `jobs.*`. */
import type { PoolClient } from 'pg';
import { afterAll, beforeEach, expect, expectTypeOf, test } from 'vitest';
import * as z from 'zod';

import { processOnce } from '../../../functions/inbox.ts';
import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/testing/run-once.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import { checkRequest } from '../../../shared/jobs/new-job.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { advanceClock } from '../../support/clock.ts';
import { createJobsHarness } from '../../support/jobs-harness.ts';
import { untilBlocked } from '../../support/locks.ts';
import { makeDue } from '../../support/sql/lease-core.ts';

const schema = z.object({
  n: z.number(),
  user: z.string().default('ada'),
  at: z.date().optional(),
  text: z.string().optional(),
});
type Item = z.output<typeof schema>;
const seen = defineEvent({ type: 'seen', schema });
const left = defineEvent({ type: 'left', schema: z.string(), key: (user) => user });
const died: Item[][] = [];
const digest = defineJob({
  type: 'digest',
  schema,
  on: [seen],
  run: async ({ payload }, ctx) => {
    expectTypeOf(payload).toEqualTypeOf<Item[]>();
    if (payload[0]?.text === 'sleep') await ctx.sleep('nap', '1 h');
    if (payload[0]?.text === 'fail') throw new Error('Again.');
    if (payload[0]?.text === 'die') throw new PermanentError('No.');
    return payload;
  },
  onDead: ({ payload }) => died.push(payload),
  collect: { key: ({ user }) => user, size: 3, wait: '1 h' },
  cancelOn: [{ event: left, key: ({ user }) => user }],
});
const feed = defineJob({
  type: 'feed',
  schema: z.enum(['enqueue', 'call', 'undo']),
  run: async ({ payload }, ctx) => {
    if (payload === 'call') await ctx.call('call', digest, { n: 1 });
    if (payload === 'undo') await ctx.step('step', () => 1, { undo: digest.job({ n: 1 }) });
    const added = await ctx.enqueue('add', items(1, 2, 3, 4));
    return added.map(({ id }) => id === added[0]?.id);
  },
});
const { app, jobs, work, stored, wakeUps } = await createJobsHarness([digest, feed]);
const { pool, sql } = app.database;
afterAll(() => app.close());
beforeEach(async () => {
  await pool.query(
    'delete from leasehold.job_state; select leasehold.remove_jobs(array(select id from leasehold.jobs))',
  );
});

const items = (...numbers: number[]) => numbers.map((n) => digest.job({ n }));
const add = (n: number, options = {}) => jobs.enqueue(digest, { n }, options);

/** The numbers in each stored batch, the oldest first. */
async function batches(): Promise<number[][]> {
  const { rows } = await pool.query<{ list: number[] }>(
    `select jsonb_path_query_array(payload, '$[*].n') as list from leasehold.jobs j join leasehold.job_events e on e.job_id = j.id
     where j.type = 'digest' and e.type = 'created' order by e.id`,
  );
  return rows.map(({ list }) => list);
}

async function runNow({ id }: { id: string }) {
  await makeDue(pool, id);
  await work('digest');
  return await jobs.get(id);
}

async function inTransaction(
  use: (tx: PoolClient) => Promise<unknown>,
  level = 'read committed',
  end = 'commit',
) {
  const tx = await pool.connect();
  try {
    await tx.query(`begin isolation level ${level}; select 1`);
    await use(tx);
  } finally {
    await tx.query(end);
    tx.release();
  }
}

test('items from code, HTTP and events fill one batch per key, which is due when it is full', async () => {
  const first = await add(1);
  await jobs.enqueue(digest, { n: 9, user: 'bob' });
  const { body } = await app.call('POST', '/v1/jobs', {
    body: { type: 'digest', payload: { n: 2 } },
  });
  expect(body).toMatchObject({
    id: first.id,
    outcome: 'created',
    run_at: first.runAt.toISOString(),
  });
  expect((await work('digest')).body).toMatchObject({ outcome: 'empty' });
  expect(await jobs.publish(seen, { n: 3, at: new Date(7) })).toMatchObject({
    jobs: [{ id: first.id }],
  });
  await add(4);
  await work('digest');
  const list = [
    { n: 1, user: 'ada' },
    { n: 2, user: 'ada' },
    { n: 3, user: 'ada', at: new Date(7) },
  ];
  expect(await jobs.result(first)).toEqual(list);
  expect(await stored(first.id)).toMatchObject({ collected_items: 3 });
  expect(await batches()).toEqual([[1, 2, 3], [9], [4]]);
});

test('a list fills the open batch first, also as a step and beside other jobs', async () => {
  const [, feeder] = await jobs.enqueue([digest.job({ n: 0 }), feed.job('enqueue')]);
  await work('feed');
  expect(await jobs.result(feeder)).toEqual([true, true, false, false]);
  expect(await batches()).toEqual([
    [0, 1, 2],
    [3, 4],
  ]);
});

test('a repeated statement, id or unique key adds nothing, also after the batch has run', async () => {
  const first = await add(1);
  const job = { ...(await checkRequest(digest.job({ n: 2 }, { uniqueKey: 'u' }))), nonce: 7 };
  const send = () => enqueueBatch(sql, { jobs: [job], actor: 'test' });
  const created = [{ job_id: first.id, outcome: 'created' }];
  expect(await Promise.all([send(), send()])).toMatchObject([created, created]);
  await runNow(first);
  expect(await add(2, { id: job.id })).toMatchObject({ id: first.id, outcome: 'exists' });
  expect(await add(3, { uniqueKey: 'u' })).toMatchObject({ id: first.id, outcome: 'duplicate' });
  expect(await jobs.get({ job: digest, uniqueKey: 'u' })).toMatchObject({ id: first.id });
  await expect(add(4, { id: job.id })).rejects.toMatchObject({ code: 'job_id_conflict' });
  expect(await batches()).toEqual([[1, 2]]);
});

test('an event that the inbox gets twice adds one item', async () => {
  await add(1);
  const receipt = { consumer: 'c', event: { id: webIds.uuidv7() } };
  const deliver = () => processOnce(pool, receipt, (tx) => jobs.publish(seen, { n: 2 }, { tx }));
  await Promise.all([deliver(), deliver()]);
  expect(await batches()).toEqual([[1, 2]]);
});

test('large items close a batch, and never take it over the limit for payloads', async () => {
  const isDue = [];
  for (const [n, bytes] of [200_000, 100_000, 100_000, 1_000_000].entries()) {
    const { runAt } = await jobs.enqueue(digest, { n, text: 'x'.repeat(bytes) });
    isDue.push((await pool.query('select where $1 <= clock_timestamp()', [runAt])).rowCount === 1);
  }
  expect(await batches()).toEqual([[0, 1], [2], [3]]);
  expect(isDue).toEqual([false, true, false, true]);
});

test.each(['sleep', 'fail', 'die'])('a batch that has begun takes no more: %s', async (text) => {
  await runNow(await jobs.enqueue(digest, { n: 1, text }));
  await add(2);
  expect(await batches()).toEqual([[1], [2]]);
});

test('a cancelled batch takes no more, and the tag of an item cancels none', async () => {
  await jobs.cancel(await add(1));
  await add(2);
  await jobs.publish(left, 'ada');
  await add(3, { tags: ['t'] });
  await jobs.cancel({ tag: 't' });
  await add(4);
  expect(await batches()).toEqual([[1], [2], [3, 4]]);
});

test('concurrent producers store each item once, and overfill no batch', async () => {
  const numbers = Array.from({ length: 32 }, (_, n) => n);
  // They race for the last place of this batch. Slow producers open their own batches, and might fill none.
  await jobs.enqueue(items(0, 1));
  await Promise.all(numbers.slice(2).map((n) => add(n)));
  const all = await batches();
  expect(all.flat().toSorted((a, b) => a - b)).toEqual(numbers);
  expect(Math.max(...all.map((list) => list.length))).toBe(3);
});

test.each([
  ['commit', [1, 2]],
  ['rollback', [1]],
])(
  'an open transaction keeps its batch from starting, and others fill another: %s',
  async (end, list) => {
    const first = await add(1);
    await makeDue(pool, first.id);
    await inTransaction(
      async (tx) => {
        await add(2, { tx });
        await add(3);
        await add(4);
        expect((await work('digest')).body).toMatchObject({ outcome: 'empty' });
      },
      'read committed',
      end,
    );
    await work('digest');
    expect((await jobs.result(first)).map(({ n }) => n)).toEqual(list);
    expect(await batches()).toEqual([list, [3, 4]]);
  },
);

test('a transaction that fills a batch sets the timer, and the poll sees its commit', async () => {
  await jobs.enqueue(items(1, 2));
  await wakeUps();
  let snapshot: unknown;
  const pollsSoon = async () =>
    (await pool.query(`select where leasehold.wait_for_commits($1) < '1 s'`, [snapshot])).rowCount;
  await inTransaction(async (tx) => {
    await add(3, { tx });
    expect(await wakeUps()).not.toEqual([]);
    snapshot = (await pool.query<{ s: string }>('select leasehold.log_snapshot()::text as s'))
      .rows[0]?.s;
    expect(await pollsSoon()).toBe(1);
  });
  expect(await pollsSoon()).toBe(1);
  expect((await work('digest')).body).toMatchObject({ outcome: 'succeeded' });
});

test('each time of a schedule adds an item', async () => {
  await jobs.schedules.upsert('often', digest, {
    cron: '* * * * *',
    missed: 'all',
    payload: { n: 5 },
  });
  await advanceClock(pool, '2 minutes');
  await fireSchedules(app.deps());
  await jobs.schedules.delete('often');
  expect(await batches()).toEqual([[5, 5]]);
});

test('with an ordering key, producers wait for an open transaction, so that the order holds across batches', async () => {
  let later: Promise<unknown> | undefined;
  await inTransaction(async (tx) => {
    await add(1, { tx, orderingKey: 'o' });
    later = add(3, { orderingKey: 'o' });
    await untilBlocked(pool);
    await add(2, { tx, orderingKey: 'o' });
  });
  await later;
  expect(await batches()).toEqual([[1, 2, 3]]);
  expect((await work('digest')).body).toMatchObject({ outcome: 'succeeded' });
});

test.each(['read committed', 'repeatable read', 'serializable'])(
  'at %s, a transaction neither joins nor locks a batch that was claimed since it began',
  async (level) => {
    const { id } = await add(1);
    await makeDue(pool, id);
    await inTransaction(async (tx) => {
      await pool.query(`select leasehold.claim('digest', 'w', gen_random_uuid())`);
      await add(2, { tx });
      await add(3, { tx });
      await pool.query('select from leasehold.job_state where job_id = $1 for update nowait', [id]);
    }, level);
    expect(await batches()).toEqual([[1], [2, 3]]);
  },
);

test('a job from before collect, or from plain SQL, is a batch of one', async () => {
  const id = webIds.uuidv7();
  await pool.query(`select leasehold.enqueue($1, 'digest', 'digest', '{"n": 1}')`, [id]);
  expect(await add(1, { id })).toMatchObject({ id, outcome: 'exists' });
  expect(await runNow({ id })).toMatchObject({ result: [{ n: 1 }] });
});

test('code without collect never takes a batch for one payload, and names the cure', async () => {
  const { id } = await add(1);
  await makeDue(pool, id);
  await work('digest', { handlers: createRegistry([defineJob({ type: 'digest', run: () => 1 })]) });
  const job = await stored(id);
  expect(job?.state).toBe('dead');
  expect(JSON.stringify(job?.attempts)).toContain('until its batches have run');
});

const erase = () => jobs.delete({ tag: 'gone' }, { reason: 'asked' });

test('an erasure that would miss items says so', async () => {
  await add(0, { tags: ['missed'] });
  const [tag, cure] = ['missed', 'Delete by the tag alone'];
  await expect(jobs.delete({ tag }, { dryRun: true })).rejects.toThrow(cure);
  await expect(jobs.delete({ tag }, { expectedCount: 0 })).rejects.toThrow(cure);
  await expect(jobs.delete({ tag, type: 'digest' })).rejects.toThrow(cure);
  expect(await jobs.delete({ tag, type: 'other' })).toMatchObject({ count: 0 });
  expect(await jobs.delete({ tag })).toMatchObject({ count: 1 });
});

test('an erasure takes an item out of a waiting batch, and deletes an empty or finished one', async () => {
  await runNow(await add(0, { tags: ['gone'] }));
  await jobs.enqueue(digest, { n: 9, user: 'bob' }, { tags: ['gone'] });
  const first = await add(1, { tags: ['gone'], headers: { who: 'eve' } });
  await jobs.enqueue(digest, { n: 2, at: new Date(7) });
  expect(await erase()).toEqual({ count: 3, results: [] });
  await add(3);
  expect(await batches()).toEqual([[2, 3]]);
  expect((await stored(first.id))?.headers).toEqual({});
  expect(await runNow(first)).toMatchObject({ result: [{ at: new Date(7) }, { n: 3 }] });
});

test('a dead batch keeps the items of others from an erasure, and its rerun takes no more', async () => {
  await pool.query(
    `select leasehold.create_queues('{digest}'); update leasehold.queues set declared = '{"on_dead:digest": true}'`,
  );
  const first = await jobs.enqueue(digest, { n: 1, text: 'die' }, { tags: ['gone'] });
  await add(2);
  await runNow(first);
  await work('digest');
  expect(died.at(-1)).toMatchObject([{ n: 1 }, { n: 2 }]);
  expect(await erase()).toEqual({ count: 0, results: [{ id: first.id, outcome: 'shared' }] });
  await jobs.rerun(first, { reason: 'again' });
  await add(3);
  await erase();
  expect(await batches()).toEqual([[2], [3]]);
});

test.each([
  [{ delay: '1 s' }, 'let a delayed job add the item'],
  [{ dedupKey: 'k' }, 'give it a unique key'],
  [{ debounce: { key: 'k', wait: '1 s' } }, 'give it a unique key'],
] as const)('an item with %o is rejected, also in the test kit', async (options, cure) => {
  await expect(add(1, options)).rejects.toThrow(cure);
  const adder = defineJob({
    type: 'adder',
    run: (_, ctx) => ctx.enqueue('add', digest, { n: 1 }, options),
  });
  await expect(runOnce(adder)).rejects.toThrow(cure);
});

test.each([
  ['call', 'add the item with ctx.enqueue'],
  ['undo', 'Use another job as the undo'],
] as const)('a batch is no %s, also in the test kit', async (use, cure) => {
  const added = await jobs.enqueue(feed, use);
  await work('feed');
  expect(await jobs.get(added)).toMatchObject({
    state: 'dead',
    error: { message: expect.stringContaining(cure) as string },
  });
  await expect(runOnce(feed, use)).rejects.toThrow(cure);
});

test('a wrong definition fails at once', async () => {
  const collect = { size: 2, wait: '1 s' } as const;
  const huge = defineJob({ type: 't', collect: { ...collect, size: 1001 }, run: () => 1 });
  expect(() => createRegistry([huge])).toThrow('size: 1 to 1000');
  await expect(jobs.enqueue(huge)).rejects.toThrow('collect.size');
  expect(() =>
    createRegistry([defineJob({ type: 't', collect, runBatch: () => undefined })]),
  ).toThrow('both collect and runBatch');
  const keyless = defineJob({ type: 't', collect: { ...collect, key: () => undefined as never } });
  await expect(jobs.enqueue(keyless)).rejects.toThrow('collect.key');
});

test('the test kit runs a list of items, and puts added ones into batches', async () => {
  const { result } = await runOnce(digest, [{ n: 1 }, { n: 2, at: new Date(7) }]);
  expect(result).toEqual([
    { n: 1, user: 'ada' },
    { n: 2, user: 'ada', at: new Date(7) },
  ]);
  // @ts-expect-error -- one item is no batch
  await expect(runOnce(digest, { n: 1 })).rejects.toThrow('pass a list');
  await expect(runOnce(digest, [{ n: 1 }, { n: 2, user: 'bob' }])).rejects.toThrow('same keys');
  expect((await runOnce(feed, 'enqueue')).result).toEqual([true, true, true, false]);
});
