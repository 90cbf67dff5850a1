/**
 * One instance of a function on Vercel: a process that serves the Next.js build in its working directory. Like Vercel's runtime, it
 * gives each request a context with `waitUntil`, the deadline and the headers, and tells the platform when an invocation has ended.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { createRequire, flushCompileCache } from 'node:module';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';

interface RequestContext {
  readonly deadline: string | undefined;
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  readonly waitUntil: (task: Promise<unknown>) => void;
}

type Next = (options: { dev: false; hostname: string; port: number }) => {
  prepare(): Promise<void>;
  getRequestHandler(): (request: IncomingMessage, response: ServerResponse) => Promise<void>;
};

const contexts = new AsyncLocalStorage<RequestContext>();
for (const name of ['@next/request-context', '@vercel/request-context']) {
  Reflect.set(globalThis, Symbol.for(name), { get: () => contexts.getStore() });
}

// Vercel's hosts are on this machine. Its runtime adds the id of the current request to each fetch, to recognise loops.
const fetchDirectly = fetch;
globalThis.fetch = async (input, init) => {
  const { protocol, host, pathname, search } = new URL(
    input instanceof Request ? input.url : input,
  );
  if (protocol !== 'https:' || !/\.(?:vercel\.app|vercel-queue\.com)$/.test(host)) {
    // Not through a new Request: once that is garbage, Node no longer passes an abort on.
    return await fetchDirectly(input, init);
  }
  const request = new Request(input, init);
  const headers = new Headers(request.headers);
  headers.set('x-forwarded-host', host);
  headers.set('x-vercel-id', String(contexts.getStore()?.headers['x-vercel-id'] ?? ''));
  const { method, redirect, signal } = request;
  const body = request.body && (await request.arrayBuffer());
  const url = `${process.env['EMULATOR_URL']}${pathname}${search}`;
  return await fetchDirectly(url, { method, headers, body, redirect, signal });
};

const server = createServer().listen(0, '127.0.0.1');
server.keepAliveTimeout = 0; // After a freeze, this timer would close a connection that the platform has just used.
await once(server, 'listening');
const { port } = server.address() as AddressInfo;
const next = createRequire(join(process.cwd(), 'app'))('next') as Next;
const app = next({ dev: false, hostname: '127.0.0.1', port });
await app.prepare();
const handle = app.getRequestHandler();
server.on('request', (request, response) => void invoke(request, response));
process.on('disconnect', () => process.exit());
process.send?.({ port });

async function invoke(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { headers } = request;
  const tasks: Promise<unknown>[] = [once(response, 'close')];
  const context: RequestContext = {
    headers,
    deadline: headers['x-vercel-internal-deadline']?.toString(),
    waitUntil: (task) => void tasks.push(task),
  };
  context.waitUntil(contexts.run(context, () => handle(request, response)));
  while (tasks.length > 0) await Promise.allSettled(tasks.splice(0));
  flushCompileCache(); // Node would write it at the exit, but an instance is always killed.
  process.send?.({ ended: headers['x-invocation'] });
}
