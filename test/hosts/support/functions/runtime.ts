/** Runs in Node or Deno, as the runtime of `HOST`: it has that host's globals, and serves the `fetch` handler of the file `ENTRY`. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { Buffer } from 'node:buffer';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import module from 'node:module';
import type { AddressInfo } from 'node:net';
import process from 'node:process';
import { pipeline } from 'node:stream/promises';
import { pathToFileURL } from 'node:url';

type Handler = (request: Request) => Promise<Response>;
const { HOST, ENTRY = '', URL: url = '' } = process.env;
const contexts = new AsyncLocalStorage<{ waitUntil(task: Promise<unknown>): void; loop: string }>();
const waitUntil = (task: Promise<unknown>): void => contexts.getStore()?.waitUntil(task);
let served: Handler | undefined;

if (HOST === 'vercel') {
  Reflect.set(globalThis, Symbol.for('@vercel/request-context'), {
    get: () => contexts.getStore(),
  });
  const fetchDirectly = fetch;
  globalThis.fetch = (input, init) =>
    fetchDirectly(
      typeof input === 'string' ? input.replace('https://app.vercel.app', url) : input,
      init,
    );
} else if (HOST === 'netlify') {
  // The tests deploy by starting a new process.
  const facts = {
    deploy: { context: 'production', id: String(process.pid) },
    site: { name: 'shop', url },
  };
  Reflect.set(globalThis, 'Netlify', {
    get context() {
      const context = contexts.getStore();
      return context ? { ...facts, ...context } : null;
    },
  });
  // Netlify's runtime forwards this header, and its edge ends a chain by it (`host.ts`).
  const fetchDirectly = fetch;
  globalThis.fetch = (input, init) => {
    const request = new Request(input, init);
    const loop = contexts.getStore()?.loop;
    if (loop) request.headers.set('cdn-loop', loop);
    return fetchDirectly(request);
  };
} else if (HOST === 'supabase') {
  Reflect.set(globalThis, 'EdgeRuntime', { waitUntil });
  // Calls to functions have a budget (https://supabase.com/docs/guides/functions/recursive-functions).
  // That page promises 5,000 a minute for a chain, but a request has been reported to get only 30.
  const calls = new WeakMap<object, number[]>();
  const fetchDirectly = fetch;
  globalThis.fetch = async (input, init) => {
    const request = contexts.getStore();
    if (request && typeof input === 'string' && input.startsWith(url)) {
      const recent = (calls.get(request) ?? []).filter((at) => at > Date.now() - 60_000);
      if (recent.length >= 30) {
        process.stdout.write('Rate limit exceeded for trace\n');
        throw Object.assign(new Error('Rate limit exceeded'), { name: 'RateLimitError' });
      }
      calls.set(request, [...recent, Date.now()]);
    }
    return await fetchDirectly(input, init);
  };
} else {
  Reflect.set(globalThis, 'neonWaitUntil', waitUntil);
}

interface DenoServer {
  serve(
    options: object,
    handler: (request: Request, info: { completed: Promise<void> }) => Promise<Response>,
  ): { addr: { port: number } };
}
// Deno 2.1's `node:http` can't serve well enough, and Supabase doesn't use it either.
const deno = Reflect.get(globalThis, 'Deno') as DenoServer | undefined;
const serveInDeno = deno?.serve.bind(deno);
if (deno) Object.defineProperty(deno, 'serve', { value: (handler: Handler) => (served = handler) });
const { default: main } = (await import(pathToFileURL(ENTRY).href)) as {
  default: Handler | { fetch: Handler };
};
const handle = served ?? (typeof main === 'function' ? main : main.fetch);
process.on('disconnect', () => process.exit());
const port = serveInDeno ? listenInDeno(serveInDeno) : await listenInNode();
process.send?.({ port });

function listenInDeno(serve: DenoServer['serve']): number {
  const options = { hostname: '127.0.0.1', port: 0, onListen: () => undefined };
  return serve(options, async (incoming, { completed }) => {
    const { method, headers } = incoming;
    const body = await incoming.arrayBuffer();
    const init = { method, headers: [...headers], body: body.byteLength > 0 ? body : null };
    return await new Promise((respond) => {
      void invoke(new Request(incoming.url, init), (response) => (respond(response), completed));
    });
  }).addr.port;
}

async function listenInNode(): Promise<number> {
  const answer = async (incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> => {
    const { method = 'GET', headers } = incoming;
    const body = Buffer.concat(await incoming.toArray());
    const request = new Request(`http://${headers.host}${incoming.url}`, {
      method,
      headers: headers as Record<string, string>,
      body: body.length > 0 ? body : null,
    });
    await invoke(request, (response) =>
      pipeline(
        response.body ?? [],
        outgoing.writeHead(response.status, [...response.headers].flat()),
      ),
    );
  };
  const server = createServer((incoming, outgoing) => void answer(incoming, outgoing));
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  server.keepAliveTimeout = 0; // After a freeze, this timer would close a connection that the host has just used.
  return (server.address() as AddressInfo).port;
}

async function invoke(
  request: Request,
  send: (response: Response) => Promise<void>,
): Promise<void> {
  const [id, loop] = [request.headers.get('x-invocation'), request.headers.get('cdn-loop') ?? ''];
  const tasks: Promise<unknown>[] = [];
  const response = await contexts.run(
    { waitUntil: (task) => void tasks.push(task), loop },
    async () => {
      try {
        return (await handle(request)) ?? new Response(null, { status: 202 });
      } catch (error) {
        return new Response(String(error), { status: 500 });
      }
    },
  );
  await send(response).catch(() => undefined); // The caller may leave.
  while (tasks.length > 0) await Promise.allSettled(tasks.splice(0));
  // Node would write it at the exit, but an instance is always killed.
  if (HOST !== 'supabase') module.flushCompileCache();
  process.send?.({ ended: id });
}
