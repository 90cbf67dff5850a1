/** The client's live stream over real HTTP. Each event arrives once, even when the connection breaks. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Readable } from 'node:stream';
import type { ReadableStream as NodeStream } from 'node:stream/web';
import * as fc from 'fast-check';
import { afterAll, describe, expect, test } from 'vitest';

import { createApp } from '../../../functions/http/app.ts';
import { createClient } from '../../../shared/client/client.ts';
import type { Client } from '../../../shared/client/client.ts';
import { followLog } from '../../../shared/client/follow-log.ts';
import type { Followed } from '../../../shared/client/follow-log.ts';
import { claim } from '../../../shared/client/leases.ts';
import { useApp, signToken } from '../../support/app.ts';
import { waitForStableLog } from '../../support/stable-log.ts';

/** Sockets of open streams, so that a test can break them. */
const streams = new Set<{ destroy(): unknown }>();
const server = createServer((incoming, outgoing) => {
  void (async () => {
    const headers = new Headers(
      Object.entries(incoming.headers).map(([name, value]) => [name, String(value)]),
    );
    const hasBody = incoming.method !== 'GET';
    const request = new Request(`http://127.0.0.1${incoming.url ?? '/'}`, {
      method: incoming.method ?? 'GET',
      headers,
      ...(hasBody ? { body: Readable.toWeb(incoming), duplex: 'half' } : {}),
    } as RequestInit);
    const response = await createApp(app.deps()).fetch(request);
    outgoing.writeHead(response.status, Object.fromEntries(response.headers));
    if (response.body === null) return outgoing.end();
    if (incoming.url?.includes('/stream') === true) streams.add(outgoing);
    const body = Readable.fromWeb(response.body as unknown as NodeStream);
    outgoing.on('close', () => body.destroy());
    return body.on('error', () => outgoing.destroy()).pipe(outgoing);
  })();
});

const app = await useApp();
await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
const { port } = server.address() as AddressInfo;
const client = createClient({
  url: `http://127.0.0.1:${port}`,
  token: await signToken('enqueue read operate work'),
  ports: { random: { next: () => 0 } },
});
afterAll(async () => {
  server.closeAllConnections();
  server.close();
});

async function nextOf<Kind extends Followed['kind']>(
  stream: AsyncGenerator<Followed, void, void>,
  kind: Kind,
): Promise<Extract<Followed, { kind: Kind }>> {
  for (;;) {
    const { value, done } = await stream.next();
    if (done === true || value === undefined) throw new Error('The stream has ended.');
    if (value.kind === kind) return value as Extract<Followed, { kind: Kind }>;
  }
}

const add = (queue = 'followed'): ReturnType<Client['enqueue']> =>
  client.enqueue('t', 1, { queue });

describe('the event log', () => {
  test('a message is the same, however the network cuts it into chunks', async () => {
    await fc.assert(
      fc.property(
        fc.string({ unit: 'grapheme' }),
        fc.integer({ min: 1, max: 9 }),
        async (name, size) => {
          const bytes = Buffer.from(`event: overview\ndata: ${JSON.stringify({ name })}\n\n`);
          const body = new ReadableStream<Uint8Array>({
            start(controller) {
              for (let at = 0; at < bytes.length; at += size)
                controller.enqueue(bytes.subarray(at, at + size));
            },
          });
          const fetch = async () =>
            new Response(body, { headers: { 'content-type': 'text/event-stream' } });
          const stream = followLog(createClient({ url: 'https://example.com', fetch }));
          expect((await nextOf(stream, 'overview')).overview).toEqual({ name });
          await stream.return();
        },
      ),
    );
  });

  test(
    'S2.7 a broken stream continues where it stopped, with each event once',
    { tags: 'slow' },
    async () => {
      const over = new AbortController();
      const stream = followLog(client, { signal: over.signal });
      await nextOf(stream, 'connected');
      const first = await add();
      const change = await nextOf(stream, 'change');
      expect(change.events).toMatchObject([
        { type: 'created', job_id: first.id, queue: 'followed' },
      ]);
      expect(change.jobs).toMatchObject([{ id: first.id, state: 'queued' }]);
      for (const socket of streams) socket.destroy();
      const missed = await add();
      await nextOf(stream, 'cut');
      await nextOf(stream, 'connected');
      const after = await nextOf(stream, 'change');
      expect(after.events.map((event) => event.job_id)).toEqual([missed.id]);
      const overview = await nextOf(stream, 'overview');
      expect(overview.overview.queues).toMatchObject([{ name: 'followed', due: { count: 2 } }]);
      over.abort();
      expect(await stream.next()).toEqual({ value: undefined, done: true });
    },
  );

  test('S2.6 reads the history of a job and the log page by page', async () => {
    const { id } = await add('paged');
    expect(await claim(client, 'paged')).toMatchObject({ id });
    const page = await client.api.getJobHistory({ id, limit: 1 });
    expect(page.events).toMatchObject([{ type: 'created', actor: 'route-tests' }]);
    const rest = await client.api.getJobHistory({ id, after: page.next_after ?? '' });
    expect(rest).toMatchObject({
      events: [{ type: 'claimed', fencing_token: '1' }],
      next_after: null,
    });
    const unknown = { id: '0193a1b2-c3d4-7e5f-8a6b-0123456789ab' };
    await expect(client.api.getJobHistory(unknown)).rejects.toMatchObject({ code: 'not_found' });
    await waitForStableLog(app.deps().sql);
    const log = await client.api.readEventLog({ queue: 'paged' });
    expect(log.events.map(({ type }) => type)).toEqual(['created', 'claimed']);
    const newest = await client.api.readEventLog({ queue: 'paged', order: 'newest', limit: 1 });
    expect(newest.events).toEqual(log.events.slice(1));
    const none = await client.api.readEventLog({ queue: 'paged', cursor: log.next_cursor ?? '' });
    expect(none).toEqual({ events: [], next_cursor: log.next_cursor, more: false });
  });

  test('a token without the scope read is refused at once', async () => {
    const weak = createClient({
      url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
      token: await signToken('enqueue'),
    });
    await expect(followLog(weak).next()).rejects.toMatchObject({ code: 'forbidden' });
  });
});
