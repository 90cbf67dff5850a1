/** What single statements and transactions both need of a pool, such as the error for an exhausted or closed one. */
import { LeaseholdError } from '../lib/errors.ts';
import type { Logger } from '../lib/ports.ts';

/**
 * How long a caller waits for a pooled connection. This is shorter than the timeout for a query's first attempt, so that an
 * exhausted pool isn't misreported as a database outage.
 */
export const POOL_WAIT_MS = 15_000;

/** The retry delay that is suggested to callers in a `database_unavailable` error. */
export const RETRY_AFTER_SECONDS = 5;

class PoolExhausted extends LeaseholdError {}
class PoolClosed extends LeaseholdError {}

const POOL_EXHAUSTED =
  'The pool has no free connection. Raise its `max`, or find the code that holds its connections.';
const WARNED = new WeakSet<object>();

/** The private pool fields that we use. They have been stable since `pg` 8.11, and are the same in Neon's driver. */
export interface PoolClients {
  readonly _clients?: readonly {
    readonly _connecting?: boolean;
    readonly connection?: { readonly stream: { destroy(): void } };
  }[];
}

/** Whether the pool has an established connection. If it has none, a long wait is the database's fault, not the pool's. */
export function isInUse(pool: PoolClients): boolean {
  return pool._clients?.some((client) => !client._connecting) === true;
}

type ErrorEmitter = Record<'on' | 'removeListener', (event: 'error', listener: () => void) => void>;
/** Marks the pool itself, so that proxies of it and hot reloads don't add more listeners. */
const GUARDED = Symbol.for('leasehold.v1.guarded');

/**
 * A pool removes its error listener when it lends a client, but the borrower can only add one when
 * its promise has resolved. If the connection broke in between, the process would crash. No event
 * can come between two microtasks, so a listener that stays until the next one closes the gap.
 */
export function guardCheckouts(pool: object): void {
  if (GUARDED in pool) return;
  Reflect.set(pool, GUARDED, true);
  const ignore = (): void => undefined;
  const emitter = pool as { on?(event: 'acquire', listener: (client: ErrorEmitter) => void): void };
  emitter.on?.('acquire', (client) => {
    client.on('error', ignore);
    queueMicrotask(() => client.removeListener('error', ignore));
  });
}

/** Whether this is the error that `pg` throws when the pool's `connectionTimeoutMillis` expires. */
export function isPoolTimeout(error: unknown): boolean {
  return /timeout exceeded/.test(String(error));
}

/** Creates the error for an exhausted pool, and logs a warning the first time. */
export function poolExhausted(log: Logger): LeaseholdError {
  if (!WARNED.has(log)) log.warn('pool_exhausted', { advice: POOL_EXHAUSTED });
  WARNED.add(log);
  return new PoolExhausted('database_unavailable', POOL_EXHAUSTED, {
    retryAfterSeconds: RETRY_AFTER_SECONDS,
  });
}

export function isPoolExhausted(error: unknown): boolean {
  return error instanceof PoolExhausted;
}

const POOL_CLOSED =
  'The pool was closed while Leasehold still needed it. Call `pool.end()` after `stop`, and give `stop` a `timeout` in which your handlers finish.';

/** Creates the error for a pool that the app has closed, and logs a warning the first time. No retry can succeed after that. */
export function poolClosed(pool: object, log: Logger): LeaseholdError {
  if (!WARNED.has(pool)) log.warn('pool_closed', { advice: POOL_CLOSED });
  WARNED.add(pool);
  return new PoolClosed('database_unavailable', POOL_CLOSED);
}

export function isPoolClosed(error: unknown): boolean {
  return error instanceof PoolClosed;
}
