/** A token does only what it names: it gets around no key, handler or schema, and supplies no child. */
import { beforeEach, expect, test } from 'vitest';
import * as z from 'zod';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { signToken, useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { claimJob } from '../../support/sql/lease-core.ts';

const key = (id: string) => id;
const base = { schema: unchecked<string>(), run: () => 'done' };
const placed = defineEvent({
  type: 'order.placed',
  schema: z.string(),
  outbox: { aggregateType: 'order', aggregateId: key },
});
const outbox = { aggregateType: 'order', aggregateId: () => '2' };
const paid = defineEvent({
  type: 'order.paid',
  schema: z.object({
    lines: z.array(z.object({ cents: z.string().transform(Number) })),
    notes: z.unknown(),
  }),
  outbox,
});
const renamed = defineEvent({
  type: 'order.renamed',
  schema: z.object({ name: z.string().optional() }).transform(({ name }) => ({ title: name })),
  outbox,
});
const bonus = defineJob({ ...base, type: 'bonus', uniqueKey: key, orderingKey: key });
const sync = defineJob({ ...base, type: 'sync', debounce: { key, wait: '1 min' } });
const mail = defineJob({ ...base, type: 'mail', queue: 'orders', dedupKey: key });
const fraud = defineJob({ ...base, type: 'fraud', queue: 'orders', dedupKey: key });
const listener = defineJob({
  type: 'listener',
  schema: z.unknown(),
  on: [placed, paid, renamed],
  run: () => null,
});
const pay = defineJob({
  type: 'pay',
  internal: true,
  schema: z.enum(['fraud', 'bonus']),
  run: async ({ payload }, ctx) =>
    await (payload === 'fraud' ? ctx.call('check', fraud, '42') : ctx.call('check', bonus, '42')),
});
const list = [bonus, sync, mail, fraud, listener, pay];
const { app, jobs, work } = withJobs(await useApp({ jobs: list }));
const { pool, sql } = app.database;
// This stores the declarations.
beforeEach(async () => {
  await leasehold({ database: pool, logger: app.log, jobs: list }).runDue();
});

const DAILY = { cron: '0 8 * * *', time_zone: 'UTC' };
const REPLACE = { type: 'fraud', payload: '42', on_duplicate: 'replace', dedup_key: '42' };

/** Returns `ok`, or the text of the refusal. */
async function send(route: string, body: object, known = list, actor = 'mallory') {
  const [method = '', path] = route.split(' ');
  const request = await app.request(method, `/v1/${path}`, { body, actor });
  const answer = await app.callApp(
    { deps: app.deps({ handlers: createRegistry(known) }) },
    request,
  );
  return answer.status < 300 ? 'ok' : JSON.stringify(answer.body);
}

async function addInEachWay(job: object, known = list) {
  await send('PUT schedules/edited', { ...DAILY, type: 'listener', payload: '1' });
  return [
    await send('POST jobs', job, known),
    await send('POST jobs/batch', { jobs: [job] }, known),
    await send('PUT schedules/new', { ...DAILY, ...job }, known),
    await send('PATCH schedules/edited', job, known),
  ];
}

async function runParent(child: 'fraud' | 'bonus') {
  const { id } = await jobs.enqueue(pay, child);
  await work('pay');
  return id;
}

test.each(['enqueue', 'work'])('a token with %s must name its queues', async (scope) => {
  const token = await signToken(scope, { claims: { queues: undefined } });
  const answer = await app.call('GET', '/v1/me', { headers: { authorization: `Bearer ${token}` } });
  expect(answer.status).toBe(401);
  expect(answer.body['detail']).toContain('--all-queues');
});

test.each([
  [{ unique_key: 'again' }, bonus],
  [{ ordering_key: 'other' }, bonus],
  [{ queue: 'orders' }, bonus],
  [{ schema_version: 2 }, bonus],
  [{ dedup_key: 'other' }, fraud],
  [{ debounce_key: '7', debounce_seconds: 1 }, fraud],
  [{ dedup_key: '7' }, sync],
  [{ debounce_seconds: 1, debounce_key: '7' }, sync],
])('%j gets around no key of a definition', async (fields, { type, queue }) => {
  for (const answer of await addInEachWay({ type, queue, payload: '7', ...fields }))
    expect(answer).toContain(`${Object.keys(fields)[0]}: differs from the definition`);
  expect((await pool.query('select from leasehold.job_state')).rowCount).toBe(0);
});

test('a token may repeat a key or add one that the definition lacks, and the code may override one', async () => {
  expect(
    await send('POST jobs', { type: 'bonus', payload: '8', unique_key: '8', dedup_key: 'own' }),
  ).toBe('ok');
  expect(await send('POST jobs', { type: 'sync', payload: '8', dedup_key: 'sync:8' })).toBe('ok');
  expect((await jobs.enqueue(bonus, '8', { uniqueKey: 'again' })).outcome).toBe('created');
});

test('on_duplicate needs a dedup key, which may come from the definition', async () => {
  const { id } = await jobs.enqueue(mail, '5');
  const job = { type: 'mail', payload: '5', on_duplicate: 'replace' };
  expect(await send('POST jobs', job)).toBe('ok');
  const { rows } = await pool.query('select job_id = $1 as is_old from leasehold.job_state', [id]);
  expect(rows).toEqual([{ is_old: false }]);
  expect(await send('POST jobs/batch', { jobs: [job, { ...job, type: 'listener' }] })).toContain(
    'jobs[1].on_duplicate is only allowed',
  );
});

test('neither a schedule nor a deployment without the definition drops a key', async () => {
  const job = { type: 'bonus', queue: 'bonus', payload: '9' };
  expect(await send('PUT schedules/new', { ...DAILY, ...job })).toContain('despite its uniqueKey');
  for (const answer of await addInEachWay(job, []))
    expect(answer).toContain('add the definition to');
});

test.each([
  ['the app', list],
  ['another deployment', []],
])('a worker of %s gets no job that has a handler', async (_, known) => {
  const { id } = await jobs.enqueue(fraud, '1');
  expect(await send('POST queues/orders/claims', {}, known)).toContain('has a handler');
  expect(await send('POST claims', { queues: ['orders'] }, known)).toContain('has a handler');
  const { fencing_token } = await claimJob(sql, 'orders', 'host/1');
  expect(await send(`POST leases/${id}/complete`, { fencing_token }, known, 'host/1')).toContain(
    'has a handler',
  );
});

test('a queue whose handler is gone opens with the delivery pull', async () => {
  await pool.query(`delete from leasehold.processes`);
  expect(await send('POST queues/listener/claims', {}, [])).toContain('delivery to pull');
  await send('PUT queues/listener', { delivery: 'pull' }, []);
  expect(await send('POST queues/listener/claims', {}, [])).toBe('ok');
});

test('the outbox gets no field that the schema drops, and each one that it needs', async () => {
  const known = { lines: [{ cents: '5' }], notes: { any: 1 } };
  const payload = { ...known, lines: [{ cents: '5', free: true }], admin: true };
  const named = { name: 'Ada' };
  const order = { aggregate_type: 'order', aggregate_id: '2' };
  await send('POST outbox/events', { ...order, type: paid.type, payload });
  await jobs.publish(paid, payload);
  await send('POST outbox/events', { ...order, type: renamed.type, payload: named });
  await jobs.publish(renamed, named);
  const { body } = await app.call('GET', '/v1/outbox/aggregates/order/2/events');
  const { events } = body as { events: { payload: unknown }[] };
  expect(events.map((event) => event.payload)).toEqual([known, known, named, named]);
});

test('a known event must fit its definition', async () => {
  const event = { type: placed.type, aggregate_type: 'order', aggregate_id: '1', payload: '1' };
  for (const wrong of [{ payload: 1 }, { aggregate_id: '2' }, { schema_version: 2 }])
    expect(await send('POST outbox/events', { ...event, ...wrong })).toContain(
      Object.keys(wrong)[0],
    );
  expect(await send('POST outbox/events', event)).toBe('ok');
});

test(
  'a dedup key of another type fails at once with the cure, also in the test kit',
  { tags: 'slow' },
  async () => {
    const cure = 'include the type in the key';
    await jobs.enqueue(mail, '42');
    await expect(jobs.enqueue(fraud, '42')).rejects.toThrow(cure);
    expect(await send('POST jobs', REPLACE)).toContain(cure);
    const parent = await jobs.get(await runParent('fraud'));
    expect(parent?.state).toBe('dead');
    expect(JSON.stringify(parent)).toContain(cure);
    const both = defineJob({
      type: 'both',
      run: (_job, ctx) => ctx.spawn('all', [mail.job('1'), fraud.job('1')]),
    });
    await expect(runOnce(both, undefined)).rejects.toThrow(cure);
  },
);

test.each([
  ['taken its dedup key', 'fraud', () => send('POST jobs', { type: 'fraud', payload: '42' })],
  ['taken its unique key', 'bonus', () => send('POST jobs', { type: 'bonus', payload: '42' })],
  [
    'replaced the job with its key',
    'fraud',
    () => jobs.enqueue(fraud, '42').then(() => send('POST jobs', REPLACE)),
  ],
  [
    'scheduled a job with its key',
    'fraud',
    async () => {
      await send('PUT schedules/forged', { ...DAILY, ...REPLACE });
      await pool.query(`select leasehold.fire_schedule(name, decided_until,
          jsonb_build_array(jsonb_build_object('at', decided_until, 'job_id', leasehold.new_job_id())), decided_until, null)
        from leasehold.schedules where name = 'forged'`);
    },
  ],
] as const)('a parent refuses a child if a token has %s', async (_, child, attack) => {
  await attack();
  const parent = await jobs.get(await runParent(child));
  expect(parent?.state).toBe('dead');
  expect(JSON.stringify(parent)).toContain('was added from outside the app');
});

test('a token replaces no child, and the parent follows no replacement of its successor', async () => {
  const id = await runParent('fraud');
  expect(await send('POST jobs', REPLACE)).toContain('is a child');
  await jobs.enqueue(fraud, '42', { onDuplicate: 'replace' });
  expect(await send('POST jobs', REPLACE)).toBe('ok');
  await work('orders');
  await pool.query('select leasehold.wake_parents()');
  await work('pay');
  expect(await jobs.get(id)).toMatchObject({ state: 'dead', error: { code: 'child_failed' } });
});
