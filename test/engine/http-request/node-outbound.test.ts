/** Requests from Node to other services. They may only go to the address that was checked. */
import { createServer } from 'node:http';
import type { IncomingMessage, Server } from 'node:http';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';

import { nodeOutbound } from '../../../functions/platforms/node/outbound.ts';

interface Received {
  readonly method: string | undefined;
  readonly path: string | undefined;
  readonly headers: IncomingMessage['headers'];
  readonly body: string;
}

let server: Server;
let port: number;
let connections = 0;
const received: Received[] = [];

beforeAll(async () => {
  server = createServer((request, response) => {
    void text(request).then((body) => {
      const { method, url: path, headers } = request;
      received.push({ method, path, headers, body });
      if (path === '/hang') return;
      if (path === '/moved') response.writeHead(307, { location: '/in' });
      else if (path === '/empty') response.writeHead(204);
      else
        response.writeHead(
          202,
          [
            ['leasehold-async', '1'],
            ['set-cookie', 'a=1'],
            ['set-cookie', 'b=2'],
          ].flat(),
        );
      response.end(path === '/empty' ? undefined : 'täken');
    });
  });
  server.on('connection', () => (connections += 1));
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  if (address === null || typeof address === 'string') throw new TypeError('no TCP address');
  ({ port } = address);
});
afterAll(() => {
  server.close();
  server.closeAllConnections();
});
beforeEach(() => {
  received.length = 0;
  connections = 0;
});

function post(path: string, init: RequestInit = {}): Request {
  // No resolver knows this name, so only the given address can lead there.
  return new Request(`http://hooks.example.invalid:${port}${path}`, {
    method: 'POST',
    body: '{"a":"ü"}',
    headers: { 'content-type': 'application/json' },
    redirect: 'manual',
    ...init,
  });
}
const HERE = { addresses: ['127.0.0.1'] };

describe('the address of a request', () => {
  test('is the one that was checked, with the host name of the URL', async () => {
    const response = await nodeOutbound.fetch(post('/in?x=1'), HERE);
    expect([response.status, await response.text()]).toEqual([202, 'täken']);
    expect(response.headers.get('leasehold-async')).toBe('1');
    expect(response.headers.getSetCookie()).toEqual(['a=1', 'b=2']);
    expect(received).toMatchObject([
      {
        method: 'POST',
        path: '/in?x=1',
        headers: {
          host: `hooks.example.invalid:${port}`,
          'content-type': 'application/json',
          'content-length': '10',
        },
        body: '{"a":"ü"}',
      },
    ]);
  });

  test('is looked up when none is given, as for a host that allowedHosts lists', async () => {
    const request = new Request(`http://127.0.0.1:${port}/in`, { method: 'POST', body: 'x' });
    expect((await nodeOutbound.fetch(request)).status).toBe(202);
  });

  test('can be any of several: if one does not answer, the next is tried', async () => {
    const addresses = ['::1', '127.0.0.1'];
    expect((await nodeOutbound.fetch(post('/in'), { addresses })).status).toBe(202);
  });

  test('is never taken from an earlier connection, because connections are not reused', async () => {
    await (await nodeOutbound.fetch(post('/in'), HERE)).text();
    await (await nodeOutbound.fetch(post('/in'), HERE)).text();
    expect(connections).toBe(2);
  });

  test('is never that of a redirect', async () => {
    const response = await nodeOutbound.fetch(post('/moved'), HERE);
    expect([response.status, response.headers.get('location')]).toEqual([307, '/in']);
    expect(received).toHaveLength(1);
  });

  test('must exist: an empty list is an error', async () => {
    await expect(nodeOutbound.fetch(post('/in'), { addresses: [] })).rejects.toMatchObject({
      cause: { code: 'ENOTFOUND' },
    });
  });
});

describe('answers of a receiver', () => {
  test('can have no body', async () => {
    const response = await nodeOutbound.fetch(post('/empty'), HERE);
    expect([response.status, await response.text()]).toEqual([204, '']);
  });

  test('are aborted by the signal when they take too long', async () => {
    const signal = AbortSignal.timeout(100);
    await expect(nodeOutbound.fetch(post('/hang', { signal }), HERE)).rejects.toMatchObject({
      cause: { code: 'ABORT_ERR' },
    });
  });
});
