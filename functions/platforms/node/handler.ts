/** `jobs.handler`: turns a request of Express, Fastify or `node:http` into a web-standard one, and writes the response back. */
import type { IncomingMessage, ServerResponse } from 'node:http';

import { parseMount, toRoutePath } from '../../http/mount.ts';

/** Takes the request and response from `node:http`, or Fastify's wrappers. The types are loose, so that apps don't need Node's types. */
export type NodeHandler = (request: object, response: object, next?: () => void) => void;

/** What frameworks add to a request. */
interface Added {
  readonly raw?: IncomingMessage;
  readonly body?: unknown;
  /** Express cuts the path of the mount, `baseUrl`, from `url`. */
  readonly originalUrl?: string;
  readonly baseUrl?: string;
}

/** A mount such as `/:tenant/jobs` takes text from the caller, and the path ends up in links and cookies. */
const PLAIN_PATH = /^(?:\/[\w.~%@-]+)+$/;

/**
 * @param serve gets the request, and the path under which Leasehold is mounted
 * @param path the option of `leasehold()`
 */
export function createHandler(
  serve: (request: Request, path: string) => Promise<Response>,
  path: string,
): NodeHandler {
  // Not async, because Fastify rejects an async hook with three parameters.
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
        // Otherwise the rest of a body that was rejected would block the next request of this connection.
        if (!incoming.complete) outgoing.setHeader('connection', 'close');
        return writeResponse(response, outgoing, closed.signal);
      })
      .catch(() => outgoing.destroy());
  };
}

/** Returns undefined for methods, hosts and headers that Node lets through, but `Request` rejects. */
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

/** A body parser has read the stream. So write its value again, in the format in which it came. */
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

/** Reads only on demand. Cancelling leaves the socket open, so that the caller still gets the reason. */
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
