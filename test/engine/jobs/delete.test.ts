/** Each job gets a secret, and spreads it wherever it can. The tests then search every table. */
import { beforeEach, expect, test } from 'vitest';

import {
  defineEvent,
  defineJob,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { withJobs } from '../../support/with-jobs.ts';

let secret = '';
const schema = unchecked<string>();
const paid = defineEvent({ type: 'paid', schema, key: () => 'k' });
const echo = defineJob({
  type: 'echo',
  on: [paid],
  run: async ({ payload }, ctx) => {
    ctx.log.info(payload);
    ctx.progress(0.5, payload);
    return await ctx.step('read', () => payload);
  },
  onCancel: ({ payload }) => payload,
});
const fail = defineJob({
  type: 'fail',
  schema,
  run: ({ payload }, ctx) =>
    ctx.step('send', () => Promise.reject(new PermanentError(payload, { code: 'no' }))),
  onDead: (_job, error) => error.message,
});
const ask = defineJob({
  type: 'ask',
  schema,
  run: async ({ payload }, ctx) => {
    await Promise.all([ctx.askPerson('ok', payload), ctx.waitFor('go').then(die)]);
  },
});
const parent = defineJob({
  type: 'parent',
  run: async (_job, ctx) => {
    const options = { tags: ['child'] };
    await ctx.spawn('both', [echo.job(secret, options), fail.job(secret, options)]);
    await ctx.join('both', { onDeadChild: 'continue' });
    await ctx.call('one', fail, secret, options).catch(() => undefined);
    await ctx.waitFor('go');
  },
});
const refund = defineJob({ type: 'refund', internal: true, run: () => 1 });
const die = () => Promise.reject(new PermanentError('No.', { code: 'no' }));

const leaf = defineJob({ type: 'leaf', schema, run: () => 1 });
const tree = defineJob({
  type: 'tree',
  schema: unchecked<{ count?: number; delay?: '1 hour'; uniqueKey?: string }>(),
  run: ({ payload: { count = 1, ...options } }, ctx) =>
    ctx.spawn(
      'all',
      Array.from({ length: count }, () => leaf.job(secret, options)),
    ),
});

const list = [leaf, tree, echo, fail, ask, parent, refund];
const { app, jobs, ...fixture } = withJobs(await useApp({ jobs: list }));
const { pool } = app.database;
let runner: NodeJobs;
beforeEach(async () => {
  runner = leasehold({ database: pool, logger: app.log, jobs: list, ...NO_GRACE });
  await runner.runDue();
  secret = `secret${crypto.randomUUID().replaceAll('-', '')}`;
});

/** The tables that have the secret. */
async function search(): Promise<string[]> {
  const { rows } = await pool.query<{ name: string }>(
    `select tablename as name from pg_tables where schemaname = 'leasehold'
       and strpos(query_to_xml(format('select t::text from leasehold.%I t', tablename), true, false, '')::text, $1) > 0 order by 1`,
    [secret],
  );
  return rows.map(({ name }) => name);
}

const post = (path: string, body: object, more = {}) =>
  app.call('POST', `/v1/${path}`, {
    body,
    headers: { 'idempotency-key': crypto.randomUUID() },
    ...more,
  });

test('after a delete by tag, no table has anything of the jobs', async () => {
  const options = { tags: [secret], headers: { secret } };
  await jobs.cancel((await jobs.enqueue(echo, secret, options)).id);
  await jobs.enqueue(echo, secret, { ...options, uniqueKey: secret });
  const dead = await jobs.enqueue(fail, secret, options);
  const [answered, open] = await jobs.enqueue([ask.job(secret, options), ask.job(secret, options)]);
  await runner.runDue();
  await jobs.rerun(dead.id);
  await jobs.answer(answered.id, 'ok', secret);
  await jobs.sendSignal(open.id, 'unheard', secret);
  for (const { id } of [answered, open]) await jobs.sendSignal(id, 'go', secret);
  await runner.runDue();
  await post('jobs', { type: 'pulled', payload: secret, ...options });
  const [claimed] = (await post('queues/pulled/claims', {})).body['jobs'] as [
    { id: string; fencing_token: string },
  ];
  const report = {
    fencing_token: claimed.fencing_token,
    error: { code: 'unknown', message: secret },
  };
  await post(`leases/${claimed.id}/fail`, report);
  await post('jobs/run-retries', { queue: 'pulled', dry_run: true });
  await post('jobs/retry', { filter: { queue: 'fail' }, dry_run: true });
  await pool.query('select leasehold.roll_up_stats(10000)');
  // This leaves the dead job for the delete.
  await jobs.cancelMany({ where: { tag: secret, state: ['waiting', 'retrying', 'queued'] } });
  expect((await search()).join(' ')).toBe(
    'children idempotency_keys job_events job_state job_tags jobs output_chunks outputs signals steps',
  );

  expect(await jobs.deleteMany({ where: { tag: secret } }, { reason: 'Request 17.' })).toEqual({
    count: 7,
    results: [],
  });
  expect(await search()).toEqual([]);
  expect((await pool.query('select from leasehold.job_state')).rowCount).toBe(0);
  expect((await app.call('GET', '/v1/changes?queue=echo&limit=1')).body).toMatchObject({
    changes: [{ type: 'jobs_deleted', actor: 'app', reason: 'Request 17.', count: 2 }],
  });
  expect((await jobs.enqueue(echo, '', { uniqueKey: secret })).outcome).toBe('created');
});

test('children stay until their parent has ended, and then leave nothing in its joins', async () => {
  const { id } = await jobs.enqueue(parent);
  await runner.runDue();
  const { results: kept } = await jobs.deleteMany({ where: { tag: 'child' } });
  expect(kept.map(({ outcome }) => outcome)).toEqual(['in_use', 'in_use', 'in_use']);
  expect(await jobs.delete(id)).toMatchObject({ count: 0, outcome: 'not_ended' });
  await jobs.sendSignal(id, 'go');
  await runner.runDue();
  expect(await jobs.deleteMany({ where: { tag: 'child' } })).toEqual({ count: 3, results: [] });
  expect(await search()).toEqual([]);
  expect((await jobs.get(id))?.state).toBe('succeeded');
});

test('an unfinished descendant is listed as kept, and the repeat finds it', async () => {
  await jobs.enqueue(tree, { delay: '1 hour' }, { tags: [secret] });
  await runner.runDue();
  expect(await jobs.deleteMany({ where: { tag: secret } })).toMatchObject({
    count: 1,
    results: [{ outcome: 'not_ended' }],
  });
  await jobs.cancelMany({ where: { tag: secret } });
  expect(await jobs.deleteMany({ where: { tag: secret } })).toEqual({ count: 1, results: [] });
  expect(await search()).toEqual([]);
});

test(
  'a child that another parent has too stays, unless both are deleted',
  { tags: 'slow' },
  async () => {
    const addTwo = async (uniqueKey: string) => {
      const own = await jobs.enqueue(tree, { uniqueKey });
      await runner.runDue();
      const other = await jobs.enqueue(tree, { uniqueKey });
      await runner.runDue();
      return [own, other] as const;
    };
    expect((await jobs.delete(await addTwo('a'))).results).toHaveLength(2);
    expect(await search()).toEqual([]);
    const [own] = await addTwo('b');
    expect(await jobs.delete(own)).toMatchObject({
      count: 1,
      outcome: 'deleted',
      results: [{ outcome: 'deleted' }, { outcome: 'shared' }],
    });
    expect(await search()).toEqual(['jobs']);
  },
);

test('a token also deletes the descendants in queues that it lacks', async () => {
  const { id } = await jobs.enqueue(tree, {});
  await runner.runDue();
  const { body } = await post('jobs/delete', { jobs: [id], reason: 'r' }, { queues: ['tree'] });
  expect(body['results']).toMatchObject([{ outcome: 'deleted' }]);
  expect((await pool.query('select from leasehold.jobs')).rows).toEqual([]);
});

test('a dead job stays for its onDead, and for a job behind it', async () => {
  const { id } = await jobs.enqueue(fail, secret, { orderingKey: 'k' });
  await fixture.work('fail');
  expect((await jobs.delete(id)).outcome).toBe('in_use');
  const behind = await jobs.enqueue(fail, '', { orderingKey: 'k' });
  await runner.runDue();
  expect((await jobs.delete(id)).outcome).toBe('in_use');
  await jobs.cancel(behind.id);
  expect(await jobs.delete([id, id])).toMatchObject({ count: 1 });
  expect(await jobs.delete(id)).toMatchObject({ count: 0, outcome: 'not_found' });
});

test.each([
  [0, []],
  [1, ['keyed_events']],
])('with %i older jobs that may wait for it, an event stays in %j', async (older, tables) => {
  if (older > 0) await jobs.enqueue(echo, '', { delay: '1 hour' });
  const { id } = await jobs.publish(paid, secret);
  await runner.runDue();
  await jobs.deleteMany({ where: { tag: `event:${id}` } });
  expect(await search()).toEqual(tables);
});

test('a tag is deleted in pages, past the jobs that stay', { tags: 'slow' }, async () => {
  const added = await jobs.enqueue(
    Array.from({ length: 1002 }, () => ask.job('', { tags: [secret] })),
  );
  for (const index of [0, 999, 1000]) await jobs.cancel(added[index]?.id ?? '');
  const { count, results } = await jobs.deleteMany({ where: { tag: secret } });
  expect([count, results.length]).toEqual([3, 999]);
});

test('a token needs the scope delete, and reaches no other queues and no internal jobs', async () => {
  const options = { tags: [secret] };
  const [{ id }] = await jobs.enqueue([refund.job(undefined, options), echo.job('', options)]);
  await runner.runDue();
  const send = async (caller: object) =>
    (await post('jobs/delete', { filter: { tag: secret }, reason: 'r' }, caller)).body;
  expect(await send({ scope: 'operate' })).toMatchObject({ code: 'forbidden' });
  expect(await send({ queues: ['ask'] })).toMatchObject({ count: 0, results: [] });
  expect(
    (await post('jobs/delete', { jobs: [id], reason: 'r' }, { queues: ['ask'] })).body,
  ).toMatchObject({ results: [{ outcome: 'not_found' }] });
  expect(await send({ scope: 'delete' })).toMatchObject({
    count: 1,
    results: [{ id, outcome: 'internal' }],
  });
  expect((await jobs.delete(id)).count).toBe(1);
  await expect(jobs.deleteMany({ where: { tag: undefined } } as never)).rejects.toThrow('"tag"');
});

test('deadRetention counts from the death, and takes the onDead job along', async () => {
  const retainAfter = async (time: '1 day' | '2 days') => {
    await advanceAllClocks(pool, time);
    for (const _ of [1, 2]) await pool.query('select leasehold.retain(10000, 24)');
  };
  expect((await jobs.queues.get(fail))?.settings.deadRetention).toBeNull();
  await jobs.queues.configure(fail, { deadRetention: '2 days' });
  const [{ id }, blocking, , byDefault] = await jobs.enqueue([
    fail.job(secret),
    fail.job('', { orderingKey: 'k' }),
    fail.job('', { orderingKey: 'k' }),
    ask.job('Well?'),
  ]);
  await jobs.sendSignal(byDefault.id, 'go');
  await retainAfter('2 days');
  await runner.runDue();
  await retainAfter('1 day');
  expect((await jobs.get(id))?.state).toBe('dead');
  await retainAfter('2 days');
  expect(await search()).toEqual([]);
  for (const job of [blocking, byDefault]) expect((await jobs.get(job.id))?.state).toBe('dead');
});

test('a delete erases why its job was cancelled, but not who did it, nor the reasons of other jobs', async () => {
  const [gone, kept] = await jobs.enqueue([leaf.job('a'), leaf.job('b')]);
  await pool.query(`select leasehold.cancel($1, 'maria', $2)`, [gone.id, secret]);
  await pool.query(`select leasehold.cancel($1, 'tom', 'Ordered twice.')`, [kept.id]);
  await jobs.delete(gone.id, { reason: 'Request 17.' });
  const { rows } = await pool.query(
    `select actor, details ->> 'reason' as reason from leasehold.queue_events where type = 'cancelled' order by actor`,
  );
  expect(rows).toEqual([
    { actor: 'maria', reason: null },
    { actor: 'tom', reason: 'Ordered twice.' },
  ]);
});
