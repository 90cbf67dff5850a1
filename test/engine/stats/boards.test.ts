/** The boards of pull queues, as the overview and the live feed show them. */
// @module-tag slow
import { beforeEach, expect, onTestFinished, test } from 'vitest';

import { createApp } from '../../../functions/http/app.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { createFeedHub } from '../../../shared/history/feed.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import type { Board, Overview } from '../../../shared/queues/schemas.ts';
import { useApp, type CallOptions } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';
import { fillQueue } from '../../support/sql/backlog.ts';
import { explain } from '../../support/sql/explained.ts';
import { pagesOf } from '../../support/sql/plan-rules.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { view } from '../history/support/viewer.ts';

const app = await useApp();
const QUEUE = 'tasks';
const SECRET = `lh_signal_${'ab12'.repeat(10)}`;

beforeEach(() => configure(QUEUE));

test('a task moves through the lists, which say who holds it and who did it', async () => {
  for (const title of ['done', 'asks', 'dies', 'retries', 'held', 'next']) await add({ title });
  await report(await claim('agent-1'), 'complete');
  await report(await claim(), 'escalate', { question: 'Which card?' });
  await report(await claim(), 'fail', { error: { message: 'No.' }, class: 'permanent' });
  await report(await claim(), 'fail', { error: { message: 'Busy.' }, retry_after_seconds: 60 });
  await claim('maria');
  expect(await readBoard()).toMatchObject({
    waiting: [
      { title: 'next', state: 'queued' },
      { title: 'retries', state: 'retrying' },
    ],
    in_progress: [{ title: 'held', by: 'maria' }],
    needs_person: [
      { title: 'asks', state: 'escalated', text: 'Which card?' },
      { title: 'dies', state: 'dead', text: 'No.' },
    ],
    done: [{ title: 'done', by: 'agent-1' }],
    done_count: { count: 1, capped: false },
  });
});

test('the waiting list begins with the tasks that claims take first', async () => {
  await add({ title: 'later' }, { delay_seconds: 60, priority: 'urgent' });
  await add({ title: 'low' }, { priority: 'low' });
  const jobs = Array.from({ length: 7 }, (_, n) => ({
    queue: QUEUE,
    type: 'review',
    payload: { title: `batch ${n}` },
  }));
  await app.call('POST', '/v1/jobs/batch', { body: { jobs } });
  await add({ title: 'high' }, { priority: 'high' });
  const { waiting } = await readBoard();
  expect(waiting).toHaveLength(5);
  for (const { id } of waiting) expect((await claim()).id).toBe(id);
});

test('a title is the title or the subject, also of a long ticket, and otherwise there is a preview', async () => {
  await add({ subject: 'second', title: ' first ', text: createNoise(10_000) });
  await add({ title: ' ', subject: 'x'.repeat(500) });
  await add({ title: 7 });
  await add('title');
  await add({ title: 'too large to fetch', text: createNoise(200_000) });
  expect((await readBoard()).waiting.map((task) => [task.title, task.payload_preview])).toEqual([
    ['first', null],
    ['x'.repeat(120), null],
    [null, '{"title": 7}'],
    [null, '"title"'],
    [null, null],
  ]);
});

test('the list of jobs has the title of a long ticket, but only in a pull queue', async () => {
  const listTitles = async () => {
    const { body } = await app.call('GET', `/v1/jobs?queue=${QUEUE}&include=payload_preview`);
    return body['jobs'];
  };
  await add({ title: 'Broken teapot', text: createNoise(10_000) });
  expect(await listTitles()).toMatchObject([{ title: 'Broken teapot', payload_preview: null }]);
  await configure(QUEUE, 'handler');
  expect(await listTitles()).toMatchObject([{ title: null }]);
});

test('a queue with a handler has no board', async () => {
  await configure(QUEUE, 'handler');
  expect(await readBoard()).toBeUndefined();
});

test('the latest done tasks and their count stay right from one roll-up to the next', async () => {
  for (let n = 1; n <= 8; n++) {
    await finish(`task ${n}`);
    if (n % 3 === 0) await rollUp();
  }
  const { done, done_count } = await readBoard();
  expect(done.map(({ title }) => title)).toEqual([8, 7, 6, 5, 4].map((n) => `task ${n}`));
  expect(done_count).toEqual({ count: 8, capped: false });
  await advanceClock(app.database.pool, 7 * 24 * 3_600_000);
  expect(await readBoard()).toMatchObject({ done: [], done_count: { count: 0 } });
});

test(
  'behind 100,000 newer tasks, a board is right and reads few pages',
  { tags: 'slow', timeout: 120_000 },
  async () => {
    const { pool } = app.database;
    await finish('old');
    await add({ title: 'asks' });
    await report(await claim(), 'escalate', { question: 'Which card?' });
    await fillQueue(pool, QUEUE, 100_000);
    await pool.query(
      `insert into leasehold.job_events (job_id, type, actor)
     select id, 'created', 'test' from leasehold.jobs where type = 'plan.row'`,
    );
    await report(await claim(), 'complete');
    const lists = {
      needs_person: [{ title: 'asks' }],
      done: [{ type: 'plan.row' }, { title: 'old' }],
    };
    expect(await readBoard()).toMatchObject({ ...lists, done_count: { count: 2, capped: true } });
    await rollUp();
    expect(await readBoard()).toMatchObject({ ...lists, done_count: { count: 2, capped: false } });
    const client = await pool.connect();
    try {
      const call = `select leasehold.read_boards('[{"name": "${QUEUE}", "delivery": "pull"}]', now())`;
      await client.query(call);
      expect(pagesOf(await explain(client, call, []))).toBeLessThan(1000);
    } finally {
      client.release();
    }
  },
);

test('S2.7 twenty viewers get a changed board for as many statements as one', async () => {
  const countStatements = async (viewers: number): Promise<number> => {
    const deps = app.deps();
    let statements = 0;
    const query: Sql['query'] = (...args) => {
      // The feed reads the log again if another test's transaction is open, so those reads vary.
      if (!args[0].includes('log_changes')) statements += 1;
      return deps.sql.query(...args);
    };
    const feed = createFeedHub({ ...deps, sql: { ...deps.sql, query } });
    const open = await Promise.all(
      Array.from({ length: viewers }, async (_, n) =>
        view(await feed.open({ actor: `viewer-${n}`, queues: [QUEUE, `own-${n}`] })),
      ),
    );
    await Promise.all(open.map((one) => one.until(({ messages }) => messages.length > 0)));
    const title = `seen by ${viewers}.`;
    await finish(title);
    await waitForStableLog(deps.sql);
    feed.changed();
    for (const one of open)
      await one.until(({ messages }) => JSON.stringify(messages).includes(title));
    await Promise.all(open.map((one) => one.leave()));
    return statements;
  };
  expect([await countStatements(1), await countStatements(20)]).toEqual([1, 1]);
});

test('a viewer gets no title of another queue, no secret in a title, and none without the scope read', async () => {
  await configure('payroll');
  await add({ title: 'Raise for Bob' }, { queue: 'payroll' });
  const limited = { scope: 'read', queues: [QUEUE] };
  const viewer = await watch(limited);
  await add({ title: `Open ${SECRET}` });
  await viewer.until(({ messages }) => messages.some(({ event }) => event === 'overview'));
  for (const seen of [viewer.messages, (await app.call('GET', '/v1/overview', limited)).body]) {
    expect(JSON.stringify(seen)).toContain('Open lh_signal_ab12ab12****');
    expect(JSON.stringify(seen)).not.toMatch(new RegExp(`Bob|${SECRET}`));
  }
  for (const path of ['/v1/overview', '/v1/events/stream'])
    expect((await app.call('GET', path, { scope: 'work enqueue human' })).status).toBe(403);
});

test('an erased task leaves the boards that are open', async () => {
  await finish('Kept');
  const id = await finish('Refund for Maria');
  await rollUp();
  const viewer = await watch();
  const body = { job: id, reason: 'erasure' };
  expect((await app.call('POST', '/v1/jobs/delete', { body })).status).toBe(200);
  await viewer.until(({ messages }) => messages.some(({ event }) => event === 'overview'));
  expect(JSON.stringify(viewer.messages)).toContain('Kept');
  expect(JSON.stringify(viewer.messages)).not.toContain('Maria');
});

interface Held {
  readonly id: string;
  readonly fencing_token: string;
  readonly actor: string;
}

async function configure(queue: string, delivery = 'pull'): Promise<void> {
  await app.call('PUT', `/v1/queues/${queue}`, { body: { delivery } });
}

async function add(payload: unknown, options: object = {}): Promise<void> {
  const body = { queue: QUEUE, type: 'review', payload, ...options };
  expect((await app.call('POST', '/v1/jobs', { body })).status).toBe(201);
  await advanceClock(app.database.pool, 1);
}

async function claim(actor = 'agent'): Promise<Held> {
  const { body } = await app.call('POST', `/v1/queues/${QUEUE}/claims`, { body: {}, actor });
  return { ...(body['jobs'] as [Held])[0], actor };
}

async function report({ id, fencing_token, actor }: Held, verb: string, fields: object = {}) {
  const body = { fencing_token, ...fields };
  expect(await app.call('POST', `/v1/leases/${id}/${verb}`, { body, actor })).toMatchObject({
    status: 200,
  });
}

async function finish(title: string): Promise<string> {
  await add({ title });
  const held = await claim();
  await report(held, 'complete');
  return held.id;
}

async function rollUp(): Promise<void> {
  const { sql } = app.deps();
  await waitForStableLog(sql);
  while ((await callValue(sql, 'roll_up_stats', { limit: 50_000 })) === 50_000);
}

async function readBoard(): Promise<Board> {
  const { queues } = (await app.call('GET', '/v1/overview')).body as Overview;
  return queues.find(({ name }) => name === QUEUE)?.board as Board;
}

async function watch(options: CallOptions = {}) {
  const request = await app.request('GET', '/v1/events/stream', options);
  const viewer = view(
    (await createApp(app.deps()).fetch(request)).body as ReadableStream<Uint8Array>,
  );
  onTestFinished(() => viewer.leave());
  await viewer.until(({ messages }) => messages.length > 0);
  return viewer;
}

/** Returns text that Postgres can't compress. */
function createNoise(length: number): string {
  return Array.from({ length: length / 32 }, () => crypto.randomUUID().replaceAll('-', '')).join(
    '',
  );
}
