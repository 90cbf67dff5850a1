/** What agents need to share a board: time to think, the history of a task, and arguments that arrive with their types. */
import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';

import { createClient } from '../../../functions/package/client.ts';
import { claim, complete, work } from '../../../functions/package/pull.ts';
import type { ClaimHistory } from '../../../functions/package/pull.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { signToken, useApp } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { Agent } from './support/agent.ts';
import type { HeldJob } from './support/agent.ts';
import { withAgents } from './support/with-agents.ts';

const server = await withAgents(await useApp());
const { app } = server;
const { pool, sql } = app.database;
const queue = 'refunds';
const admin = await server.agent('admin');
const maria = await server.agent('maria', { scope: 'work human' });
const [ann, bob, cy] = (await Promise.all(
  ['ann', 'bob', 'cy'].map((name) => server.agent(name, { scope: 'work', queues: [queue] })),
)) as [Agent, Agent, Agent];
const client = createClient({
  url: server.url,
  token: await signToken('work', { subject: 'dan', queues: [queue] }),
});

async function createBoard(settings: object = {}): Promise<string> {
  const body = { delivery: 'pull', backoff_initial_ms: 0, ...settings };
  expect((await app.call('PUT', `/v1/queues/${queue}`, { body })).status).toBeLessThan(300);
  return await addJob(sql, { queue });
}

const take = async (agent: Agent, args = {}) =>
  (await agent.claim({ queues: [queue], ...args })) as HeldJob;
const takeAnd = async (agent: Agent, tool: string, args: object) =>
  await agent.done(tool, { ...Agent.lease(await take(agent)), ...args });
const historyOf = (job: HeldJob) => job['history'] as ClaimHistory;

async function answer(note: string): Promise<void> {
  const { job } = await maria.done('claim_as_person');
  await maria.done('send_back', { ...Agent.lease(job as HeldJob), note });
}

describe('an agent that thinks', () => {
  test("keeps its task for five minutes over MCP, with the queue's defaults", async () => {
    await createBoard();
    const job = await take(ann);
    await advanceClock(pool, '5 min');
    expect(await bob.claim({})).toBeUndefined();
    expect(await ann.done('complete', Agent.lease(job))).toEqual({ outcome: 'succeeded' });
  });

  test("keeps its task for five minutes over HTTP, with the guide's settings", async () => {
    const guide = readFileSync('docs/guides/task-board.md', 'utf8');
    await createBoard(JSON.parse(/'(\{"delivery"[^']+)'/.exec(guide)?.[1] ?? '') as object);
    const job = await claim(client, queue);
    await advanceClock(pool, '5 min');
    expect(job && (await complete(client, job))).toMatchObject({ outcome: 'succeeded' });
  });

  test.each([
    [{}, {}, 600],
    [{ lease_seconds: 800 }, {}, 800],
    [{ timeout_seconds: 120 }, {}, 120],
    [{}, { lease_seconds: 20 }, 20],
  ])('in a queue with %o, and asking for %o, gets %i s', async (settings, args, seconds) => {
    await createBoard(settings);
    expect((await take(ann, args))['lease_remaining_ms']).toBe(seconds * 1000);
  });

  test.each([
    [{}, {}, 600],
    [{ lease_seconds: 800 }, {}, 800],
    [{ timeout_seconds: 120 }, {}, 120],
    [{}, { lease_seconds: 40 }, 40],
  ])(
    'in a queue with %o, renews a short lease with %o to %i s',
    async (settings, args, seconds) => {
      await createBoard(settings);
      const lease = Agent.lease(await take(ann, { lease_seconds: 20 }));
      const beat = await ann.done('heartbeat', { ...lease, progress: 'reading', ...args });
      expect(Math.ceil(Number(beat['lease_remaining_ms']) / 1000)).toBe(seconds);
    },
  );

  test("doesn't change the lease of a claim over HTTP", async () => {
    await createBoard();
    expect(await claim(client, queue)).toMatchObject({ lease_seconds: 30 });
  });

  test('and crashes loses its task to an agent who learns how far it got', async () => {
    const id = await createBoard();
    await takeAnd(ann, 'heartbeat', { progress: 'Refunded card 1.' });
    await advanceClock(pool, '601 s');
    expect(await take(bob)).toMatchObject({
      id,
      history: { entries: [{ type: 'lease_expired', by: 'ann', text: 'Refunded card 1.' }] },
    });
  });
});

describe("a claim's history", () => {
  test('has the failures, the notes and each question with its answer, and nothing of other jobs', async () => {
    const id = await createBoard({ max_attempts: 9 });
    const other = await addJob(sql, { queue: 'other' });
    await callRow(sql, 'release', { ...(await claimJob(sql, 'other')), reason: other });
    await takeAnd(ann, 'fail', { code: 'declined', message: 'I already refunded card 1.' });
    await takeAnd(ann, 'ask_a_human', { question: 'Cash?' });
    // She looks at it first, and puts it back.
    const { job: seen } = await maria.done('claim_as_person');
    await maria.done('release', Agent.lease(seen as HeldJob));
    await answer('No cash.');
    await takeAnd(maria, 'release', { reason: 'She wants a voucher.' });
    await takeAnd(bob, 'fail', { code: 'sold_out', message: 'No vouchers left.' });
    await takeAnd(bob, 'ask_a_human', { question: 'Tea instead?' });
    await answer('Yes.');

    const job = await take(cy);
    const at = expect.stringMatching(/^\d{4}-.*Z$/) as string;
    expect([job.id, historyOf(job)]).toEqual([
      id,
      {
        status: 'complete',
        entries: [
          { type: 'failed', at, by: 'ann', code: 'declined', text: 'I already refunded card 1.' },
          {
            type: 'asked',
            at,
            by: 'ann',
            text: 'Cash?',
            answer: { at, by: 'maria', text: 'No cash.' },
          },
          { type: 'released', at, by: 'maria', text: 'She wants a voucher.' },
          { type: 'failed', at, by: 'bob', code: 'sold_out', text: 'No vouchers left.' },
          {
            type: 'asked',
            at,
            by: 'bob',
            text: 'Tea instead?',
            answer: { at, by: 'maria', text: 'Yes.' },
          },
        ],
      },
    ]);
  });

  test("reaches a person, and then a pull worker's handler with that person's note", async () => {
    await createBoard({ on_exhausted: 'escalate', escalate_after: 1 });
    await takeAnd(ann, 'fail', { code: 'stuck', message: 'Stuck.' });
    const job = (await maria.done('claim_as_person'))['job'] as HeldJob;
    expect(historyOf(job).entries).toMatchObject([{ type: 'failed', text: 'Stuck.' }]);
    await maria.done('send_back', { ...Agent.lease(job), note: 'Try again.' });
    const stop = new AbortController();
    let seen: ClaimHistory | undefined;
    const options = { signal: stop.signal, onEnd: () => stop.abort(), wait: '0 s' } as const;
    await work(client, queue, ({ history }) => void (seen = history), options);
    expect(seen?.entries).toMatchObject([
      { type: 'failed' },
      { type: 'retried', by: 'maria', text: 'Try again.' },
    ]);
  });

  test('keeps a failure behind many releases, and says that it has left some out', async () => {
    await createBoard();
    await takeAnd(ann, 'fail', { code: 'half', message: 'Paid half.' });
    for (let n = 1; n <= 12; n += 1)
      await callRow(sql, 'release', { ...(await claimJob(sql, queue)), reason: String(n) });
    const { status, entries } = historyOf(await take(bob));
    expect([status, entries.map(({ text }) => text).join()]).toEqual([
      'truncated',
      'Paid half.,3,4,5,6,7,8,9,10,11,12',
    ]);
  });

  test('has at most 64 KiB, and keeps the newest question with its answer', async () => {
    await createBoard();
    for (const mark of '123') {
      await takeAnd(ann, 'ask_a_human', { question: mark + '€'.repeat(3999) });
      await answer(mark + '€'.repeat(3999));
    }
    const { status, entries } = historyOf(await take(bob));
    const marks = entries.map(({ text, answer: reply }) => `${text?.[0]}${reply?.text?.[0]}`);
    expect([status, marks]).toEqual(['truncated', ['22', '33']]);
  });

  test('masks a token that an earlier worker has quoted', async () => {
    await createBoard();
    await takeAnd(ann, 'release', { reason: `lh_signal_${'a'.repeat(40)}` });
    expect(historyOf(await take(bob)).entries[0]?.text).toMatch(/\*{32}$/);
  });

  test('has nothing of an erased job that had the same id', async () => {
    const id = await createBoard();
    await takeAnd(ann, 'fail', { code: 'no', message: 'Her address.', class: 'permanent' });
    const deleted = await app.call('POST', '/v1/jobs/delete', {
      body: { jobs: [id], reason: 'Erasure.' },
    });
    expect(deleted.body).toMatchObject({ count: 1 });
    await addJob(sql, { queue, id });
    await takeAnd(ann, 'release', {});
    expect(historyOf(await take(bob)).entries).toMatchObject([{ type: 'released' }]);
  });

  test("isn't given to anyone but the holder", async () => {
    const id = await createBoard();
    await take(ann);
    const read = `select from leasehold.claim_history($1, $2)`;
    const count = async (owner: string) =>
      (await pool.query(read, [owner, JSON.stringify([id])])).rowCount;
    expect([await count('ann'), await count('bob')]).toEqual([1, 0]);
  });

  test("costs a first claim nothing, and doesn't fail a later one if it can't be read", async () => {
    await createBoard();
    let reads = 0;
    const real = app.deps().sql;
    const broken: Sql = {
      ...real,
      query: (text, ...rest) =>
        text.includes('claim_history')
          ? Promise.reject(new Error(`Read ${(reads += 1)} failed.`))
          : real.query(text, ...rest),
    };
    const claimAndRelease = async () => {
      const request = await app.request('POST', `/v1/queues/${queue}/claims`, { body: {} });
      const { body } = await app.callApp({ deps: app.deps({ sql: broken }) }, request);
      const [job] = body['jobs'] as [HeldJob];
      const { fencing_token } = job;
      await app.call('POST', `/v1/leases/${job.id}/release`, { body: { fencing_token } });
      return [historyOf(job), reads];
    };
    expect(await claimAndRelease()).toEqual([{ status: 'complete', entries: [] }, 0]);
    expect(await claimAndRelease()).toEqual([{ status: 'missing', entries: [] }, 1]);
  });
});

describe('the arguments of the tools', () => {
  interface Schema {
    readonly type?: unknown;
    readonly anyOf?: readonly Schema[];
    readonly oneOf?: readonly Schema[];
  }
  const hasType = ({ type, anyOf, oneOf = anyOf }: Schema): boolean =>
    type !== undefined || oneOf?.every(hasType) === true;

  test('all have a type, because some clients would send them as text otherwise', async () => {
    const { tools } = await admin.client.listTools();
    const untyped = tools.flatMap(({ name, inputSchema }) =>
      Object.entries(inputSchema.properties ?? {})
        .filter(([, schema]) => !hasType(schema as Schema))
        .map(([field]) => `${name}.${field}`),
    );
    expect([tools.length > 20, untyped]).toEqual([true, []]);
  });

  test.each([[{ rejected: true }], [[1, 'a']], [false], ['false'], ['{"a":1}'], [0], [null]])(
    'carry %j unchanged',
    async (value) => {
      await admin.done('enqueue', { queue, type: 'review', payload: value });
      const job = await take(ann);
      await ann.done('complete', { ...Agent.lease(job), result: value });
      const { result } = await admin.done('get_job', { job_id: job.id });
      expect([job.payload, result]).toEqual([value, value]);
    },
  );
});
