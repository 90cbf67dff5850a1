/**
 * Implements `jobs.handler`, which converts an Express, Fastify or `node:http` request to a web-standard `Request` and writes the
 * response back.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';

import { parseMount, toRoutePath } from '../../http/mount.ts';

/** Takes the request and response from `node:http`, or Fastify's wrappers. The types are loose, so that apps don't need Node's types. */
export type NodeHandler = (request: object, response: object, next?: () => void) => void;

/** Properties that frameworks add to a request. */
interface Added {
  readonly raw?: IncomingMessage;
  readonly body?: unknown;
  /** The full URL in Express, which strips the mount path (`baseUrl`) from `url`. */
  readonly originalUrl?: string;
  readonly baseUrl?: string;
}

/**
 * Matches mount paths that are safe to put in links and cookies. With a mount such as `/:tenant/jobs`, the caller controls part
 * of the path.
 */
const PLAIN_PATH = /^(?:\/[\w.~%@-]+)+$/;

/**
 * @param serve receives the request and the path where Leasehold is mounted
 * @param path the `path` option passed to `leasehold()`
 */
export function createHandler(
  serve: (request: Request, path: string) => Promise<Response>,
  path: string,
): NodeHandler {
  // This function can't be async, because Fastify rejects async hooks that take three parameters.
  return (request, reply, next) => {
    const { raw, body, originalUrl, baseUrl = '' } = request as Added;
    const incoming = raw ?? (request as IncomingMessage);
    const fastify = reply as { readonly raw?: ServerResponse; hijack?(): void };
    const outgoing = fastify.raw ?? (reply as ServerResponse);
    const target = originalUrl ?? incoming.url ?? '/';
    const [pathname = ''] = target.split('?', 1);
    const mounts = PLAIN_PATH.test(baseUrl) ? [path, `${baseUrl}${path}`, baseUrl] : [path];
    const mount = mounts.find((one) => toRoutePath(pathname, parseMount(one)) !== undefined);
    if (mount === undefined && next !== undefined) return next();
    fastify.hijack?.();

    const closed = new AbortController();
    outgoing.once('close', () => outgoing.writableFinished || closed.abort());
    const converted = toRequest(incoming, target, body, closed.signal);
    if (converted === undefined) return void outgoing.writeHead(400).end('Bad request');
    serve(converted, mount ?? path)
      .then((response) => {
        // Close the connection if the body wasn't fully read. Otherwise the unread remainder would block the connection's next
        // request.
        if (!incoming.complete) outgoing.setHeader('connection', 'close');
        return writeResponse(response, outgoing, closed.signal);
      })
      .catch(() => outgoing.destroy());
  };
}

/** Converts a Node request. Returns undefined if it has a method, host or header that Node accepts but `Request` rejects. */
function toRequest(
  incoming: IncomingMessage,
  target: string,
  parsed: unknown,
  signal: AbortSignal,
): Request | undefined {
  const { method = 'GET', socket } = incoming;
  const { host = incoming.headers[':authority'] ?? 'localhost' } = incoming.headers;
  try {
    const headers = new Headers();
    for (const [name, values = []] of Object.entries(incoming.headers)) {
      if (!name.startsWith(':')) for (const value of [values].flat()) headers.append(name, value);
    }
    const hasBody = method !== 'GET' && method !== 'HEAD';
    const body = !hasBody
      ? null
      : incoming.readableEnded
        ? restoreBody(parsed, headers)
        : toStream(incoming);
    const { origin } = new URL(`${'encrypted' in socket ? 'https' : 'http'}://${String(host)}`);
    const init = { method, headers, body, signal, duplex: 'half' } as const;
    return new Request(`${origin}${target}`, init);
  } catch {
    return undefined;
  }
}

/** Serializes a parsed body back to its original format, for when a body parser has already consumed the stream. */
function restoreBody(parsed: unknown, headers: Headers): string | Uint8Array<ArrayBuffer> | null {
  const wasEmpty = headers.get('content-length') === '0';
  for (const name of ['content-length', 'content-encoding']) headers.delete(name);
  if (wasEmpty || parsed === undefined) return null;
  if (typeof parsed === 'string') return parsed;
  if (parsed instanceof Uint8Array) return new Uint8Array(parsed);
  return headers.get('content-type')?.includes('x-www-form-urlencoded')
    ? new URLSearchParams(parsed as Record<string, string>).toString()
    : JSON.stringify(parsed);
}

/**
 * Wraps the body in a stream that reads on demand. Cancelling the stream leaves the socket open, so that the client still
 * receives the error response.
 */
function toStream(incoming: IncomingMessage): ReadableStream<Uint8Array> {
  const chunks = incoming[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>;
  return new ReadableStream(
    {
      pull: async (stream) => {
        const { value } = await chunks.next();
        if (value === undefined) stream.close();
        else stream.enqueue(value);
      },
    },
    { highWaterMark: 0 },
  );
}

async function writeResponse(
  { status, headers, body }: Response,
  outgoing: ServerResponse,
  closed: AbortSignal,
): Promise<void> {
  for (const [name, value] of headers) {
    if (name === 'set-cookie') outgoing.appendHeader(name, value);
    else outgoing.setHeader(name, value);
  }
  outgoing.writeHead(status);
  const reader = (body as ReadableStream<Uint8Array> | null)?.getReader();
  let resume: (() => void) | undefined;
  const cancel = (): void => {
    resume?.();
    reader?.cancel().catch(() => undefined);
  };
  if (closed.aborted) return cancel();
  closed.addEventListener('abort', cancel);
  outgoing.on('drain', () => resume?.());
  for (let chunk; (chunk = (await reader?.read())?.value);) {
    if (!outgoing.write(chunk) && !closed.aborted)
      await new Promise<void>((resolve) => (resume = resolve));
  }
  outgoing.end();
}
