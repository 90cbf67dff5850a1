/**
 * Calls every route of the contract and every MCP tool, with each single scope, against data that carries a mark.
 * A new route or tool is covered by itself. If no call of it succeeds, give its fields a value in `fieldsFor`.
 */
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { createApp } from '../../../functions/http/app.ts';
import { OPERATIONS } from '../../../shared/api/operations.ts';
import type { DescribedCall } from '../../../shared/api/operations.ts';
import { TOOLS } from '../../../functions/mcp/tools.ts';
import { toCallRequest } from '../../../shared/api/calls.ts';
import type { CallName } from '../../../shared/api/calls.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { withAgents } from '../mcp/support/with-agents.ts';
import { useApp } from '../../support/app.ts';
import { readClock } from '../../support/clock.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { addJob, claimJob, report } from '../support/pull.ts';
import { startJob } from '../support/steps.ts';

type Fields = Readonly<Record<string, unknown>>;
interface Caller {
  readonly scope: string;
  readonly queues?: readonly string[];
}
interface Result {
  readonly ok: boolean;
  readonly text: string;
}

const CALLERS: readonly Caller[] = SCOPES.flatMap((scope) => [
  { scope },
  { scope, queues: ['mine'] },
]);
/** Whoever takes a job gets its payload. */
const CLAIMS = new Set(['claimFromQueue', 'claimFromQueues', 'claim', 'claim_as_person']);

/** The marks also hold the secret of a signal URL. No single scope may see it, except for a worker in its claim. */
const SECRET = '0123456789abcdef'.repeat(2);
const LINK = `/signal/lh_signal_00000000${SECRET}.e30`;

const { app, agent: connect } = await withAgents(await useApp({ resetPer: 'file' }));

await addJob(app, 'first');
await waitForStableLog(app.database.sql);
const logStart = (await app.call('GET', '/v1/events')).body['next_cursor'] as string;
const targets = [
  ...(await fillQueue('other')),
  ...(await fillQueue('mine')),
  ...(await addEvents()),
];
// Limits belong to no queue, so a caller with limited queues sees none of their keys.
await app.database.pool.query(
  `insert into leasehold.limits (id, concurrency) values ('mine', 1), ('mine:MARK-other', 2)`,
);
const lastOther = await addJob(app, 'other', { payload: 'MARK-other' });
const lastJob = await addJob(app, 'mine', { payload: 'MARK-mine' });
await waitForStableLog(app.database.sql);
const filledAt = new Date(await readClock(app.database.pool)).toISOString();
const restore = await saveTables();
const agents = await Promise.all(CALLERS.map((caller) => connect('route-tests', caller)));

test.each(OPERATIONS)('$method $path shows only what the caller may read', async (operation) => {
  const schemas = [operation.query, operation.body, z.object(operation.params)];
  const inputs = inputsFor(operation.id, schemas, operation.example);
  const faults = await findFaults(
    operation.id,
    inputs,
    operation.method !== 'GET',
    (caller, input) => send(operation, caller, input),
  );
  expect(faults).toEqual([]);
});

test.each(TOOLS)('the tool $name shows only what the caller may read', async (tool) => {
  const writes = tool.hints.readOnlyHint !== true;
  const faults = await findFaults(
    tool.name,
    inputsFor(tool.name, [tool.input]),
    writes,
    async (caller, input) => {
      const result = await agents[CALLERS.indexOf(caller)]?.client
        .callTool({ name: tool.name, arguments: input })
        .catch((error: unknown) => ({ isError: true, error: String(error) }));
      return { ok: result?.isError !== true, text: JSON.stringify(result) };
    },
  );
  expect(faults).toEqual([]);
});

test('operate includes read', async () => {
  const { body } = await app.call('GET', `/v1/jobs/${lastJob}`, { scope: 'operate' });
  expect(body['payload']).toBe('MARK-mine');
});

test('a parent shows the results of its children to a caller who may read them all', async () => {
  const path = `/v1/jobs/${String(targets.findLast((one) => one['isParent'] === true)?.['id'])}`;
  const joinFor = async (queues?: string[]) =>
    ((await app.call('GET', path, defined({ queues }))).body['steps'] as Fields[]).at(-1);
  const shown = { result_json: expect.stringContaining('MARK-other') as string };
  expect(await joinFor()).toMatchObject(shown);
  expect(await joinFor(['mine', 'other'])).toMatchObject(shown);
  expect(await joinFor(['mine'])).toMatchObject({ result_json: null, result_left_out: true });
});

test('only a caller who may add jobs chooses what a schedule adds', async () => {
  const schedule = { cron: '0 0 1 1 *', time_zone: 'UTC', type: 'task', payload: 1 };
  const status = async (method: string, body: Fields, scope = 'operate') =>
    (await app.call(method, '/v1/schedules/mine', { body, scope })).status;
  expect(await status('PUT', schedule)).toBe(403);
  expect(await status('PATCH', { payload: 2 })).toBe(403);
  expect(await status('PATCH', { type: 'refund' })).toBe(403);
  expect(await status('PATCH', { queue: 'other' })).toBe(403);
  expect(await status('PATCH', { cron: '0 0 2 1 *' })).toBe(200);
  expect(await status('PUT', schedule, 'operate enqueue')).toBe(200);
  await restore();
});

test('a search by tag does not tell what other queues have', async () => {
  onTestFinished(async () => {
    await restore();
  });
  const jobs = Array.from({ length: 1000 }, () => ({
    queue: 'other',
    type: 'task',
    payload: 0,
    tags: ['tenant:acme'],
  }));
  for (let batch = 0; batch < 5; batch += 1) {
    expect((await app.call('POST', '/v1/jobs/batch', { body: { jobs } })).status).toBe(201);
  }
  const { body } = await app.call('GET', '/v1/jobs?tag=tenant:acme', { queues: ['mine'] });
  expect(body).toMatchObject({ jobs: [], next_cursor: null, searched_back_to: null });
});

/** @returns the calls that showed too much, or all rejections if no call succeeded */
async function findFaults(
  name: string,
  inputs: readonly Fields[],
  writes: boolean,
  call: (caller: Caller, input: Fields) => Promise<Result>,
): Promise<unknown[]> {
  const results: Result[] = [];
  const faults: unknown[] = [];
  for (const caller of CALLERS) {
    const reads = caller.scope === 'read' || caller.scope === 'operate';
    for (const input of inputs) {
      const result = await call(caller, input);
      if (writes && result.ok) await restore();
      results.push(result);
      const showsOther = caller.queues !== undefined && result.text.includes('MARK-other');
      const showsUnread = !reads && !CLAIMS.has(name) && result.text.includes('MARK-');
      const isWorker = caller.scope === 'work' && CLAIMS.has(name);
      const showsSecret = !isWorker && result.text.includes(SECRET);
      if (showsOther || showsUnread || showsSecret) faults.push({ caller, input });
      if (/lacks the scope|Tool \w+ not found/.test(result.text)) break;
      // For a caller with all queues, only the scope matters.
      if (result.ok && caller.queues === undefined) break;
    }
  }
  // Rejections alone prove nothing. No single scope may store or run a schedule, or run a backfill, and none may watch a job: that takes a watch token.
  if (
    ['putSchedule', 'runSchedule', 'rerunJobs', 'watchJob'].includes(name) ||
    results.some(({ ok }) => ok)
  )
    return faults;
  return [...new Set(results.map(({ text }) => text.replace(/"request_id.*/, '')))];
}

async function send({ id }: DescribedCall, caller: Caller, input: Fields): Promise<Result> {
  const { method, path, query = {}, body } = toCallRequest(id as CallName, input);
  const search = new URLSearchParams(query as Record<string, string>);
  const request = await app.request(method, `${path}?${search.toString()}`, { ...caller, body });
  const response = await createApp(app.deps()).fetch(request);
  const isStream = response.headers.get('content-type')?.includes('event-stream') === true;
  let text = '';
  for await (const chunk of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
    text += chunk;
    if (isStream && text.includes(input['queue'] === 'other' ? lastOther : lastJob)) break;
  }
  await app.backgroundDone();
  return { ok: response.ok, text };
}

/** One input for each target: the example, the required fields, and the fields that choose a job or a queue. */
function inputsFor(name: string, schemas: readonly unknown[], example: Fields = {}): Fields[] {
  const shape = schemas.flatMap((schema) => {
    const object = schema instanceof z.ZodPipe ? schema.in : schema;
    return object instanceof z.ZodObject ? Object.entries<z.ZodType>(object.shape) : [];
  });
  const required = shape.filter(([, field]) => !field.safeParse(undefined).success);
  const needed = [...required.map(([key]) => key), ...Object.keys(example)];
  const choosing = shape.map(([key]) => key).filter((key) => /^(?:queues?|job_id)$/.test(key));
  const inputs = targets.flatMap((target) => {
    const { common, special } = fieldsFor(target);
    return [[], ...choosing.map((key) => [key])].map((more) => ({
      ...example,
      ...Object.fromEntries(
        Object.entries(common).filter(([key]) => [...needed, ...more].includes(key)),
      ),
      ...special[name],
    }));
  });
  // A dry run shows error messages. These go first, because a caller with all queues stops at its first success.
  // No single scope allows the dry run of a delete.
  if (name === 'cancelJobs' || name === 'retryJobs')
    for (const filter of [{ type: 'task' }, { search: 'task' }, { queue: 'other' }])
      inputs.unshift({ filter, dry_run: true });
  return [...new Map(inputs.map((input) => [JSON.stringify(input), input])).values()];
}

/** Values by the name of their field, and what single calls need besides. */
function fieldsFor({ id, queue, fencing_token = '1' }: Fields) {
  const common: Fields = {
    id,
    job_id: id,
    job: id,
    event_ids: [id],
    fencing_token,
    reports: [{ id, fencing_token }],
    queue,
    queues: [queue],
    filter: { queue },
    name: queue,
    dedup_key: 'key',
    aggregate_type: 'order',
    aggregate_id: '1',
    type: 'task',
    payload: 0,
    reason: 'why',
    note: 'note',
    question: 'What now?',
    happened: true,
    delay_seconds: 1,
    error: { code: 'broken', message: 'It is broken.' },
    at: filledAt,
    wait: 0,
    jobs: [{ queue, type: 'task', payload: 0 }],
    expected_count: 1,
    progress: 'half',
    code: 'broken',
    message: 'It is broken.',
    class: 'permanent',
  };
  const special: Readonly<Record<string, Fields>> = {
    findJob: { queue, dedup_key: 'key' },
    claimFromQueues: fencing_token === '1' ? {} : { as_person: true },
    deleteQueue: { queue: queue === 'mine' ? 'empty' : queue },
    deleteJobs: { filter: undefined, job: id },
    listChildren: { step: 'children' },
    followEventLog: { cursor: logStart },
    enqueue: { idempotency_key: 'once' },
  };
  return { common, special };
}

/** Adds a job in each state and a schedule, all with the mark of the queue. The parents have children in `other`. */
async function fillQueue(queue: string): Promise<Fields[]> {
  const mark = `MARK-${queue}${LINK}`;
  const fields = { payload: mark, headers: { mark }, tags: [mark] };
  const made: Fields[] = [];
  for (const end of ['die', 'escalate', 'ask', 'run', 'wait'] as const) {
    const job = await startJob(app, queue, {
      ...fields,
      ...(end === 'wait' && { dedup_key: 'key' }),
    });
    await job.save('saved', mark);
    await job.begin(queue);
    const isParent = queue === 'mine' && (end === 'die' || end === 'wait');
    if (isParent) {
      await job.spawn('children', ['other', 'other']);
      await report(app, await claimJob(app, 'other'), 'complete', { result: `MARK-other${LINK}` });
      const error = { code: 'broken', message: `MARK-other${LINK}` };
      await report(app, await claimJob(app, 'other'), 'fail', { error, class: 'permanent' });
      await job.join('children');
    }
    if (end === 'wait') await job.waitFor('paid');
    else if (end !== 'run') await job[end]();
    if (end !== 'escalate' && end !== 'ask')
      made.push({ id: job.id, queue, isParent: isParent && end === 'die' });
  }
  const claim = await app.call('POST', '/v1/claims', {
    body: { as_person: true, queues: [queue] },
  });
  const [held] = claim.body['jobs'] as Fields[];
  const schedule = { cron: '0 0 1 1 *', time_zone: 'UTC', queue, type: 'task', payload: mark };
  await app.call('PUT', `/v1/schedules/${queue}`, { body: schedule });
  await app.call('PUT', '/v1/queues/empty', { body: { weight: 2 } });
  return [{ id: held?.['id'], queue, fencing_token: held?.['fencing_token'] }, ...made];
}

/** Events belong to no queue, so a caller with limited queues sees none. */
async function addEvents(): Promise<Fields[]> {
  const body = {
    aggregate_type: 'order',
    aggregate_id: '1',
    type: 'paid',
    payload: `MARK-other${LINK}`,
  };
  const added = await app.call('POST', '/v1/outbox/events', { body });
  const published = await app.call('POST', '/v1/events', {
    body: { type: body.type, payload: body.payload, tags: ['MARK-other'] },
  });
  return [added, published].map((event) => ({ id: event.body['id'], queue: 'other' }));
}

/** @returns a function that undoes all changes since now, so that each call meets the same data */
async function saveTables(): Promise<() => Promise<unknown>> {
  const { pool } = app.database;
  const { rows } = await pool.query<{ name: string }>(
    `select tablename as name from pg_tables where schemaname = 'leasehold'`,
  );
  const forEach = (text: string) => rows.map(({ name }) => text.replaceAll('%', name)).join(';');
  await pool.query(`create schema saved; ${forEach('create table saved.% as table leasehold.%')}`);
  const copy =
    'delete from leasehold.%; insert into leasehold.% overriding system value table saved.%';
  return () => pool.query(`set local session_replication_role = replica; ${forEach(copy)}`);
}
