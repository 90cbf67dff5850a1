import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';

/** A fake external HTTP server, on a free port of this machine. */
export interface LoopbackServer {
  readonly port: number;
  url(path: string): string;
  /** Sets the function that answers the requests. */
  serve(answer: (request: IncomingMessage, response: ServerResponse) => void): void;
  /** Stops the server and closes its connections. */
  close(): Promise<void>;
}

/**
 * @example
 * const server = await startLoopbackServer();
 * server.serve((request, response) => response.end('done'));
 */
export async function startLoopbackServer(): Promise<LoopbackServer> {
  // On a busy machine, this timeout could close a connection that a client has just reused.
  const server = createServer({ keepAliveTimeout: 0 });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  if (address === null || typeof address === 'string') throw new TypeError('no TCP address');
  const { port } = address;
  return {
    port,
    url: (path) => `http://127.0.0.1:${port}${path}`,
    serve: (answer) => void server.on('request', answer),
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        server.closeAllConnections();
      }),
  };
}

/** Puts a fetch handler behind a real socket. Responses are streamed, and a request is aborted when its caller leaves. */
export async function serveFetch(
  handle: (request: Request) => Response | Promise<Response>,
): Promise<LoopbackServer> {
  const answer = async (incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> => {
    const { method = 'GET', url = '/' } = incoming;
    const gone = new AbortController();
    outgoing.once('close', () => gone.abort());
    const body = await buffer(incoming).catch(() => undefined);
    if (body === undefined) return; // the caller left before it had sent everything
    const request = new Request(new URL(url, `http://${incoming.headers.host}`), {
      method,
      headers: incoming.headers as Record<string, string>,
      signal: gone.signal,
      ...(body.length === 0 ? {} : { body: Uint8Array.from(body) }),
    });
    const response = await handle(request);
    outgoing.writeHead(response.status, Object.fromEntries(response.headers));
    // It fails when the caller leaves, which is how a live stream ends.
    await pipeline(response.body ?? [], outgoing).catch(() => undefined);
  };
  const server = await startLoopbackServer();
  server.serve((incoming, outgoing) => void answer(incoming, outgoing));
  return server;
}
