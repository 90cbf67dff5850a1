/**
 * Puts a Neon-compatible `/sql` endpoint in front of a regular Postgres server, for development and tests. To the official driver
 * (`@neondatabase/serverless`), it looks like Neon's proxy, with the same errors and status codes. Other drivers can use the same
 * port, because it also speaks the Postgres wire protocol.
 *
 * It deliberately differs from Neon's proxy in these ways:
 * - It uses plain HTTP and listens only on localhost. It sends no CORS headers, so that web pages can't use it.
 * - It accepts any host in the connection string, including an IP address, because there is only one upstream server.
 * - It supports only password authentication, and rejects requests with an `Authorization` header (the driver's `authToken`).
 * - It supports only the output format that the driver requests, where each row is an array of raw text values.
 * - It opens at most `poolSize` connections per user and database. Neon opens extra connections and closes them afterward.
 * - It resets the session before sending the response. Neon waits until the connection is about to be reused.
 */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { IncomingMessage, Server as HttpServer, ServerResponse } from 'node:http';
import { connect, createServer as createTcpServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { pipeline } from 'node:stream';
import pg from 'pg';

import { EndpointError } from '../../../functions/platforms/node/sql-endpoint/errors.ts';
import { readRequest } from '../../../functions/platforms/node/sql-endpoint/request.ts';
import type { Credentials } from '../../../functions/platforms/node/sql-endpoint/request.ts';
import { connectError } from './connect-error.ts';
import { ClientGoneError, runPayload } from './statements.ts';

export interface SqlEndpointOptions {
  /** The port to listen on. Default: a free port. */
  readonly port?: number;
  /** The Postgres server to connect to. This can also be a PgBouncer in transaction mode. */
  readonly upstream: { readonly host: string; readonly port: number };
  /** Maximum connections per user and database. Neon's proxy has no limit, but Postgres on a laptop needs one. Default: 20. */
  readonly poolSize?: number;
  /** How long a request waits for a connection before failing with status 500. Default: 10 s. */
  readonly connectionWaitMs?: number;
  /** Middleware that wraps each valid request. Tests use it to count requests and inject failures. */
  readonly intercept?: Intercept;
}

/** Returns the response body, usually the result of `run()`, or `undefined` if the interceptor ended the response itself. */
type Intercept = (
  request: {
    readonly statements: readonly string[];
    readonly response: ServerResponse;
    /** Aborts when the client disconnects. */
    readonly gone: AbortSignal;
  },
  run: () => Promise<string>,
) => Promise<string | undefined>;

export interface SqlEndpoint {
  /** The endpoint's URL, such as `http://127.0.0.1:4444/sql`. */
  readonly url: string;
  readonly port: number;
  /** Stops accepting requests, cancels any that are in flight, and closes all connections. */
  close(): Promise<void>;
}

const IDLE_CONNECTION_MS = 10_000;
/** Longer than clients' idle timeouts, so that the server never closes a socket just as a client is reusing it. */
const KEEP_ALIVE_MS = 75_000;

/**
 * Starts the endpoint. Each request must specify the user, password and database in its `Neon-Connection-String` header.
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

/** Handles one request. The returned promise never rejects. */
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
  const { credentials, begin, payload } = await readRequest(request.headers, request);
  const statements = ('queries' in payload ? payload.queries : [payload]).map(({ query }) => query);
  const body = await context.intercept({ statements, response, gone: gone.signal }, async () => {
    const client = await context.pools.acquire(credentials);
    return await runPayload(payload, { begin, client, gone: gone.signal });
  });
  if (body !== undefined) sendJson(response, 200, body);
}

/**
 * Listens for both HTTP and Postgres connections on one port, and tells them apart by their first byte. A Postgres client starts
 * with a message length, whose first byte is zero. An HTTP client starts with a letter.
 *
 * @param http the server to hand HTTP connections to. It must not be listening on a port itself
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
  // Close both sockets when either one closes or fails.
  pipeline(socket, postgres, socket, () => {
    socket.destroy();
    postgres.destroy();
  });
}

interface Pools {
  /** Returns a connection with a clean session, or throws an `EndpointError`. */
  acquire(credentials: Credentials): Promise<pg.PoolClient>;
  /** Closes all connections, waiting for any that are in use to be released. */
  end(): Promise<void>;
}

/**
 * Keeps a connection pool for each combination of user, password and database, and removes a pool when its last connection
 * closes. The key includes the password, so that a caller with the wrong password can't reuse someone else's connection.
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
    // Ignore errors from connections that the server closes. The pool discards an idle connection, and an active connection
    // reports the error through its statement.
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
