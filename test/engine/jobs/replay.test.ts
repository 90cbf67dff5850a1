/** What an app needs for its own page of deliveries: their attempts, and a rerun of a succeeded job. */
// @module-tag slow
import { uuidv7 } from 'uuidv7';
import { beforeEach, describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

let runs: { to: string; at: unknown; key: string; event: string | undefined }[];
let errors: Error[];
const schema = z.object({ to: z.string(), at: z.date().optional() });
const paid = defineEvent({ type: 'paid', schema });
const send = defineJob({
  type: 'send',
  schema,
  on: [paid],
  tags: ({ to }) => [`tenant:${to}`],
  run: async ({ payload: { to, at }, event }, ctx) => {
    const error = errors.shift();
    if (error) throw error;
    return await ctx.step('post', () =>
      runs.push({ to, at, key: ctx.idempotencyKey, event: event?.id }),
    );
  },
});
const flow = defineJob({
  type: 'flow',
  run: async (_job, ctx) => {
    await ctx.call('child', send, { to: 'child' });
    await ctx.step('charge', () => 1, { undo: send.job({ to: 'undo' }) });
    throw new PermanentError('No.');
  },
  onDead: () => undefined,
});

const app = await useApp({ jobs: [send] });
const { pool, select } = app.database;
let jobs: ReturnType<typeof leasehold>;
beforeEach(() => {
  [runs, errors] = [[], []];
  jobs = leasehold({ ...NO_GRACE, jobs: [send, flow], database: pool, logger: new RecordingLog() });
});

const SUCCEEDED = { state: 'succeeded' } as const;
const ADA = { to: 'ada', at: new Date(0) };
const countJobs = async () => (await jobs.count({ type: send })).total;

async function deliver(options = {}): Promise<string> {
  const { id } = await jobs.enqueue(send, ADA, options);
  await jobs.runDue();
  return id;
}

test("a job's attempts have their times and errors, as over HTTP", async () => {
  errors = [new Error('The receiver answered 503.')];
  const id = await deliver({ uniqueKey: 'u' });
  await advanceAllClocks(pool, '1 h');
  await jobs.runDue();

  const attempts = (await jobs.attempts(id)) ?? [];
  expect(attempts).toMatchObject([
    { attempt: 1, outcome: 'failed', nextState: 'retrying' },
    {
      outcome: 'succeeded',
      nextState: 'succeeded',
      error: undefined,
      retryAt: undefined,
    },
  ]);
  expect(attempts[0]?.error?.message).toBe('The receiver answered 503.');
  expect((await app.call('GET', `/v1/jobs/${id}`)).body['attempts']).toMatchObject(
    attempts.map(({ startedAt, endedAt, retryAt, runMs }) => ({
      started_at: startedAt.toJSON(),
      ended_at: endedAt.toJSON(),
      retry_at: retryAt?.toJSON() ?? null,
      run_ms: runMs,
    })),
  );
  expect(await jobs.attempts({ job: send, uniqueKey: 'u' })).toEqual(attempts);
  expect(await jobs.attempts(await jobs.enqueue(send, ADA))).toEqual([]);
  for (const unknown of [uuidv7(), 'no id']) expect(await jobs.attempts(unknown)).toBeUndefined();
});

describe('a rerun of a succeeded job', () => {
  test('needs the state, which takes no other job', async () => {
    expect((await jobs.rerun(await deliver())).outcome).toBe('not_dead');
    errors = [new PermanentError('Gone.')];
    const dead = await deliver();
    const queued = await jobs.enqueue(send, ADA);
    for (const job of [dead, queued])
      expect(await jobs.rerun(job, SUCCEEDED)).toMatchObject({
        outcome: 'not_succeeded',
        count: 0,
      });
    await jobs.cancel(queued);
    expect((await jobs.rerun(queued, SUCCEEDED)).outcome).toBe('not_succeeded');
    expect((await jobs.rerun(uuidv7(), SUCCEEDED)).outcome).toBe('not_found');
    expect(await countJobs()).toBe(3);
  });

  test('is new work, and leaves the old job, its result and its unique key', async () => {
    const options = { priority: 'high', maxAttempts: 3, tags: ['call'], headers: { a: 'b' } };
    const old = await deliver({ ...options, uniqueKey: 'u' });
    const read = async (id: unknown) => (await app.call('GET', `/v1/jobs/${String(id)}`)).body;
    const before = await read(old);

    const { id, outcome } = await jobs.rerun({ job: send, uniqueKey: 'u' }, SUCCEEDED);
    expect(outcome).toBe('added');
    await jobs.runDue();
    expect(runs).toEqual([
      { ...ADA, key: old },
      { ...ADA, key: id },
    ]);
    expect(await read(old)).toEqual(before);
    expect(await read(id)).toMatchObject({
      result: 2,
      priority: 'high',
      max_attempts: 3,
      tags: ['call', 'tenant:ada'],
      headers: { a: 'b' },
      unique_key: null,
    });
    expect(await jobs.enqueue(send, ADA, { uniqueKey: 'u' })).toMatchObject({ id: old });
    expect((await jobs.deleteMany({ where: { tag: 'tenant:ada' } })).count).toBe(2);
  });

  test('adds one job per id, also at the same time and days later', async () => {
    const old = await deliver({ dedupKey: 'd' });
    const id = uuidv7();
    const replay = () => jobs.rerun(old, { ...SUCCEEDED, id });
    const added = { id, outcome: 'added' };
    expect(await Promise.all([replay(), replay()])).toMatchObject([added, added]);
    await jobs.runDue();
    await advanceAllClocks(pool, '2 days');
    expect(await replay()).toMatchObject(added);
    expect(await countJobs()).toBe(2);
    expect((await jobs.rerun(old, SUCCEEDED)).outcome).toBe('added');
    expect(await countJobs()).toBe(3);
  });

  test("refuses another job's id, and an old or invalid one", async () => {
    const [old, other] = [await deliver(), await deliver()];
    const replay = (id: string) => jobs.rerun(old, { ...SUCCEEDED, id });
    for (const id of [old, other])
      await expect(replay(id)).rejects.toMatchObject({ code: 'job_id_conflict' });
    await expect(replay(crypto.randomUUID())).rejects.toThrow('id must be a version 7 UUID');
    await expect(replay('01000000-0000-7000-8000-000000000000')).rejects.toThrow('within a day');
    expect(await countJobs()).toBe(2);
  });

  test('respects a live dedup key, and goes to the end of its ordering key', async () => {
    const old = await deliver({ dedupKey: 'd', orderingKey: 'o' });
    await jobs.enqueue(send, { to: 'holder' }, { dedupKey: 'd' });
    expect(await jobs.rerun(old, SUCCEEDED)).toMatchObject({ id: old, outcome: 'dedup_key_taken' });
    await jobs.runDue();
    await jobs.enqueue(send, { to: 'earlier' }, { orderingKey: 'o', delay: '1 min' });
    await jobs.rerun(old, SUCCEEDED);
    await jobs.runDue();
    await advanceAllClocks(pool, '2 min');
    await jobs.runDue();
    expect(runs.map(({ to }) => to)).toEqual(['ada', 'holder', 'earlier', 'ada']);
  });

  test("keeps a listener's event", async () => {
    const published = await jobs.publish(paid, ADA);
    await jobs.runDue();
    await jobs.rerun(published.jobs[0]?.id ?? '', SUCCEEDED);
    await jobs.runDue();
    expect(runs.map(({ event }) => event)).toEqual([published.id, published.id]);
  });

  test("gives a child's copy its own key and no parent, and never repeats an undo or a hook", async () => {
    await jobs.enqueue(flow);
    await jobs.runDue();
    const find = async (filter: object) => (await jobs.list(filter)).jobs[0]?.id ?? '';
    for (const filter of [{ tag: 'tenant:undo' }, { type: 'flow.onDead' }])
      await expect(jobs.rerun(await find(filter), SUCCEEDED)).rejects.toThrow('cannot run again');

    const { id } = await jobs.rerun(await find({ tag: 'tenant:child' }), SUCCEEDED);
    await jobs.runDue();
    expect(runs.at(-1)).toMatchObject({ to: 'child', key: id });
    expect(await select('select from leasehold.children where child_id = $1', id)).toEqual([]);
  });

  test('over HTTP needs both scopes and the queue, and repeats nothing', async () => {
    const body = { job: await deliver(), reason: 'Lost.', ...SUCCEEDED, id: uuidv7() };
    const post = (token: object) => app.call('POST', '/v1/jobs/rerun', { body, ...token });
    for (const scope of ['operate', 'enqueue']) expect((await post({ scope })).status).toBe(403);
    expect((await post({ queues: ['other'] })).body).toMatchObject({ outcome: 'not_found' });
    expect(await countJobs()).toBe(1);
    for (const _ of [1, 2])
      expect((await post({ scope: 'operate enqueue' })).body).toMatchObject({ id: body.id });
    expect(await countJobs()).toBe(2);
    const { changes } = (await app.call('GET', '/v1/changes')).body;
    expect(changes).toContainEqual(expect.objectContaining({ type: 'rerun', reason: 'Lost.' }));
  });
});

test('a rerun of a dead job takes an id too', async () => {
  errors = [new PermanentError('Gone.')];
  const dead = await deliver();
  await expect(jobs.rerun(dead, { id: dead })).rejects.toMatchObject({ code: 'job_id_conflict' });
  const id = uuidv7();
  for (const _ of [1, 2]) expect(await jobs.rerun(dead, { id })).toMatchObject({ id });
  expect(await countJobs()).toBe(2);
});

test('a dead job names its rerun, and a count takes a definition as a list does', async () => {
  errors.push(new PermanentError('Gone.'));
  const dead = await jobs.enqueue(send, { to: 'acme' });
  await jobs.runDue();
  const { id } = await jobs.rerun(dead);
  expect(await jobs.get(dead)).toMatchObject({ state: 'cancelled', replacedBy: id });
  expect(await jobs.count(send, { tag: 'tenant:acme' })).toMatchObject({ cancelled: 1, total: 2 });
  expect(await jobs.count(flow, { tag: 'tenant:acme' })).toMatchObject({ total: 0 });
});
