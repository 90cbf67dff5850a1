/** What `functions/service/` promises as it is deployed: on Cloudflare and on Lambda. */
import type { ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';
import { Webhook } from 'standardwebhooks';
import { afterAll, beforeEach, expect, onTestFinished, test } from 'vitest';
import { GENERATED } from '../../../infra/generate/openapi/documents.ts';
import { Agent } from '../../api/mcp/support/agent.ts';
import { connectAgent } from '../../api/mcp/support/connect-agent.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { SIGNING_KEY } from '../../support/receiver.ts';
import { httpSuite } from './http-suite.ts';
import type { Api } from '../support/api.ts';
import { POLLING } from '../support/deploy.ts';

export const TEST_JOB = { type: 'leasehold.test', payload: {} };

const EVENTS_PATH = '/events';
const EVENTS_KEY = `whsec_${btoa('the key of events in these tests')}`;

/** The other side of the service's requests. */
export interface Receiver {
  readonly url: string;
  /** With these, the service may call the receiver, and publishes its events there. */
  readonly variables: Readonly<Record<string, string>>;
  /** The requests of this test that had a valid signature. */
  readonly received: { readonly id: string; readonly body: unknown }[];
  /** A test may replace it. */
  respond: (response: ServerResponse) => void;
}

export async function useReceiver(): Promise<Receiver> {
  const server = await startLoopbackServer();
  afterAll(() => server.close());
  const url = server.url('/');
  const respond = (response: ServerResponse): void => void response.end();
  const variables = {
    EVENTS_URL: server.url(EVENTS_PATH),
    EVENTS_SECRETS: EVENTS_KEY,
    WEBHOOK_HOSTS: '127.0.0.1:*',
    WEBHOOK_SECRETS: SIGNING_KEY,
  };
  const receiver: Receiver = { url, variables, received: [], respond };
  beforeEach(() => void Object.assign(receiver, { received: [], respond }));
  server.serve((request, response) => {
    const headers = request.headers as Record<string, string>;
    text(request)
      .then((signed) => {
        const key = request.url === EVENTS_PATH ? EVENTS_KEY : SIGNING_KEY;
        const body = new Webhook(key).verify(signed, headers);
        receiver.received.push({ id: String(headers['webhook-id']), body });
        receiver.respond(response);
      })
      .catch(() => response.writeHead(401).end());
  });
  return receiver;
}

/** @param deploy returns the service, with the variables of `receiver` */
export function serviceSuite(
  deploy: () => Promise<{ readonly api: Api }>,
  receiver: Receiver,
): void {
  httpSuite(deploy);

  test('C.4 C.6 a job starts when it is added, with no cron', async () => {
    const { api } = await deploy();
    const id = await api.enqueue(TEST_JOB);
    await expect
      .poll(() => api.job(id), POLLING)
      .toMatchObject({ state: 'succeeded', attempt: 1, result: { ok: true } });
  });

  test('C.4 an event wakes the relay, which sends it signed, with no cron', async () => {
    const { api } = await deploy();
    const payload = { note: '😀' };
    const event = { aggregate_type: 'order', aggregate_id: '订单 1', type: 'placed', payload };
    const { id } = await api.call<{ id: string }>('POST', '/v1/outbox/events', event);
    await expect
      .poll(() => api.call('GET', `/v1/outbox/events/${id}`), POLLING)
      .toMatchObject({ state: 'published' });
    expect(receiver.received).toMatchObject([{ id, body: { id, type: 'placed', data: payload } }]);
  });

  // The `fetch` of the runtime decides both, not our code.
  test('a request arrives with the bytes that were signed, and follows no redirect', async () => {
    const { api } = await deploy();
    const body = { z: '😀 naïve "quoted" \u2028', '10': [1, 2.5, null] };
    const payload = { url: receiver.url, body };
    receiver.respond = (response) => void response.writeHead(307, { location: '/secret' }).end();
    const id = await api.enqueue({ queue: 'http', type: 'http.request', payload, max_attempts: 1 });
    await expect
      .poll(() => api.job(id), POLLING)
      .toMatchObject({ state: 'dead', last_error: { code: 'http_redirect' } });
    expect(receiver.received).toEqual([{ id, body }]);
    await api.call('POST', '/v1/jobs/cancel', { state: 'dead', jobs: [id], reason: 'seen' });
  });

  test('an operator retries a dead job, pauses its queue, and cancels a debounced job', async () => {
    const { api } = await deploy();
    const job = { queue: 'operated', type: 'write', payload: null };
    const claim = async () => (await api.call('POST', '/v1/queues/operated/claims', {}))['jobs'];
    const id = await api.enqueue({ ...job, unique_key: 'once', max_attempts: 1 });
    expect(await api.enqueue({ ...job, unique_key: 'once' })).toBe(id);
    await claim();
    const error = { code: 'broken', message: 'Broken.' };
    await api.call('POST', `/v1/leases/${id}/fail`, { fencing_token: '1', error });
    expect(JSON.stringify(await api.call('GET', '/v1/dead-jobs?queue=operated'))).toContain(id);

    const reason = 'mended';
    await api.call('POST', '/v1/jobs/retry', { jobs: [id], reason });
    await api.call('POST', '/v1/queues/operated/pause', { reason });
    expect(await claim()).toEqual([]);
    await api.call('POST', '/v1/queues/operated/resume', { reason });
    expect(await claim()).toMatchObject([{ id }]);
    const annotated = { result: { at: '2030-01-31T12:00:00.000Z' }, result_types: { at: 'Date' } };
    await api.call('POST', `/v1/leases/${id}/complete`, { fencing_token: '2', ...annotated });
    expect(await api.job(id)).toMatchObject({ state: 'succeeded', ...annotated });

    const debounced = { ...job, debounce_key: 'k', debounce_seconds: 3600 };
    await api.enqueue(debounced);
    const last = await api.enqueue({ ...debounced, payload: 'last' });
    await api.call('POST', '/v1/jobs/cancel', { job: last });
    expect(await api.job(last)).toMatchObject({ state: 'cancelled', payload: 'last' });
  });

  // workerd allows no code to be created from text, which libraries of schemas like to do.
  test('an agent takes a job with the tools of its protocol', async () => {
    const { api } = await deploy();
    const agent = await connectAgent(`${api.url}/mcp`, await api.token('agent-7'));
    onTestFinished(() => agent.close());
    await agent.done('enqueue', { queue: 'for-agents', type: 'write', payload: 'é 🎈' });
    const job = await agent.claim({ queues: ['for-agents'] });
    if (job === undefined) throw new Error('The agent got no job.');
    await agent.done('heartbeat', { ...Agent.lease(job), progress: 'half way' });
    await agent.done('complete', { ...Agent.lease(job), result: 1 });
    expect(await api.job(job.id)).toMatchObject({ payload: 'é 🎈', finished_by: 'agent-7' });
  });

  test('S2.9 it serves the documented contract', async () => {
    const { api } = await deploy();
    expect(await api.call('GET', '/openapi.json')).toEqual(GENERATED);
  });

  test('a schedule can use the time zones of the runtime', async () => {
    const { api } = await deploy();
    const schedule = { ...TEST_JOB, cron: '30 2 1 1 *', time_zone: 'Australia/Lord_Howe' };
    const onMars = { ...schedule, time_zone: 'Mars/Base' };
    expect((await api.send('PUT', '/v1/schedules/yearly', onMars)).status).toBe(400);
    expect(await api.call('PUT', '/v1/schedules/yearly', schedule)).toMatchObject(schedule);
  });
}
