import { describe, expect, test, vi } from 'vitest';

import type { Answer } from '../../support/app.ts';
import { useApp } from '../../support/app.ts';
import { Agent } from './support/agent.ts';
import type { HeldJob } from './support/agent.ts';
import { withAgents } from './support/with-agents.ts';

const server = await withAgents(await useApp());
const agent = await server.agent('agent-7');

const post = (body: unknown, headers: Readonly<Record<string, string>> = {}): Promise<Answer> =>
  server.app.call('POST', '/mcp', { body, headers });
const LIST = { jsonrpc: '2.0', id: 1, method: 'tools/list' };

/** A request in the protocol version of 2026. Each request names its client and its version. */
function modernRequest(method: string, params: object, version = '2026-07-28'): Promise<Answer> {
  const about = 'io.modelcontextprotocol';
  const meta = {
    [`${about}/protocolVersion`]: version,
    [`${about}/clientInfo`]: { name: 'by-hand', version: '1' },
    [`${about}/clientCapabilities`]: {},
  };
  return post(
    { jsonrpc: '2.0', id: 1, method, params: { ...params, _meta: meta } },
    { 'mcp-protocol-version': version, 'mcp-method': method },
  );
}

describe('/mcp uses streamable HTTP without sessions or streams', () => {
  test.each(['2026-07-28', 'legacy'] as const)(
    'an agent with protocol %s connects and works',
    async (era) => {
      const one = await server.agent('agent-8', { era });
      expect(one.client.getServerVersion()).toMatchObject({ name: 'leasehold' });
      expect(Object.keys(one.client.getServerCapabilities() ?? {}).toSorted()).toEqual([
        'prompts',
        'resources',
        'tools',
      ]);
      expect(one.client.getInstructions()).toContain('lease_lost');
      const queues = [`era-${era}`];
      await one.done('enqueue', { queue: queues[0], type: 't', payload: null });
      const job = (await one.claim({ queues })) as HeldJob;
      expect(await one.done('complete', Agent.lease(job))).toMatchObject({ outcome: 'succeeded' });
      expect(await one.done('complete', { ...Agent.lease(job), fencing_token: '9' })).toMatchObject(
        {
          outcome: 'lease_lost',
        },
      );
    },
  );

  test.each(['2026-07-28', 'legacy'] as const)(
    'a message of protocol %s writes only to the log',
    async (era) => {
      const warned = vi.spyOn(console, 'warn');
      const one = await server.agent('agent-8', { era });
      await one.done('list_queues');
      expect(warned).not.toHaveBeenCalled();
    },
  );

  test(
    'an older client asks for a stream, is told that there is none, and continues',
    { tags: 'slow' },
    async () => {
      server.requests.length = 0;
      const one = await server.agent('agent-8', { era: 'legacy' });
      await expect.poll(() => server.requests).toContain('GET /mcp');
      expect(await one.done('list_queues', { limit: 1 })).toHaveProperty('queues');
    },
  );

  test('a client that wants to follow changes is told that there are no streams', async () => {
    const { status, headers, body } = await modernRequest('subscriptions/listen', {
      notifications: { toolsListChanged: true },
    });
    expect({ status, type: headers.get('content-type') }).toEqual({
      status: 200,
      type: 'application/json',
    });
    expect(body).toMatchObject({ error: { code: -32_603 } });
  });

  test('a request gets a JSON response without a session', async () => {
    const { status, headers, body } = await post(LIST);
    expect(status).toBe(200);
    expect(headers.get('content-type')).toBe('application/json');
    expect(headers.get('mcp-session-id')).toBeNull();
    expect(body).toMatchObject({ jsonrpc: '2.0', id: 1 });
    expect(body).toHaveProperty('result.tools.0.name', 'claim');
  });

  test('a notification is accepted without a response', async () => {
    const { status, body } = await post({ jsonrpc: '2.0', method: 'notifications/initialized' });
    expect({ status, body }).toEqual({ status: 202, body: {} });
  });

  test.each(['GET', 'DELETE'])('%s is not allowed for this path', async (method) => {
    const { status, headers } = await server.app.call(method, '/mcp');
    expect({ status, allow: headers.get('allow') }).toEqual({ status: 405, allow: 'POST' });
  });

  test.each([
    ['no message', { hello: 'there' }],
    ['several messages in one body', [LIST, { ...LIST, id: 2 }]],
    [
      'a request and its own cancellation',
      [LIST, { jsonrpc: '2.0', method: 'notifications/cancelled', params: { requestId: 1 } }],
    ],
    ['null', null],
    ['no JSON', '{"jsonrpc":'],
    ['JSON with a duplicate key', '{"jsonrpc":"2.0","id":1,"id":2,"method":"ping"}'],
  ])('%s is refused', async (_name, body) => {
    const { status, headers, body: problem } = await post(body);
    expect(status).toBe(400);
    expect(headers.get('content-type')).toBe('application/problem+json');
    expect(problem['code']).toMatch(/^invalid_(?:json|request)$/);
  });

  test('an unknown protocol version is refused, with a list of the supported ones', async () => {
    const { status, body } = await post(LIST, { 'mcp-protocol-version': '1999-01-01' });
    expect(status).toBe(400);
    expect(JSON.stringify(body['error'])).toContain('2025-11-25');
    const later = await modernRequest('tools/list', {}, '2099-01-01');
    expect(later).toMatchObject({
      status: 400,
      body: { error: { code: -32_022, data: { supported: ['2026-07-28'] } } },
    });
  });

  test('an unknown method, tool, prompt or resource is a protocol error', async () => {
    expect((await post({ ...LIST, method: 'dashboard/paint' })).body).toMatchObject({
      error: { code: -32_601 },
    });
    await expect(agent.client.callTool({ name: 'paint' })).rejects.toMatchObject({ code: -32_602 });
    await expect(agent.client.getPrompt({ name: 'paint' })).rejects.toMatchObject({
      code: -32_602,
    });
    for (const uri of ['leasehold://paint', 'leasehold://jobs/a/b', 'https://example.org/']) {
      await expect(agent.client.readResource({ uri })).rejects.toMatchObject({ code: -32_602 });
    }
  });

  test('invalid arguments are named, and nothing changes', async () => {
    const before = server.app.http.endpoint.requests;
    const { isError, content } = await agent.call('complete', {
      job_id: 'nonsense',
      fencing_token: 7,
      result: 1,
      mood: 'good',
    });
    expect(isError).toBe(true);
    expect(content).toMatchObject({
      code: 'invalid_request',
      remedy: 'See "problems" for each invalid field.',
    });
    expect((content['problems'] as { path: string }[]).map(({ path }) => path).toSorted()).toEqual([
      'fencing_token',
      'job_id',
      'mood',
    ]);
    expect(server.app.http.endpoint.requests).toBe(before);
  });

  test('errors that only the database finds are reported in the same way', async () => {
    const { isError, content } = await agent.call('enqueue', {
      queue: 'q',
      type: 't',
      payload: 1,
      delay_seconds: 1,
      run_at: '2030-01-01T00:00:00Z',
    });
    expect(isError).toBe(true);
    expect(content).toMatchObject({ code: 'invalid_request', problems: [{ path: 'run_at' }] });
  });
});

describe('resources and prompts', () => {
  test('queues and jobs can be read', { tags: 'slow' }, async () => {
    const { id } = await agent.done('enqueue', { queue: 'read', type: 't', payload: '<b>' });
    const { resources } = await agent.client.listResources();
    expect(resources.map(({ uri }) => uri)).toEqual(['leasehold://queues']);
    const { resourceTemplates } = await agent.client.listResourceTemplates();
    expect(resourceTemplates.map(({ uriTemplate }) => uriTemplate)).toContain(
      'leasehold://jobs/{job_id}',
    );
    const read = async (uri: string): Promise<unknown> => {
      const { contents } = await agent.client.readResource({ uri });
      const [only] = contents;
      expect(only).toMatchObject({ uri, mimeType: 'application/json' });
      return JSON.parse((only as { readonly text: string }).text) as unknown;
    };
    expect(await read(`leasehold://jobs/${String(id)}`)).toMatchObject({ id, payload: '<b>' });
    const { queues } = (await read('leasehold://queues')) as { queues: { name: string }[] };
    expect(queues.map(({ name }) => name)).toContain('read');
  });

  test('an unknown job is not found, and neither is a job of another queue', async () => {
    const { id } = await agent.done('enqueue', { queue: 'secret', type: 't', payload: 1 });
    const limited = await server.agent('limited', { queues: ['read'] });
    for (const job of [String(id), '01900000-0000-7000-8000-000000000001']) {
      await expect(
        limited.client.readResource({ uri: `leasehold://jobs/${job}` }),
      ).rejects.toMatchObject({ code: -32_602 });
    }
    const worker = await server.agent('worker', { scope: 'work' });
    await expect(worker.client.readResource({ uri: 'leasehold://queues' })).rejects.toMatchObject({
      code: -32_600,
      data: { code: 'forbidden' },
    });
  });

  test('a person can start an agent on a queue with a prompt', async () => {
    const { prompts } = await agent.client.listPrompts();
    expect(prompts.map(({ name }) => name)).toEqual(['work_on_queue']);
    const { messages } = await agent.client.getPrompt({
      name: 'work_on_queue',
      arguments: { queue: 'essays "of" 2030', how: 'Be brief.' },
    });
    const [text = ''] = messages.map(({ content }) =>
      content.type === 'text' ? content.text : '',
    );
    expect(text).toContain(String.raw`"essays \"of\" 2030"`);
    expect(text).toContain('Be brief.');
    await expect(agent.client.getPrompt({ name: 'work_on_queue' })).rejects.toMatchObject({
      code: -32_602,
    });
  });
});
