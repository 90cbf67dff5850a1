/**
 * A Neon-compatible `/sql` endpoint for an ordinary Postgres, for development and tests. The official driver
 * (`@neondatabase/serverless`) can use it like Neon's own proxy, with the same errors and status codes. Other drivers
 * can use the same port, because it also speaks the Postgres protocol.
 *
 * It differs from the proxy on purpose:
 * - It uses plain http, only on this machine, and sends no CORS headers, so that web pages cannot use it.
 * - It accepts any host in the connection string, including IP addresses, because there is only one Postgres.
 * - It accepts only passwords. It rejects requests with an `Authorization` header (the driver's `authToken`).
 * - It has only the output that the driver asks for: rows as arrays of raw text.
 * - It opens at most `poolSize` connections per user and database. The proxy opens more and closes them again.
 * - It resets the session before it sends the response. The proxy does that before the next use of the connection.
 */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { IncomingMessage, Server as HttpServer, ServerResponse } from 'node:http';
import { connect, createServer as createTcpServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { pipeline } from 'node:stream';
import pg from 'pg';

import { connectError, EndpointError } from './errors.ts';
import { readBegin, readCredentials, readPayload } from './request.ts';
import type { Credentials } from './request.ts';
import { ClientGoneError, runPayload } from './statements.ts';

export interface SqlEndpointOptions {
  /** Default: a free port. */
  readonly port?: number;
  /** The Postgres to connect to, or a PgBouncer in transaction mode. */
  readonly upstream: { readonly host: string; readonly port: number };
  /** Connections per user and database. The proxy has no such limit, but a Postgres on a laptop needs one. Default: 20. */
  readonly poolSize?: number;
  /** How long a request waits for a connection before the response is 500. Default: 10 s. */
  readonly connectionWaitMs?: number;
  /** Wraps each valid request. Tests use it to count requests, and to make them fail. */
  readonly intercept?: Intercept;
}

/** Returns the body of the response, usually that of `run()`. Returns `undefined` if it has ended the response itself. */
type Intercept = (
  request: {
    readonly statements: readonly string[];
    readonly response: ServerResponse;
    /** Aborts when the client has disconnected. */
    readonly gone: AbortSignal;
  },
  run: () => Promise<string>,
) => Promise<string | undefined>;

export interface SqlEndpoint {
  /** Such as `http://127.0.0.1:4444/sql`. */
  readonly url: string;
  readonly port: number;
  /** Rejects new requests, cancels the running ones, and closes all connections. */
  close(): Promise<void>;
}

const IDLE_CONNECTION_MS = 10_000;
/** Clients close idle sockets earlier than this. So the server never closes one just as a client uses it. */
const KEEP_ALIVE_MS = 75_000;

/**
 * Starts the endpoint. Each request has the user, password and database in its `Neon-Connection-String` header.
 *
 * @example
 * const endpoint = await startSqlEndpoint({ upstream: { host: '127.0.0.1', port: 5432 } });
 * const url = `postgres://user:password@127.0.0.1:${endpoint.port}/database`; // a DATABASE_URL
 */
export async function startSqlEndpoint(options: SqlEndpointOptions): Promise<SqlEndpoint> {
  const pools = createPools(options);
  const context: Context = { pools, intercept: options.intercept ?? ((_, run) => run()) };
  const inFlight = new Set<Promise<void>>();
  const server = createServer((request, response) => {
    const served = serve(request, response, context).finally(() => inFlight.delete(served));
    inFlight.add(served);
  });
  server.keepAliveTimeout = KEEP_ALIVE_MS;
  const { port, close } = await listenForBoth(server, options);
  return {
    url: `http://127.0.0.1:${port}/sql`,
    port,
    close: async () => {
      await close();
      await Promise.all(inFlight);
      await pools.end();
    },
  };
}

interface Context {
  readonly intercept: Intercept;
  readonly pools: Pools;
}

/** Handles one request. It never rejects. */
async function serve(
  request: IncomingMessage,
  response: ServerResponse,
  context: Context,
): Promise<void> {
  try {
    if (request.url?.split('?')[0] !== '/sql') throw new EndpointError(404, 'not found');
    if (request.method !== 'POST') throw new EndpointError(405, 'method not allowed');
    await servePost(request, response, context);
  } catch (error) {
    if (response.destroyed || error instanceof ClientGoneError) return;
    const { status, body } =
      error instanceof EndpointError ? error : new EndpointError(500, 'internal error');
    request.resume();
    sendJson(response, status, JSON.stringify(body));
  }
}

async function servePost(
  request: IncomingMessage,
  response: ServerResponse,
  context: Context,
): Promise<void> {
  const gone = new AbortController();
  response.once('close', () => {
    if (!response.writableFinished) gone.abort();
  });
  if (request.headers.authorization !== undefined) {
    throw new EndpointError(400, 'the local endpoint accepts passwords, not bearer tokens');
  }
  const credentials = readCredentials(request.headers['neon-connection-string']);
  const begin = readBegin(request.headers);
  if (['neon-raw-text-output', 'neon-array-mode'].some((name) => request.headers[name] !== 'true'))
    throw new EndpointError(400, 'the local endpoint only returns raw text in array mode');
  const payload = await readPayload(request);
  const statements = ('queries' in payload ? payload.queries : [payload]).map(({ query }) => query);
  const body = await context.intercept({ statements, response, gone: gone.signal }, async () => {
    const client = await context.pools.acquire(credentials);
    return await runPayload(payload, { begin, client, gone: gone.signal });
  });
  if (body !== undefined) sendJson(response, 200, body);
}

/**
 * Opens one port for HTTP and for Postgres. The first byte tells which: a Postgres client begins with the length of its
 * message, and so with a zero. An HTTP client begins with a letter.
 *
 * @param http gets the HTTP connections; it must not listen itself
 */
async function listenForBoth(http: HttpServer, { upstream, port = 0 }: SqlEndpointOptions) {
  const sockets = new Set<Socket>();
  const server = createTcpServer({ noDelay: true }, (socket) => {
    sockets.add(socket);
    socket.once('close', () => sockets.delete(socket));
    socket.on('error', () => socket.destroy());
    socket.once('data', (first) => {
      socket.pause();
      socket.unshift(first);
      if (first[0] === 0) proxyToPostgres(socket, upstream);
      else http.emit('connection', socket);
      socket.resume();
    });
  });
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return {
    port: (server.address() as AddressInfo).port,
    close: async () => {
      const closed = new Promise((resolve) => server.close(resolve));
      for (const socket of sockets) socket.destroy();
      await closed;
    },
  };
}

function proxyToPostgres(socket: Socket, upstream: SqlEndpointOptions['upstream']): void {
  const postgres = connect({ ...upstream, noDelay: true });
  // When one side ends or breaks, so does the other.
  pipeline(socket, postgres, socket, () => {
    socket.destroy();
    postgres.destroy();
  });
}

interface Pools {
  /** Returns a connection with a clean session, or throws an `EndpointError`. */
  acquire(credentials: Credentials): Promise<pg.PoolClient>;
  /** Closes all connections. It waits for those in use. */
  end(): Promise<void>;
}

/**
 * Keeps one pool of connections per user, password and database, and removes it when its last connection closes. The password
 * is part of the key, so that a caller with a wrong password cannot get the connection of another caller.
 */
function createPools(options: SqlEndpointOptions): Pools {
  const { upstream, poolSize = 20, connectionWaitMs = 10_000 } = options;
  const pools = new Map<string, pg.Pool>();

  const poolFor = (key: string, credentials: Credentials): pg.Pool => {
    const existing = pools.get(key);
    if (existing) return existing;
    const pool = new pg.Pool({
      ...upstream,
      ...credentials,
      ssl: false,
      application_name: 'leasehold-sql-endpoint',
      max: poolSize,
      idleTimeoutMillis: IDLE_CONNECTION_MS,
      connectionTimeoutMillis: connectionWaitMs,
    });
    // The server has closed a connection. The pool drops it if it was idle. If it was in use, its statement fails.
    pool.on('error', () => undefined);
    pool.on('connect', (client) => client.on('error', () => undefined));
    pool.on('remove', () => forgetIfEmpty(key, pool));
    pools.set(key, pool);
    return pool;
  };
  const forgetIfEmpty = (key: string, pool: pg.Pool): void => {
    if (pool.totalCount === 0 && pool.waitingCount === 0) pools.delete(key);
  };

  return {
    acquire: async (credentials) => {
      const key = JSON.stringify(credentials);
      const pool = poolFor(key, credentials);
      try {
        return await pool.connect();
      } catch (error) {
        forgetIfEmpty(key, pool);
        throw connectError(error, credentials.user);
      }
    },
    end: async () => {
      await Promise.all([...pools.values()].map((pool) => pool.end()));
    },
  };
}

export function sendJson(response: ServerResponse, status: number, body: string): void {
  response.writeHead(status, { 'content-type': 'application/json' }).end(body);
}
