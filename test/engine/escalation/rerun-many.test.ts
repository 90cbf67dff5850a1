/** Backfills: `jobs.rerunMany`, and `POST /v1/jobs/reruns`. */
import { beforeEach, describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { createIds } from '../../../shared/lib/web-ports.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

let runs: string[];
let errors: Error[];
const schema = z.object({ to: z.string(), next: z.number().optional() });
const left = defineEvent({ type: 'left', schema, key: ({ to }) => to });
const joined = defineEvent({ type: 'joined', schema });
const mail = defineJob({
  type: 'mail',
  schema,
  on: [joined],
  cancelOn: [{ event: left, key: ({ to }) => to }],
  run: async ({ payload: { to, next } }, ctx) => {
    const error = errors.shift();
    if (error) throw error;
    if (to === 'waits') await ctx.waitFor('go');
    runs.push(to);
    if (next) await ctx.enqueue(to === 'relayed' ? relay : mail, { to, next: next - 1 });
  },
});
const relay = defineJob({
  type: 'relay',
  schema,
  run: ({ payload }, ctx) => ctx.enqueue(mail, payload).then(() => undefined),
});
const flow = defineJob({
  type: 'flow',
  run: async (_job, ctx) => {
    await ctx.call('child', mail, { to: 'child' });
    await ctx.step('charge', () => 1, { undo: mail.job({ to: 'undo' }) });
    throw new PermanentError('No.');
  },
});
const secret = defineJob({ type: 'secret', internal: true, run: () => undefined });

const app = await useApp({ jobs: [mail, secret] });
const { pool, select } = app.database;
const start = (list) =>
  leasehold({ ...NO_GRACE, jobs: list, database: pool, logger: new RecordingLog() });
let jobs: ReturnType<typeof leasehold>;
beforeEach(() => {
  [runs, errors] = [[], []];
  jobs = start([mail, relay, flow, secret]);
});

const ALL = { where: { type: mail } };

/** Runs what is due, forgets those runs, and returns the id for a backfill. */
async function settle(): Promise<string> {
  await jobs.runDue();
  await advanceAllClocks(pool, '1 min');
  runs = [];
  return createIds({ now: () => Date.now() }).uuidv7();
}

async function send(names: string[], options = {}): Promise<string> {
  for (const to of names) await jobs.enqueue(mail, { to }, options);
  return await settle();
}

async function run(): Promise<string[]> {
  await jobs.runDue();
  return runs.splice(0);
}

test('a backfill runs each job once and in order, although it is repeated and started twice', async () => {
  const id = await send(['a', 'b', 'c'], { orderingKey: 'k' });
  const both = await Promise.all([jobs.rerunMany(ALL, { id }), jobs.rerunMany(ALL, { id })]);
  expect(both).toMatchObject([{ count: 3, ordered: 3, skipped: {} }, { count: 3 }]);
  expect(await run()).toEqual(['a', 'b', 'c']);
  expect(await jobs.rerunMany(ALL, { id, expectedCount: 3 })).toMatchObject({ count: 3 });
  expect(await run()).toEqual([]);

  const second = await jobs.rerunMany(ALL, { id: await settle() });
  expect(second).toMatchObject({ count: 3, skipped: { follows_other: 3 } });
});

test('an interrupted backfill goes on at its pace, and the dry run says when it ends', async () => {
  await send(['a', 'b'], { tags: ['first'] });
  const id = await send(['c', 'd']);
  const how = { id, perSecond: 1 };
  const seen = await jobs.rerunMany(ALL, { ...how, dryRun: true });
  expect((await jobs.count(mail)).total).toBe(4);
  const part = await jobs.rerunMany({ where: { type: mail, tag: 'first' } }, how);
  const whole = await jobs.rerunMany(ALL, { ...how, expectedCount: seen.count });
  expect(Number(whole.endsAt) - Number(part.endsAt)).toBe(2000);
  expect(Number(whole.endsAt)).toBeCloseTo(Number(seen.endsAt), -3);
  for (const to of ['a', 'b', 'c', 'd']) {
    expect(await run()).toEqual([to]);
    await advanceAllClocks(pool, '1 s');
  }
});

test.each([
  { dedupKey: 'k' },
  { dedupKey: 'k', onDuplicate: 'replace' },
  { debounce: { key: 'k', wait: '1 ms' } },
])('a backfill and live jobs with %j leave each other alone', async (options) => {
  await send(['old'], options);
  const id = await settle();
  const before = await jobs.enqueue(
    mail,
    { to: 'before' },
    { ...options, ...(options.dedupKey && { delay: '1 s' }) },
  );
  expect(await jobs.rerunMany(ALL, { id })).toMatchObject({ count: 1 });
  expect((await jobs.cancel(before)).outcome).toBe('cancelled');
  await jobs.enqueue(mail, { to: 'after' }, options);
  await advanceAllClocks(pool, '1 s');
  expect((await run()).toSorted()).toEqual(['after', 'old']);
});

test.each(['chained', 'relayed'])('a chain of %s jobs runs once more', async (to) => {
  await jobs.enqueue(mail, { to, next: 3 });
  const done = await jobs.rerunMany(ALL, { id: await settle() });
  expect(done).toMatchObject({ count: 1, skipped: { follows_other: 3 } });
  expect(await run()).toHaveLength(4);
});

test('a job that took a signal is left out', async () => {
  const job = await jobs.enqueue(mail, { to: 'waits' });
  await jobs.sendSignal(job, 'go');
  expect(await jobs.rerunMany(ALL, { id: await settle() })).toMatchObject({
    count: 0,
    results: [{ id: job.id, outcome: 'was_answered' }],
    endsAt: undefined,
  });
});

describe('someone who has unsubscribed gets no mail', () => {
  test('before the backfill, or while it waits', async () => {
    const id = await send(['a', 'b', 'c']);
    await jobs.publish(left, { to: 'a' });
    expect((await jobs.rerunMany(ALL, { id })).skipped).toEqual({ cancelled_since: 1 });
    await jobs.publish(left, { to: 'b' });
    expect(await run()).toEqual(['c']);
  });

  test('in a transaction that commits after the backfill', async () => {
    const id = await send(['a', 'b']);
    await jobs.transaction(pool, async (tx) => {
      await jobs.publish(left, { to: 'a' }, { tx });
      expect((await jobs.rerunMany(ALL, { id, tx: null })).count).toBe(2);
    });
    expect(await run()).toEqual(['b']);
  });

  test('if retention may have deleted the event', async () => {
    await jobs.queues.configure(mail, { retention: '30 days' });
    await send(['a']);
    await advanceAllClocks(pool, '8 days');
    const done = await jobs.rerunMany(ALL, { id: await send(['b']) });
    expect(done).toMatchObject({ count: 1, skipped: { maybe_cancelled: 1 } });
  });

  test.each(['event', 'job'])(
    'if the erasure of a tagged %s has deleted the event',
    async (tag) => {
      await send(['a'], { tags: ['job'] });
      await send(['a', 'b']);
      await jobs.publish(left, { to: 'a' }, { tags: ['event'] });
      const id = await settle();
      await jobs.deleteMany({ where: { tag } });
      expect(await select('select from leasehold.keyed_events')).toEqual([]);
      await jobs.rerunMany(ALL, { id });
      expect(await run()).toEqual(['b']);
    },
  );

  test('if that erasure commits after the backfill has read the job', async () => {
    await send(['a']);
    await jobs.publish(left, { to: 'a' }, { tags: ['event'] });
    await settle();
    const { rows } = await pool.query('select j::text as before from leasehold.jobs j');
    await jobs.deleteMany({ where: { tag: 'event' } });
    const why = await pool.query(`select leasehold.why_no_backfill($1, '{}')`, [rows[0].before]);
    expect(why.rows).toEqual([{ why_no_backfill: 'maybe_cancelled' }]);
  });
});

test("an undo is left out, and a child's reruns are erased by its parent's tag", async () => {
  await jobs.enqueue(flow, undefined, { tags: ['user:1'] });
  const done = await jobs.rerunMany(ALL, { id: await settle() });
  expect(done).toMatchObject({ count: 1, skipped: { internal: 1 } });
  const { jobs: old } = await jobs.list(mail, { state: 'succeeded' });
  const child = old.find(({ payload }) => payload?.to === 'child');
  await jobs.rerun(child, { state: 'succeeded' });
  expect(await run()).toEqual(['child', 'child']);
  await jobs.deleteMany({ where: { tag: 'user:1' } });
  expect((await jobs.count(mail)).total).toBe(0);
});

test('a repeat brings back no rerun that was cancelled, retried or erased', async () => {
  await send(['cancelled'], { tags: ['c'] });
  await send(['dies']);
  const id = await send(['erased'], { tags: ['e'] });
  await jobs.rerunMany(ALL, { id });
  await jobs.cancelMany({ where: { tag: 'c' } });
  await jobs.queues.configure(mail, { concurrency: 1 });
  errors = [new PermanentError('Down.')];
  expect(await run()).toHaveLength(1);
  await jobs.retryMany(ALL);
  expect(await run()).toHaveLength(1);
  await jobs.deleteMany({ where: { tag: 'e' } });
  await jobs.rerunMany(ALL, { id });
  expect(await run()).toEqual([]);
});

test('after a deploy that moved the type, the new code runs the backfill', async () => {
  const id = await send(['a']);
  const fixed = defineJob({
    type: 'mail',
    queue: 'bulk',
    schema,
    run: ({ payload }) => void runs.push(`fixed ${payload.to}`),
  });
  jobs = start([fixed]);
  await jobs.runDue();
  const [old] = (await jobs.list(fixed)).jobs;
  await jobs.rerunMany({ where: { type: fixed } }, { id });
  await jobs.rerun(old, { state: 'succeeded' });
  expect(await run()).toEqual(['fixed a', 'fixed a']);
});

test('bad input changes nothing, and its error names the cause', async () => {
  const id = await send(['a']);
  await expect(jobs.rerunMany(ALL, {})).rejects.toThrow('is required');
  await expect(jobs.rerunMany({ where: { tag: 't' } }, { id })).rejects.toThrow('one type');
  const dead = { where: { type: mail, state: 'dead' } };
  await expect(jobs.rerunMany(dead, { id })).rejects.toThrow('must be succeeded');
  await expect(jobs.rerunMany(ALL, { id, expectedCount: 2 })).rejects.toThrow('matches 1 jobs');
  await advanceAllClocks(pool, '25 h');
  await expect(jobs.rerunMany(ALL, { id })).rejects.toThrow('at most a day old');
  expect(await run()).toEqual([]);
});

describe('over HTTP', () => {
  const post = (body, token = {}) =>
    app.call('POST', '/v1/jobs/reruns', { body: { reason: 'Fixed.', ...body }, ...token });

  test('it needs both scopes and the queue, and refuses internal jobs', async () => {
    await jobs.enqueue(secret);
    const body = { filter: { type: 'mail' }, id: await send(['a']), expected_count: 1 };
    for (const scope of ['operate', 'enqueue'])
      expect((await post(body, { scope })).status).toBe(403);
    expect((await post({ ...body, dry_run: true }, { queues: ['other'] })).status).toBe(403);
    expect((await post({ ...body, filter: { type: 'secret' } })).status).toBe(403);
    expect((await post({ ...body, expected_count: undefined })).body).toMatchObject({
      code: 'invalid_request',
    });
    expect(await run()).toEqual([]);

    const done = await post(body, { scope: 'operate enqueue', queues: ['mail'] });
    expect(done.body).toMatchObject({ count: 1 });
    expect(await run()).toEqual(['a']);
    const { changes } = (await app.call('GET', '/v1/changes')).body;
    expect(changes).toContainEqual(expect.objectContaining({ type: 'rerun', reason: 'Fixed.' }));
  });

  test('it needs the queue to which the type has moved, and so does one rerun', async () => {
    const old = defineJob({ type: 'mail', queue: 'old', run: () => undefined });
    jobs = start([old]);
    const { id: job } = await jobs.enqueue(old);
    const body = { filter: { type: 'mail' }, id: await settle(), expected_count: 1 };
    const token = { scope: 'operate enqueue', queues: ['old'] };
    const one = { body: { job, state: 'succeeded', reason: 'Fixed.' }, ...token };
    expect((await post(body, token)).status).toBe(403);
    expect((await app.call('POST', '/v1/jobs/rerun', one)).status).toBe(403);
    expect((await post(body, { ...token, queues: ['old', 'mail'] })).body).toMatchObject({
      count: 1,
    });
  });

  test('a cursor leads through a long backfill, at one pace', { tags: 'slow' }, async () => {
    const total = 6100;
    const bulk = defineJob({ type: 'bulk', batchSize: 100, runBatch: () => undefined });
    jobs = start([bulk]);
    await jobs.enqueue(Array.from({ length: total }, () => bulk.job()));
    const body = {
      filter: { type: 'bulk' },
      id: await settle(),
      expected_count: total,
      per_second: 10,
    };
    const first = (await post(body)).body;
    const second = (await post({ ...body, cursor: first.next_cursor })).body;
    expect([first.count + second.count, second.next_cursor]).toEqual([total, undefined]);
    expect(Date.parse(second.ends_at) - Date.parse(first.ends_at)).toBe(second.count * 100);
    expect((await jobs.count(bulk)).total).toBe(2 * total);
  });
});
