/**
 * Each stream that we parse, cut at every byte. A network may split a stream anywhere, which must not change what we read. It may
 * also end a stream anywhere, and what has arrived by then must not pass for a whole message.
 *
 * NATS, Postgres and Neon are read by their own libraries. So is a model's response, but we decide whether it was complete.
 */
import { ChildProcess } from 'node:child_process';
import { createServer } from 'node:http';
import type { RequestListener } from 'node:http';
import { createServer as createTcpServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { Duplex, Readable } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, test, vi } from 'vitest';
import * as z from 'zod';

import { readPost } from '../../functions/ai/input.ts';
import { streamAnswer } from '../../functions/ai/provider.ts';
import { readTurn, UI_STREAM } from '../../functions/ai/turn.ts';
import { readJson, TOKEN_BODY } from '../../functions/http/body.ts';
import type { RouteContext } from '../../functions/http/route.ts';
import { receiveSignedEvent } from '../../functions/inbox.ts';
import { createHandler } from '../../functions/platforms/node/handler.ts';
import { nodeOutbound } from '../../functions/platforms/node/outbound.ts';
import { printEvents } from '../../infra/cli/commands/api.ts';
import { untilReady } from '../../infra/dev/processes.ts';
import { readPayload } from '../../functions/platforms/node/sql-endpoint/request.ts';
import { sourceFiles } from '../../infra/generate/source-files.ts';
import { connect } from '../../shared/client/connection.ts';
import { followLog } from '../../shared/client/follow-log.ts';
import { watch } from '../../shared/client/watch.ts';
import { NO_OUTPUT } from '../../shared/client/watched-job.ts';
import type { WatchedJob } from '../../shared/client/watch.ts';
import { readStart } from '../../shared/lib/http.ts';
import { webClock, webTimer } from '../../shared/lib/web-ports.ts';
import { signWebhook } from '../../shared/lib/webhook.ts';

/** What arrives of a stream. It then either closes like a whole one, as behind some proxies, or fails. */
interface Arrival {
  readonly pieces: readonly Buffer[];
  readonly end: 'closes' | 'fails';
}

interface Reader {
  /** The files that it covers. */
  readonly files: readonly string[];
  readonly sample: string;
  readonly isSlow?: true;
  readonly read: (arrival: Arrival) => Promise<unknown>;
  /** What `read` returns for the whole sample. */
  readonly whole: unknown;
  /** What it returns if the stream ends after `text`, which leaves out an unfinished character. Default: `REJECTED`. */
  readonly ended?: (text: string, arrival: Arrival) => unknown;
}

const REJECTED = 'rejected';
/** Characters of two, three and four bytes. U+2028 also ends a line in a regular expression. */
const TEXT = 'é€😀\u2028';
const JSON_TYPE = { 'content-type': 'application/json' };
const URL = 'https://shop.test';

const BODY = `{"query":\r\n"${TEXT}"}`;
const CHUNKED = `Transfer-Encoding: chunked\r\n\r\n${toChunk(BODY.slice(0, 10))}${toChunk(BODY.slice(10))}0\r\n\r\n`;
const WITH_LENGTH = `Content-Length: ${Buffer.byteLength(BODY)}\r\n\r\n${BODY}`;
const POST = 'POST / HTTP/1.1\r\nHost: a\r\n';

const LOG = [
  `event: overview\r\nid: 1\r\ndata: {"name":\r\ndata: "${TEXT}"}\r\n\r\n`,
  ':\nid: 2\n\n',
  'event: change\nid: 3\ndata: {"events":[{"id":"e","cursor":"3"}],"jobs":[]}\n\n',
  'event: reset\nid: 4\ndata: {}\n\n',
];
const LOG_MESSAGES = [
  { event: 'overview', data: { name: TEXT } },
  undefined,
  { event: 'change', data: { events: [{ id: 'e', cursor: '3' }], jobs: [] } },
  { event: 'reset', data: {} },
];
const UPDATES = [
  { state: 'running', chunks: [{ stream: 'text', value: `${TEXT}\r\n` }] },
  { state: 'succeeded', chunks: [{ stream: 'text', value: 'end' }], result: 12 },
].map((update, at) => `id: ${at + 1}\ndata: ${JSON.stringify(update)}\n\n`);
const ANSWER = [TEXT, '\r\n'].map((delta) => ({ type: 'text-delta', id: 't', delta }));
const ANSWER_LINES = ANSWER.map((chunk, at) => `${JSON.stringify([0, 't', at + 1, chunk])}\n`);
const MODEL_EVENTS = [
  { type: 'message_start', message: { usage: { input_tokens: 1 } } },
  { type: 'content_block_start', index: 0, content_block: { type: 'text', text: '' } },
  { type: 'content_block_delta', index: 0, delta: { type: 'text_delta', text: TEXT } },
  { type: 'content_block_stop', index: 0 },
  { type: 'message_delta', delta: { stop_reason: 'end_turn' }, usage: { output_tokens: 1 } },
  { type: 'message_stop' },
].map((event) => `data: ${JSON.stringify(event)}\n\n`);
const MESSAGE = { id: 'm', role: 'user', parts: [{ type: 'text', text: TEXT }] };
const EVENT = JSON.stringify({ specversion: '1.0', id: 'e', source: '/', type: 't', data: TEXT });
const KEY = `whsec_${Buffer.alloc(32).toString('base64')}`;

const FOLLOWED = [
  { kind: 'overview', overview: { name: TEXT } },
  { kind: 'change', events: [{ id: 'e', cursor: '3' }], jobs: [] },
  { kind: 'reset' },
];
const WATCHED = [
  ['running', `${TEXT}\r\n`, undefined],
  ['succeeded', `${TEXT}\r\nend`, 12],
];

const READERS: Record<string, Reader> = {
  'the event log, in the client and the dashboard': {
    files: ['shared/client/follow-log.ts'],
    sample: LOG.join(''),
    read: async (arrival) => {
      const serve = createResumingServer(arrival, LOG);
      const fetch = async ({ headers }: Request) => serve(headers.get('last-event-id'));
      const connection = connect({ url: URL, fetch });
      const seen = [];
      for await (const message of followLog({ '~connection': connection })) {
        if (message.kind !== 'connected' && message.kind !== 'cut') seen.push(message);
        if (message.kind === 'reset') break;
      }
      return seen;
    },
    whole: FOLLOWED,
    ended: () => FOLLOWED,
  },
  'the event log, on the command line': {
    files: ['infra/cli/commands/api.ts'],
    sample: LOG.join(''),
    read: async (arrival) => {
      const lines: unknown[] = [];
      const out = (line: string) => void lines.push(JSON.parse(line));
      await printEvents(toStream(arrival), out).catch(() => lines.push(REJECTED));
      return lines;
    },
    whole: LOG_MESSAGES.filter(Boolean),
    // The server may end a stream after any message.
    ended: (text, { end }) => {
      const count = countWhole(LOG, text);
      const isDone = end === 'closes' && text === LOG.slice(0, count).join('');
      return [...LOG_MESSAGES.slice(0, count), !isDone && REJECTED].filter(Boolean);
    },
  },
  "a job's output, in watch": {
    files: ['shared/client/watch.ts'],
    sample: UPDATES.join(''),
    read: async (arrival) => {
      const serve = createResumingServer(arrival, UPDATES);
      vi.stubGlobal('fetch', async (_: unknown, { headers }: RequestInit) =>
        serve(new Headers(headers).get('last-event-id')),
      );
      const seen = [];
      for await (const job of watch({ jobId: 'j', token: 't', path: URL } as never))
        seen.push([job.state, job.text, job.result]);
      return seen;
    },
    whole: WATCHED,
    ended: () => WATCHED,
  },
  "a model's response": {
    files: ['functions/ai/provider.ts'],
    sample: MODEL_EVENTS.join(''),
    isSlow: true,
    read: async (arrival) => {
      const { createAnthropic } = await import('@ai-sdk/anthropic');
      const fetch = async () => new Response(toStream(arrival));
      const models = [createAnthropic({ apiKey: 'key', fetch })('claude-sonnet-4-5')];
      const params = { prompt: [{ role: 'user', content: MESSAGE.parts }] };
      const request = { ctx: { '~clock': webClock }, models, params, isLimited: true };
      let text = '';
      await streamAnswer(
        request as never,
        () => undefined,
        (part) => {
          if (part.type === 'text-delta') text += part.delta;
        },
      );
      return text;
    },
    whole: TEXT,
  },
  "a chat's answer": {
    files: ['functions/ai/turn.ts'],
    sample: ANSWER_LINES.join(''),
    read: async ({ pieces }) => {
      const [decoder, chunks] = [new TextDecoder(), [] as unknown[]];
      let text = '';
      const updates = pieces.map((piece) => {
        text += decoder.decode(piece, { stream: true });
        return { ...NO_OUTPUT, state: 'running', texts: { [UI_STREAM]: text } };
      });
      const watched = Readable.from(updates) as AsyncIterable<WatchedJob>;
      for await (const chunk of readTurn(watched, undefined)) chunks.push(chunk);
      return chunks;
    },
    whole: ANSWER,
    ended: (text) => ANSWER.slice(0, countWhole(ANSWER_LINES, text)),
  },
  'a message to a chat': {
    files: ['functions/ai/input.ts'],
    sample: JSON.stringify(MESSAGE),
    read: async (arrival) => (await readPost(toRequest(arrival), {})).input,
    whole: MESSAGE,
  },
  'a request to the API or to MCP': {
    files: ['functions/http/body.ts'],
    sample: BODY,
    read: (arrival) => readApiBody(toRequest(arrival)),
    whole: { query: TEXT },
  },
  'a response of the API': {
    files: ['shared/client/connection.ts'],
    sample: BODY,
    read: async (arrival) => {
      const fetch = async () => new Response(toStream(arrival), { headers: JSON_TYPE });
      const { send } = connect({ url: URL, fetch });
      return (await send('readOverview', {}, { maxAttempts: 1 })).value;
    },
    whole: { query: TEXT },
  },
  'a signed event': {
    files: ['functions/inbox.ts'],
    sample: EVENT,
    read: async (arrival) => {
      const received = await receiveSignedEvent(toRequest(arrival, await signEvent()), KEY);
      return received.outcome === 'event' ? received.event.payload : received.outcome;
    },
    whole: TEXT,
  },
  // Only the status says whether such a request has succeeded, so this reader keeps whatever has arrived.
  'the first bytes of a response to http.request or to the outbox': {
    files: ['shared/lib/http.ts'],
    sample: `${TEXT}\r\n${TEXT}`,
    read: (arrival) =>
      readStart(new Response(toStream(arrival)), 22, { timer: webTimer, leftMs: 60_000 }),
    whole: `${TEXT}\r\né€`,
    ended: (text, { pieces, end }) => {
      const bytes = Buffer.concat(pieces);
      if (bytes.length > 22) return `${TEXT}\r\né€`;
      return end === 'closes' ? bytes.toString() : text;
    },
  },
  ...forBothFramings('a request to a Node server', POST, {
    files: ['functions/platforms/node/handler.ts'],
    read: (arrival) =>
      receive(arrival, (done) =>
        createHandler(async (request) => {
          // Unlike JSON, text doesn't show that it was cut off.
          done(request.text());
          return await new Promise(() => undefined);
        }, '/'),
      ),
    whole: BODY,
  }),
  ...forBothFramings('a request to the SQL endpoint', POST, {
    files: ['functions/platforms/node/sql-endpoint/request.ts'],
    read: (arrival) => receive(arrival, (done) => (request) => done(readPayload(request))),
    whole: { query: TEXT },
  }),
  'a response to ctx.fetch in Node': {
    files: ['functions/platforms/node/outbound.ts'],
    sample: `HTTP/1.1 200 OK\r\n${WITH_LENGTH}`,
    read: fetchInNode,
    whole: BODY,
  },
  "a local server's log": {
    files: ['infra/dev/processes.ts'],
    sample: `starting\r\nready ${TEXT}`,
    read: async ({ pieces }) => {
      const stderr = Readable.from(pieces, { objectMode: false });
      const child = Object.assign(new ChildProcess(), { stderr });
      stderr.once('close', () => child.emit('close', 1));
      await untilReady('server', child, `ready ${TEXT}`);
      return 'ready';
    },
    whole: 'ready',
  },
};

/** These files read a stream, but parse nothing in it. */
const NOT_PARSERS = {
  'functions/ai/route.ts': 'collects what readTurn yields',
  'functions/ai/transport.ts': 'passes on what readTurn yields',
  'infra/dev/sql-endpoint/endpoint.ts': 'looks only at the first byte',
  'shared/lib/values.ts': 'names the type of a stream',
};
const READS_A_STREAM =
  /getReader\(|TextDecoderStream|stream: true|\.(?:on|once)\('data'|Symbol\.asyncIterator\]\(|new EventStreamParser|readAtMost\(|Readable\.(?:to|from)Web|for await \(const chunk of/;

test('each file that reads a stream has a case here', () => {
  const covered = Object.values(READERS).flatMap(({ files }) => files);
  const missing = ['functions', 'shared', 'infra']
    .flatMap((folder) => sourceFiles(folder, ['.ts', '.tsx']))
    .filter(({ path, text }) => !path.endsWith('built-files.ts') && READS_A_STREAM.test(text))
    .map(({ path }) => path)
    .filter((path) => !covered.includes(path) && !(path in NOT_PARSERS));
  expect(missing).toEqual([]);
});

describe.for(Object.entries(READERS))('%s', ([, { sample, isSlow, read, whole, ended }]) => {
  const options = isSlow ? { tags: 'slow' } : {};
  const bytes = Buffer.from(sample);
  const tryRead = (arrival: Arrival) => read(arrival).catch(() => REJECTED);

  test('is read the same, wherever it is split', options, async () => {
    expect(await read({ pieces: [bytes], end: 'closes' })).toEqual(whole);
    const single = [...bytes].map((byte) => Buffer.of(byte));
    expect(await tryRead({ pieces: single, end: 'closes' }), 'byte by byte').toEqual(whole);
    for (let at = 1; at < bytes.length; at += 1) {
      const pieces = [bytes.subarray(0, at), bytes.subarray(at)];
      expect(await tryRead({ pieces, end: 'closes' }), `split at ${at}`).toEqual(whole);
    }
  });

  test('yields nothing unfinished, wherever it ends', options, async () => {
    skipPauses();
    for (const end of ['closes', 'fails'] as const)
      for (let at = 0; at < bytes.length; at += 1) {
        const arrival = { pieces: [bytes.subarray(0, at)], end };
        const text = new TextDecoder().decode(arrival.pieces[0], { stream: true });
        const expected = ended?.(text, arrival) ?? REJECTED;
        expect(await tryRead(arrival), `${end} at ${at}`).toEqual(expected);
      }
  });
});

test.for(['a message to a chat', 'a request to the API or to MCP', 'a signed event'])(
  '%s is rejected if its body fails, although what has arrived is valid',
  async (name) => {
    const { sample, read } = READERS[name] as Reader;
    await expect(read({ pieces: [Buffer.from(sample)], end: 'fails' })).rejects.toThrow(Error);
  },
);

function toStream({ pieces, end }: Arrival): ReadableStream<Uint8Array<ArrayBuffer>> {
  const left = [...pieces];
  const pull = async (
    stream: ReadableStreamDefaultController<Uint8Array<ArrayBuffer>>,
  ): Promise<void> => {
    const piece = left.shift();
    if (piece !== undefined) return stream.enqueue(new Uint8Array(piece));
    if (end === 'closes') return stream.close();
    // An error discards what a pipe still holds.
    await nextTurn();
    stream.error(new TypeError('terminated'));
  };
  return new ReadableStream({ pull }, { highWaterMark: 0 });
}

function toRequest(arrival: Arrival, headers: Record<string, string> = JSON_TYPE): Request {
  return new Request(URL, { method: 'POST', headers, body: toStream(arrival), duplex: 'half' });
}

/** Serves `first`, and then the events after the reader's cursor. Event ids count from 1. */
function createResumingServer(first: Arrival, events: readonly string[]) {
  let requests = 0;
  return (cursor: string | null): Response => {
    requests += 1;
    if (requests > 2) return new Response(null, { status: 404 });
    const body = requests === 1 ? toStream(first) : events.slice(Number(cursor)).join('');
    return new Response(body, { headers: { 'content-type': 'text/event-stream' } });
  };
}

/** Skips the pause before a reader reconnects. Its timeouts are longer, and stay. */
function skipPauses(): void {
  const after = webTimer.after.bind(webTimer);
  const sleep = webTimer.sleep.bind(webTimer);
  vi.spyOn(webTimer, 'sleep').mockImplementation(async (ms, signal) => {
    if (ms >= 1000) await sleep(ms, signal);
  });
  vi.spyOn(webTimer, 'after').mockImplementation((ms, fire) => {
    if (ms >= 1000) return after(ms, fire);
    const immediate = setImmediate(fire);
    return () => clearImmediate(immediate);
  });
}

/** How many of the messages `text` holds in full. */
function countWhole(messages: readonly string[], text: string): number {
  return messages.filter((_, at) => text.startsWith(messages.slice(0, at + 1).join(''))).length;
}

function readApiBody(raw: Request): Promise<unknown> {
  const variables = new Map<string, unknown>([['bodyLimit', TOKEN_BODY]]);
  const req = { raw, header: (name: string) => raw.headers.get(name) ?? undefined };
  const context = Object.assign(variables, { req, env: { timer: webTimer } });
  return readJson(context as unknown as RouteContext, z.unknown());
}

async function signEvent(): Promise<Record<string, string>> {
  const signature = await signWebhook([KEY], { id: 'e', body: EVENT, nowMs: Date.now() });
  return { ...signature, 'content-type': 'application/cloudevents+json' };
}

function toChunk(text: string): string {
  return `${Buffer.byteLength(text).toString(16)}\r\n${text}\r\n`;
}

function forBothFramings(name: string, head: string, reader: Omit<Reader, 'sample'>) {
  return {
    [`${name}, with a length`]: { ...reader, sample: head + WITH_LENGTH },
    [`${name}, in chunks`]: { ...reader, sample: head + CHUNKED },
  };
}

/** Sends raw HTTP to a Node server. The socket is in memory, because a real one would join the pieces. */
async function receive(
  { pieces, end }: Arrival,
  createListener: (done: (body: Promise<unknown>) => void) => RequestListener,
): Promise<unknown> {
  let body: Promise<unknown> | undefined;
  const server = createServer(createListener((read) => void (body = read.catch(() => REJECTED))));
  const socket = new Duplex({ read: () => undefined, write: (_, __, written) => written() });
  server.emit('connection', socket);
  for (const piece of pieces) {
    socket.push(piece);
    await nextTurn();
  }
  if (end === 'closes') socket.push(null);
  else socket.destroy(new Error('reset'));
  return await (body ?? REJECTED);
}

async function fetchInNode({ pieces, end }: Arrival): Promise<string> {
  const server = createTcpServer({ noDelay: true }, (socket) => {
    const respond = async (): Promise<void> => {
      for (const piece of pieces) {
        socket.write(piece);
        await nextTurn();
      }
      if (end === 'closes') socket.end();
      else socket.resetAndDestroy();
    };
    socket.on('error', () => undefined).once('data', () => void respond());
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  try {
    const { port } = server.address() as AddressInfo;
    return await (await nodeOutbound.fetch(new Request(`http://127.0.0.1:${port}`))).text();
  } finally {
    server.close();
  }
}
