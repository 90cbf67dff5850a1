/** Inputs of the kinds that other senders of webhooks have got wrong. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { gzipSync } from 'node:zlib';
import { Webhook } from 'standardwebhooks';
import { expect, onTestFinished, test } from 'vitest';

import type { Endpoint } from '../../../functions/package/http-request.ts';
import { useDatabase } from '../../support/fixture.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { createWebhookApp, KEY } from './support/webhook-app.ts';

const db = await useDatabase({ clock: 'shared' });

interface Case {
  readonly path?: string;
  readonly body?: unknown;
  readonly headers?: Endpoint['headers'];
  readonly respond?: (response: ServerResponse) => unknown;
}

async function send({ path = '/', body = {}, headers = {}, respond = (one) => one.end() }: Case) {
  const { jobs, deliver, register } = await createWebhookApp(db);
  const receiver = await startLoopbackServer();
  onTestFinished(() => receiver.close());
  const requests: { request: IncomingMessage; bytes: Buffer }[] = [];
  receiver.serve((request, response) => {
    void buffer(request).then((bytes) => {
      requests.push({ request, bytes });
      respond(response);
    });
  });
  const endpoint = register('shop', '', { url: receiver.url(path), headers });
  const { id } = await jobs.enqueue(deliver, { endpoint, body });
  await jobs.runDue();
  return { ...requests[0], job: await jobs.get(id) };
}

test.for([
  ['keys out of order', { z: 1, 10: 2, a: [1.5, 1e21] }],
  ['characters of several bytes', { name: 'Zoë 👩‍👧 東京' }],
  ['markup and line separators', { html: '<a href="/x?a&b">\u2028\u001b</a>' }],
])('the length and the signature cover the bytes of %s', async ([, body]) => {
  const { request, bytes } = await send({ body });
  expect(Number(request.headers['content-length'])).toBe(bytes.length);
  expect(new Webhook(KEY).verify(bytes, request.headers)).toEqual(body);
});

test('a signed query and a header arrive unchanged', async () => {
  const path = '/flows/a%2Fb/run?v=1&scope=%2Fin%2Frun&sig=x_y-z%3D+1&v=2&flag';
  const { request } = await send({ path, headers: { Authorization: 'Basic YTpiY2Q' } });
  expect([request.url, request.headers.authorization]).toEqual([path, 'Basic YTpiY2Q']);
});

const EURO = Buffer.from('€');
test.for<[string, Case['respond'], unknown]>([
  ['204', (response) => response.writeHead(204).end(), ''],
  [
    '200 with broken JSON',
    (response) => response.writeHead(200, { 'content-type': 'application/json' }).end('{"ok'),
    '{"ok',
  ],
  [
    '202 that is compressed, although nobody asked',
    (response) => response.writeHead(202, { 'content-encoding': 'gzip' }).end(gzipSync('ok')),
    expect.any(String),
  ],
  [
    '200 whose chunks split a character',
    (response) => response.write(EURO.subarray(0, 1), () => response.end(EURO.subarray(1))),
    '€',
  ],
  [
    '200 whose body breaks off',
    (response) =>
      response.writeHead(200, { 'content-length': 99 }).write('o', () => response.destroy()),
    expect.any(String),
  ],
])('a %s is a success', async ([, respond, body]) => {
  const { job } = await send({ respond });
  expect(job).toMatchObject({ state: 'succeeded', result: { body } });
});

test('a POST is retried after a 502', async () => {
  const { job } = await send({ respond: (response) => response.writeHead(502).end() });
  expect(job).toMatchObject({ state: 'retrying' });
});
