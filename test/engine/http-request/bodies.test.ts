/** What a receiver gets equals what was enqueued, or `enqueue` has refused it. */
import { Webhook } from 'standardwebhooks';
import { expect, test } from 'vitest';

import { httpRequest } from '../../../functions/package/http-request.ts';
import { useApp } from '../../support/app.ts';
import { BODIES } from './support/bodies.ts';
import { createWebhookApp, KEY } from './support/webhook-app.ts';

const toUrl = httpRequest({ secrets: [KEY], allowedHosts: ['127.0.0.1:*'] });
const api = await useApp({ jobs: [toUrl] });
const db = api.database;

test.for(BODIES)('%s arrives as it was meant, and is signed', async ([, payload, sent]) => {
  const { jobs, deliver, register, requests } = await createWebhookApp(db);
  await jobs.enqueue(deliver, { endpoint: register('a', '/200'), ...payload });
  await jobs.runDue();
  expect(requests).toMatchObject([{ body: sent }]);
  const [{ headers }] = requests;
  const time = new Date(Number(headers['webhook-timestamp']) * 1000);
  expect(headers['webhook-signature']).toBe(
    new Webhook(KEY).sign(headers['webhook-id'], time, sent),
  );
});

test.for([
  ['{"a":1}', undefined, 'payload.body: is already JSON'],
  [' [1]', undefined, "add headers: { 'content-type': 'application/json' }"],
  [Uint8Array.of(1), 'image/png', 'cannot be sent as raw bytes'],
  ['\ud83d', 'text/plain', 'must be valid Unicode'],
  ['ü', 'text/xml; charset=ISO-8859-1', 'charset must be utf-8'],
] as const)('enqueue refuses %j with the type %s', async ([body, type, message]) => {
  const { jobs, deliver } = await createWebhookApp(db, { jobs: [toUrl] });
  const payload = { body, ...(type && { headers: { 'content-type': type } }) };
  await expect(jobs.enqueue(deliver, { endpoint: 'a', ...payload })).rejects.toThrow(message);
  const url = 'https://hooks.example.com/';
  await expect(jobs.enqueue([toUrl.job({ url, ...payload })])).rejects.toThrow(message);
});

test('the HTTP API refuses JSON text too', async () => {
  const payload = { url: 'https://hooks.example.com/', body: '{}' };
  const response = await api.call('POST', '/v1/jobs', { body: { type: toUrl.type, payload } });
  expect([response.status, JSON.stringify(response.body)]).toEqual([
    400,
    expect.stringContaining('is already JSON'),
  ]);
});

test('a stored job with JSON text is still sent', async () => {
  const { jobs, register, requests } = await createWebhookApp(db);
  await db.pool.query(
    `select leasehold.enqueue(leasehold.new_job_id(), 'webhook.deliver', 'webhook.deliver', $1)`,
    [{ endpoint: register('a', '/200'), body: '[1]' }],
  );
  await jobs.runDue();
  expect(requests).toMatchObject([{ body: '"[1]"' }]);
});

test("an endpoint's content type counts, and its headers are trimmed", async () => {
  const { jobs, deliver, register, requests } = await createWebhookApp(db);
  const headers = { 'content-type': 'text/xml', api_key: ' k3y\r\n', 'x.y': '1', host: 'other' };
  await jobs.enqueue(deliver, { endpoint: register('a', '/200', { headers }), body: '<a/>' });
  await jobs.runDue();
  const host = expect.stringContaining('127.0.0.1');
  expect(requests).toMatchObject([
    { body: '<a/>', headers: { api_key: 'k3y', 'x.y': '1', host, 'user-agent': 'Leasehold' } },
  ]);
});
