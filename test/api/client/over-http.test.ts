/** The client with the fetch of the runtime, over real sockets. */
import { createServer } from 'node:http';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { afterAll, expect, test } from 'vitest';

import { createApp } from '../../../functions/http/app.ts';
import { createClient } from '../../../shared/client/client.ts';
import type { Client } from '../../../shared/client/client.ts';
import { work } from '../../../shared/client/work.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { useApp, signToken } from '../../support/app.ts';

/** The answers to these paths break off, once per entry. */
const pathsToBreak: string[] = [];
/** Every request, in order. */
const seenUrls: string[] = [];

const app = await useApp();
const server = createServer((incoming, outgoing) => void serve(incoming, outgoing));
await new Promise<void>((resolve) => {
  server.listen(0, '127.0.0.1', resolve);
});
const client = clientAt('');
afterAll(async () => {
  server.closeAllConnections();
  server.close();
});

function clientAt(path: string): Client {
  const { port } = server.address() as AddressInfo;
  return createClient({
    url: `http://127.0.0.1:${port}${path}`,
    token: async () => await signToken(SCOPES.join(' ')),
    ports: { random: { next: () => 0 } },
  });
}

async function serve(incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> {
  const { method = 'GET', url = '/' } = incoming;
  const body = await buffer(incoming);
  seenUrls.push(url);
  if (url.startsWith('/moved')) {
    outgoing.writeHead(307, { location: '/elsewhere' }).end();
    return;
  }
  const request = new Request(new URL(url, 'https://leasehold.test'), {
    method,
    headers: incoming.headers as Record<string, string>,
    ...(body.length === 0 ? {} : { body: Uint8Array.from(body) }),
  });
  const response = await createApp(app.deps()).fetch(request);
  const at = pathsToBreak.findIndex((end) => url.endsWith(end));
  outgoing.writeHead(response.status, Object.fromEntries(response.headers));
  const bytes = new Uint8Array(await response.arrayBuffer());
  if (at === -1) {
    outgoing.end(bytes);
    return;
  }
  pathsToBreak.splice(at, 1);
  // Send the headers and half of the body, then break the connection.
  outgoing.write(bytes.subarray(0, bytes.length / 2), () => outgoing.destroy());
}

test('a job succeeds although each answer breaks off once', { tags: 'slow' }, async () => {
  pathsToBreak.push('/v1/jobs', '/claims', '/complete');
  const { id, outcome } = await client.enqueue('try', 'é 🎈', { queue: 'http' });
  expect(outcome).toBe('created');
  const stop = new AbortController();
  const seen: unknown[] = [];
  const handler = (job: { readonly payload: unknown }): string => {
    seen.push(job.payload);
    return 'done';
  };
  await work(client, 'http', handler, {
    signal: stop.signal,
    wait: '0 s',
    onEnd: () => stop.abort(),
  });
  expect(pathsToBreak).toEqual([]);
  expect(seen).toEqual(['é 🎈']);
  expect(await client.api.getJob({ id })).toMatchObject({
    state: 'succeeded',
    result: 'done',
    attempt: 1,
  });
});

test('a worker that waits for jobs stops when it is aborted', { tags: 'slow' }, async () => {
  const stop = new AbortController();
  const working = work(client, 'idle', () => 'never', { signal: stop.signal });
  await client.api.listJobs({ queue: 'idle' });
  stop.abort();
  await working;
  expect((await client.api.listJobs({ queue: 'idle' })).jobs).toEqual([]);
});

test('a redirect is not followed, because it would send payload and token to another host', async () => {
  const failed = clientAt('/moved').enqueue('try', 1, { queue: 'http' });
  await expect(failed).rejects.toMatchObject({ code: 'unexpected_response', status: 307 });
  expect(seenUrls).toContain('/moved/v1/jobs');
  expect(seenUrls.filter((url) => url.startsWith('/elsewhere'))).toEqual([]);
});
