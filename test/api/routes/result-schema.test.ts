/** The doors that refuse a result which breaks its schema. `engine/jobs/result-schema.test.ts` has the readers. */
import { beforeEach, expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { work } from '../../../functions/package/pull.ts';
import { useApp } from '../../support/app.ts';
import { withClient } from '../../support/with-client.ts';
import { Agent } from '../mcp/support/agent.ts';
import type { HeldJob } from '../mcp/support/agent.ts';
import { withAgents } from '../mcp/support/with-agents.ts';

const review = defineJob({ type: 'review', schema: z.number() }).returns(
  z.object({ euros: z.number().transform((euros) => euros * 100) }),
);
const dated = defineJob({ type: 'dated', queue: 'review' }).returns(z.date());
const app = await useApp({ jobs: [review, dated] });
const { client } = await withClient(app);
const agent = await (await withAgents(app)).agent('agent-7');
const post = (path: string, body: object) => app.call('POST', `/v1/${path}`, { body });
const read = async (id: string) => (await app.call('GET', `/v1/jobs/${id}`)).body;
const add = async (payload: number | null = 1, type = 'review') =>
  String((await post('jobs', { queue: 'review', type, payload })).body['id']);
const claim = async (limit = 1) =>
  (await post('queues/review/claims', { limit })).body['jobs'] as HeldJob[];
const WRONG = [{ path: 'result.euros', message: expect.stringContaining('expected number') }];

beforeEach(() => app.call('PUT', '/v1/queues/review', { body: { delivery: 'pull' } }));

test('a wrong result is refused with its fields, and a right one is stored without dropped fields', async () => {
  const id = await add();
  const [{ fencing_token }] = await claim();
  const complete = (result: unknown) => post(`leases/${id}/complete`, { fencing_token, result });
  expect(await complete({ euros: 'many' })).toMatchObject({
    status: 400,
    body: { problems: WRONG },
  });
  expect(await complete(undefined)).toMatchObject({ status: 400 });
  expect(await read(id)).toMatchObject({ state: 'running', attempt: 1 });
  expect(await complete({ euros: 9, note: 'Fine.' })).toMatchObject({ status: 200 });
  expect((await read(id))['result']).toEqual({ euros: 9 });
});

test('without the lease, a wrong result is not what is wrong', async () => {
  const id = await add();
  await claim();
  const late = await post(`leases/${id}/complete`, { fencing_token: '7', result: 'Looks fine' });
  expect(late.body).toMatchObject({ code: 'lease_lost' });
});

test('a list with a wrong result is refused whole', async () => {
  const ids = [await add(), await add()];
  const reports = (await claim(2)).map(({ id, fencing_token }, at) => ({
    id,
    fencing_token,
    result: { euros: at === 0 ? 9 : null },
  }));
  expect((await post('leases/complete', { reports })).body).toMatchObject({
    problems: [{ path: 'reports[1].result.euros' }],
  });
  expect(await Promise.all(ids.map(read))).toMatchObject([
    { state: 'running' },
    { state: 'running' },
  ]);
});

test("a person's wrong result is refused too", async () => {
  const id = await add();
  const [held] = await claim();
  await post(`leases/${id}/escalate`, { fencing_token: held.fencing_token, question: 'How much?' });
  const [{ fencing_token }] = (await post('claims', { as_person: true })).body['jobs'] as HeldJob[];
  const refused = await post(`leases/${id}/complete`, { fencing_token, result: {} });
  expect(refused.body).toMatchObject({ problems: WRONG });
});

test('a claim carries the JSON Schema of what to send, with a date as text', async () => {
  await add();
  await add(null, 'dated');
  const [first, second] = await claim(2);
  expect(first).toMatchObject({
    result_schema: {
      type: 'object',
      properties: { euros: { type: 'number' } },
      required: ['euros'],
    },
  });
  expect(second).toMatchObject({ result_schema: { type: 'string', format: 'date-time' } });
});

test('an agent gets the schema, and can correct its result', async () => {
  await add();
  const job = (await agent.claim({ queues: ['review'] })) as HeldJob;
  expect(job).toMatchObject({ result_schema: { required: ['euros'] } });
  const refused = await agent.call('complete', { ...Agent.lease(job), result: { euros: 'Fine' } });
  expect(refused).toMatchObject({ isError: true, content: { problems: WRONG } });
  expect(await agent.done('complete', { ...Agent.lease(job), result: { euros: 9 } })).toEqual({
    outcome: 'succeeded',
  });
});

test('`work` fails the attempt of a wrong result, and completes the others', async () => {
  const ids = [await add(1), await add(2), await add(3)];
  const stop = new AbortController();
  const outcomes: Record<string, unknown> = {};
  await work(client, 'review', ({ payload }) => ({ euros: payload === 2 ? 'two' : payload }), {
    signal: stop.signal,
    concurrency: 3,
    wait: '0 s',
    onEnd: ({ payload }, { outcome, code }) => {
      outcomes[String(payload)] = code ?? outcome;
      if (Object.keys(outcomes).length === 3) stop.abort();
    },
  });
  expect(outcomes).toEqual({ 1: 'succeeded', 2: 'invalid_result', 3: 'succeeded' });
  expect(await Promise.all(ids.map(read))).toMatchObject([
    { result: { euros: 1 } },
    { state: 'escalated', refused_result: { euros: 'two' } },
    { result: { euros: 3 } },
  ]);
});
