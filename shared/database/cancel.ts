/** Cancels the running statement of a `pg` client, both for our own statements and in the app's transactions. */
import { webTimer } from '../lib/web-ports.ts';

/** The parts of a `pg` client that a cancel needs. Its types don't declare most of them. Neon's driver has the same ones. */
export interface PgClient {
  readonly processID?: unknown;
  readonly secretKey?: unknown;
  readonly host?: unknown;
  readonly port?: unknown;
  /** False while a statement is running. */
  readonly readyForQuery?: boolean;
  readonly connection?: PgConnection;
}

interface PgConnection {
  readonly stream: { destroy(): void };
  connect(portOrPath: number | string, host?: string): void;
  cancel(processID: unknown, secretKey: unknown): void;
  on(event: 'connect' | 'error' | 'end', listener: () => void): unknown;
}

/** How long to wait for the server to accept a cancel request. */
const CANCEL_GRACE_MS = 1_000;

/**
 * Asks Postgres to cancel the statement that a `pg` client is running. Sends a CancelRequest over a separate connection, which
 * also works through a pooler. (`pg_cancel_backend` needs the real process id, which a pooler hides.) Resolves when the server
 * closes that connection, even if the statement wasn't cancelled.
 */
export function cancelStatement(client: object, graceMs = CANCEL_GRACE_MS): Promise<void> {
  const { processID, secretKey, host, port, connection } = client as PgClient;
  if (typeof processID !== 'number' || connection === undefined) return Promise.resolve();
  if (typeof host !== 'string' || typeof port !== 'number') return Promise.resolve();
  // Use the driver's own class, because it knows which kind of socket this runtime has: TCP, Cloudflare's, or Neon's WebSocket.
  const request = new (connection.constructor as new () => PgConnection)();
  return new Promise((resolve) => {
    const end = (): void => {
      cancelTimer();
      resolve();
    };
    const cancelTimer = webTimer.after(graceMs, () => {
      resolve();
      request.stream.destroy();
    });
    request.on('connect', () => request.cancel(processID, secretKey));
    request.on('error', end);
    // Wait until the server closes the connection. If we closed it first, PgBouncer would drop the request.
    request.on('end', end);
    // A host that starts with a slash is a Unix socket directory.
    if (host.startsWith('/')) request.connect(`${host}/.s.PGSQL.${port}`);
    else request.connect(port, host);
  });
}
