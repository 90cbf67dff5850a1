/** When a pool counts as full, and what its caller gets then. Single statements and transactions follow the same rule. */
import { LeaseholdError } from '../lib/errors.ts';
import type { Logger } from '../lib/ports.ts';

/** A caller gives up after this wait for a connection. It is shorter than a first try, which would blame the database. */
export const POOL_WAIT_MS = 15_000;

/** Sent to a caller who gets `database_unavailable`. */
export const RETRY_AFTER_SECONDS = 5;

export const POOL_EXHAUSTED =
  'The pool has no free connection. Raise its `max`, or find the code that holds its connections.';
const WARNED = new WeakSet<Logger>();

/** A private part of a pool. It is the same from `pg` 8.11 on, and in Neon's driver. */
export interface PoolClients {
  readonly _clients?: readonly {
    readonly _connecting?: boolean;
    readonly connection?: { readonly stream: { destroy(): void } };
  }[];
}

/** If no connection has opened, the database is to blame for a wait, and not the pool. */
export function isInUse(pool: PoolClients): boolean {
  return pool._clients?.some((client) => !client._connecting) === true;
}

/** Whether this is the error of `pg` at the end of the pool's own `connectionTimeoutMillis`. */
export function isPoolTimeout(error: unknown): boolean {
  return /timeout exceeded/.test(String(error));
}

/** Creates the error for a full pool, and warns the first time. */
export function poolExhausted(log: Logger): LeaseholdError {
  if (!WARNED.has(log)) log.warn('pool_exhausted', { advice: POOL_EXHAUSTED });
  WARNED.add(log);
  return new LeaseholdError('database_unavailable', POOL_EXHAUSTED, {
    retryAfterSeconds: RETRY_AFTER_SECONDS,
  });
}
