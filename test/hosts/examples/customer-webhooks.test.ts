/** docs/examples/customer-webhooks on workerd, with receivers that check each request with `standardwebhooks`. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { Webhook } from 'standardwebhooks';
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test, vi } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import type { Program } from '../../support/program.ts';
import { OWN_INSPECTOR_PORT, WITHOUT_DEV_WAKE_UPS } from '../package/support/app.ts';
import { openExample } from './support/example.ts';
import type { Example } from './support/example.ts';

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
const POLLING = { timeout: 60_000 };

let example: Example;
let server: Program;
let port: number;
let key = '';

beforeAll(async () => {
  example = await openExample('customer-webhooks');
  await example.query(readFileSync(join(example.app.folder, 'tables.sql'), 'utf8'));
  port = await freePort();
  const flags = ['--port', String(port), OWN_INSPECTOR_PORT, '--var', 'WEBHOOK_HOSTS:127.0.0.1:*'];
  server = example.app.start('npm', ['run', 'dev', '--', ...flags], {
    DATABASE_URL: example.databaseUrl,
    ...WITHOUT_DEV_WAKE_UPS,
  });
  await server.until('Ready on');
});
afterAll(async () => {
  server.signal('SIGTERM');
  await server.exit;
  await example.close();
});
beforeEach(signUp);

async function signUp() {
  ({ key } = await call('POST', '/tenants'));
}

async function call(method: string, path: string, body?: object) {
  const request = { method, headers: { 'x-key': key }, body: JSON.stringify(body) };
  const response = await fetch(`http://127.0.0.1:${port}${path}`, request);
  return response.ok ? await response.json() : response.status;
}

/** Starts a receiver, and registers it. With the status 0, it never responds. */
async function register(status = 200, eventTypes = ['order.created']) {
  const receiver = await startLoopbackServer();
  onTestFinished(() => receiver.close());
  const url = receiver.url('/in');
  const { id, secret } = await call('POST', '/endpoints', { url, eventTypes });
  const requests: { body: string; headers: Record<string, string> }[] = [];
  const endpoint = {
    path: `/endpoints/${id}`,
    url,
    secret,
    status,
    requests,
    /** Returns the events, and throws if the secret hasn't signed one. */
    verify: (signer = secret) =>
      requests.map(({ body, headers }) => new Webhook(signer).verify(body, headers)),
    list: async () => (await call('GET', `${endpoint.path}/deliveries`)).deliveries,
    until: (...states: string[]) =>
      expect.poll(endpoint.list, POLLING).toMatchObject(states.map((state) => ({ state }))),
  };
  receiver.serve((request, response) => {
    void text(request).then((body) => {
      requests.push({ body, headers: request.headers as Record<string, string> });
      if (endpoint.status > 0) response.writeHead(endpoint.status).end(`I have ${secret}`);
    });
  });
  return endpoint;
}

const order = () => call('POST', '/orders', { cents: 900 });
const readDisabled = async () => (await call('GET', '/endpoints'))[0].disabledBecause;

test("an event reaches the tenant's endpoints that want its type, signed with their own secrets", async () => {
  const ofOtherTenant = await register();
  await signUp();
  const [one, both] = [await register(), await register(200, ['order.created', 'order.deleted'])];
  const { id } = await order();
  await both.until('succeeded');
  await call('DELETE', `/orders/${id}`);
  await both.until('succeeded', 'succeeded');
  await one.until('succeeded');
  expect(one.verify()).toMatchObject([{ type: 'order.created', data: { id, cents: 900 } }]);
  expect(both.verify()).toMatchObject([{ type: 'order.created' }, { type: 'order.deleted' }]);
  expect(() => one.verify(both.secret)).toThrow('No matching signature');
  expect(ofOtherTenant.requests).toEqual([]);
  expect(await call('GET', `${ofOtherTenant.path}/deliveries`)).toBe(404);
  expect(await call('PUT', ofOtherTenant.path, {})).toBe(404);
});

test('a URL that a delivery would refuse cannot be registered', async () => {
  const registration = { url: 'ftp://127.0.0.1:2121/', eventTypes: ['order.created'] };
  expect(await call('POST', '/endpoints', registration)).toBe(400);
});

test('a corrected URL and a rotated secret apply to a waiting retry, and the log shows no secret', async () => {
  const [broken, working] = [await register(404), await register(200, ['order.deleted'])];
  await order();
  await broken.until('retrying');
  const { secret } = await call('POST', `${broken.path}/secrets`);
  const corrected = { url: working.url, eventTypes: ['order.created'] };
  expect(await call('PUT', broken.path, corrected)).toEqual({ resent: 1 });
  await broken.until('succeeded');
  expect(working.verify(secret)).toEqual(broken.verify());
  expect(working.verify(broken.secret)).toHaveLength(1);

  const [{ id }] = await broken.list();
  expect(await call('GET', `${broken.path}/deliveries/${id}`)).toMatchObject({
    response: { status: 200 },
    attempts: [{ error: 'The receiver responded with 404: I have whsec_***' }, {}],
  });
  expect(await call('GET', `${working.path}/deliveries/${id}`)).toBe(404);
  expect(server.output()).not.toContain(broken.secret.slice(6));
});

test('a replay sends the same event under a new webhook-id', async () => {
  const endpoint = await register();
  await order();
  await endpoint.until('succeeded');
  const [{ id }] = await endpoint.list();
  await call('POST', `${endpoint.path}/deliveries/${id}/replays`);
  await endpoint.until('succeeded', 'succeeded');
  const [first, second] = endpoint.verify();
  expect(second).toEqual(first);
  expect(new Set(endpoint.requests.map(({ headers }) => headers['webhook-id'])).size).toBe(2);
});

test('a 410 disables the endpoint, and enabling it sends what has died', async () => {
  const endpoint = await register(410);
  await order();
  await expect.poll(readDisabled, POLLING).toBe('It responded with 410.');
  await order();
  await endpoint.until('dead');
  endpoint.status = 200;
  const enabled = { url: endpoint.url, eventTypes: ['order.created'] };
  expect(await call('PUT', endpoint.path, enabled)).toEqual({ resent: 1 });
  await endpoint.until('succeeded');
});

test('an endpoint that fails all attempts is disabled', async () => {
  const endpoint = await register(500);
  await order();
  // Each `PUT` ends a backoff, in place of the three days.
  const same = { url: endpoint.url, eventTypes: ['order.created'] };
  for (let failures = 1; failures < 20; failures += 1) {
    const [{ id }] = await endpoint.list();
    const read = async () => (await call('GET', `${endpoint.path}/deliveries/${id}`)).attempts;
    await expect.poll(read, POLLING).toHaveLength(failures);
    await call('PUT', endpoint.path, same);
  }
  await expect.poll(readDisabled, POLLING).toBe('It has failed for three days.');
  expect(endpoint.requests).toHaveLength(20);
});

test('a hanging endpoint holds two slots, and the others get their events meanwhile', async () => {
  const [hanging, healthy] = [await register(0), await register()];
  for (let orders = 0; orders < 5; orders += 1) await order();
  await healthy.until(...Array.from({ length: 5 }, () => 'succeeded'));
  await hanging.until('queued', 'queued', 'queued', 'running', 'running');
  expect(hanging.requests).toHaveLength(2);
});
