import { describe, expect, test } from 'vitest';

import { MAX_BODY_BYTES } from '../../../shared/lib/limits.ts';
import { Agent } from './support/agent.ts';
import type { HeldJob } from './support/agent.ts';
import { withAgents } from './support/with-agents.ts';
import { useApp } from '../../support/app.ts';

const server = await withAgents(await useApp());
const producer = await server.agent('shop');

async function add(queue: string): Promise<string> {
  const { id } = await producer.done('enqueue', { queue, type: 't', payload: null });
  return id as string;
}

async function toolsOf(agent: Agent): Promise<string[]> {
  const { tools } = await agent.client.listTools();
  return tools.map(({ name }) => name);
}

describe('S2.8 an agent may do only what its token allows', () => {
  test('it sees only the tools of its scopes', async () => {
    const worker = await server.agent('worker', { scope: 'work' });
    const reader = await server.agent('reader', { scope: 'read' });
    expect(await toolsOf(worker)).toEqual(
      expect.arrayContaining(['claim', 'heartbeat', 'complete', 'fail', 'release']),
    );
    expect(await toolsOf(worker)).not.toContain('list_jobs');
    expect(await toolsOf(reader)).toEqual(
      expect.arrayContaining(['list_queues', 'list_jobs', 'get_job']),
    );
    expect(await toolsOf(reader)).not.toContain('claim');
  });

  test('it learns only the problems of its queues', async () => {
    await server.app.database.pool.query(`
      select leasehold.enqueue(leasehold.new_job_id(), q, 't', '{}') from unnest('{ours,theirs}'::text[]) q;
      commit;
      select leasehold.fail(job_id, 'w', fencing_token, 'No.', 'permanent')
      from unnest('{ours,theirs}'::text[]) q, leasehold.claim(q, 'w', gen_random_uuid())`);
    const agent = await server.agent('on call', { scope: 'read', queues: ['ours'] });
    expect(await agent.done('list_problems')).toMatchObject({
      problems: [
        { kind: 'dead', message: '1 job is dead in ours. Retry or cancel the dead jobs.' },
      ],
    });
  });

  test('a token without a scope of this service is refused before the message is read', async () => {
    const answer = await server.app.call('POST', '/mcp', { scope: 'other', body: '{"broken' });
    expect(answer).toMatchObject({ status: 403, body: { code: 'forbidden' } });
  });

  test('a message may be as large as one payload needs, and no larger', async () => {
    const frame = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'ping' });
    const call = (bytes: number) =>
      server.app.call('POST', '/mcp', { body: frame.padEnd(bytes, ' ') });
    expect((await call(MAX_BODY_BYTES)).body['code']).not.toBe('body_too_large');
    expect(await call(MAX_BODY_BYTES + 1)).toMatchObject({
      status: 413,
      body: { code: 'body_too_large' },
    });
  });

  test('a hidden tool is refused and changes nothing', async () => {
    await add('guarded');
    const reader = await server.agent('reader', { scope: 'read' });
    const { isError, content } = await reader.call('claim', { queues: ['guarded'] });
    expect(isError).toBe(true);
    expect(content).toMatchObject({
      code: 'forbidden',
      detail:
        'The token lacks the scope "work" or "human". Create one with: leasehold token --scope work',
    });
    const worker = await server.agent('worker', { scope: 'work' });
    for (const [name, args] of [
      ['enqueue', { queue: 'guarded', type: 't', payload: 1 }],
      ['list_queues', {}],
      ['list_jobs', {}],
    ] as const) {
      expect(await worker.call(name, args)).toMatchObject({
        isError: true,
        content: { code: 'forbidden' },
      });
    }
    expect(await worker.claim({ queues: ['guarded'] })).toMatchObject({ attempt: 1 });
  });

  test('a token for certain queues claims only from these, and sees no others', async () => {
    const hidden = await add('hidden');
    await add('shown');
    const limited = await server.agent('limited', { queues: ['shown'] });
    expect(await limited.call('claim', { queues: ['hidden'] })).toMatchObject({
      isError: true,
      content: { code: 'forbidden' },
    });
    expect(await limited.call('get_job', { job_id: hidden })).toMatchObject({
      isError: true,
      content: { code: 'not_found' },
    });
    const { queues } = await limited.done('list_queues');
    expect(queues).toMatchObject([{ name: 'shown' }]);
    // The agent does not have to name the queue.
    expect(await limited.claim({})).toMatchObject({ queue: 'shown' });
    expect((await limited.done('list_jobs'))['jobs']).toMatchObject([{ queue: 'shown' }]);
  });

  test('a token for all queues must name the queue', async () => {
    expect(await producer.call('claim', {})).toMatchObject({
      isError: true,
      content: { code: 'invalid_request', problems: [{ path: 'queues' }] },
    });
  });

  test('the actor is the subject of the token, and no other agent can report for it', async () => {
    await add('owned');
    const owner = await server.agent('owner');
    const job = (await owner.claim({ queues: ['owned'] })) as HeldJob;
    const thief = await server.agent('thief');
    expect(await thief.done('complete', Agent.lease(job))).toMatchObject({ outcome: 'lease_lost' });
    expect(await owner.done('complete', Agent.lease(job))).toMatchObject({ outcome: 'succeeded' });
    const { finished_by: by } = await owner.done('get_job', { job_id: job.id });
    expect(by).toBe('owner');
  });

  test('a request without a token or with an expired token is refused', async () => {
    const before = server.app.http.endpoint.requests;
    for (const headers of [{}, { authorization: 'Bearer nonsense' }]) {
      const answer = await server.app.call('POST', '/mcp', {
        scope: null,
        headers,
        body: { jsonrpc: '2.0', id: 1, method: 'tools/list' },
      });
      expect(answer).toMatchObject({ status: 401, body: { code: 'unauthenticated' } });
      expect(answer.headers.get('www-authenticate')).toMatch(/^Bearer realm="leasehold"/);
    }
    expect(server.app.http.endpoint.requests).toBe(before);
  });

  test('the log has the call and the tool under one request id', async () => {
    const { lines } = server.app.log;
    lines.length = 0;
    await producer.done('list_queues');
    const served = lines.filter(({ event }) => event === 'request_served');
    expect(served.map(({ fields }) => fields['route'])).toEqual(['/v1/queues', '/mcp']);
    expect(new Set(served.map(({ fields }) => fields['request_id'])).size).toBe(1);
  });
});

test('S2.8 a page of another site cannot call it', async () => {
  const body = { jsonrpc: '2.0', id: 1, method: 'tools/list' };
  const from = (origin: string) => server.app.call('POST', '/mcp', { body, headers: { origin } });
  expect(await from('https://elsewhere.test')).toMatchObject({
    status: 403,
    body: { code: 'forbidden' },
  });
  expect(await from('null')).toMatchObject({ status: 403 });
  expect(await from('https://leasehold.test')).toMatchObject({ status: 200 });
});

test('when a limit of the deployment is reached, the agent gets the time to wait', async () => {
  const limited = server.app.deps({
    platform: {
      rateLimit: {
        check: async ({ route }) =>
          route === '/mcp' ? { outcome: 'allow' } : { outcome: 'deny', retryAfterSeconds: 7 },
      },
    },
  });
  const request = await server.app.request('POST', '/mcp', {
    body: {
      jsonrpc: '2.0',
      id: 1,
      method: 'tools/call',
      params: { name: 'list_queues', arguments: {} },
    },
  });
  const { body } = await server.app.callApp({ deps: limited }, request);
  expect(body).toMatchObject({
    result: { isError: true, structuredContent: { code: 'rate_limited', retry_after_seconds: 7 } },
  });
});
