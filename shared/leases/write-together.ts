/**
 * Batches heartbeats and output writes across a worker's jobs. With one statement per write, 1,000 jobs would need more round
 * trips than a connection pool can handle.
 *
 * A batch never waits for a lock. It skips a locked job, and that job's write is retried in a later batch. Only a write that is
 * sent alone waits for the lock. As a result, locked jobs tie up at most one connection, no matter how many there are.
 */
import { callSql } from '../database/call-sql.ts';
import type { Args } from '../database/call-sql.ts';
import { afterMicrotask, createBatcher } from '../lib/batcher.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { utf8Bytes } from '../lib/json.ts';
import type { Sql, Timer } from '../lib/ports.ts';
import { LEASE_LOST } from './store.ts';

const LOCKED_PAUSE_MS = 50;
/**
 * How many times to try a write while the job's row is locked. In total, this takes about as long as a single statement would
 * wait for the lock.
 */
const MAX_LOCKED_TRIES = 300;

type Routine = 'heartbeat' | 'append_output';

interface Write {
  readonly request: Omit<Args<Routine>, 'owner'>;
  readonly signal: AbortSignal | undefined;
}

interface WriteOptions {
  readonly sql: Sql;
  readonly timer: Timer;
  readonly owner: string;
  /** If false, each write is sent in its own statement. */
  readonly isBatched: boolean;
  readonly maxInFlight?: number;
}

/**
 * Returns a function that calls `routine` for one job, and retries while the job's row is locked. To cancel the retries, abort
 * the `signal` that you pass to that function.
 */
export function writeTogether<Row extends { readonly outcome: string }>(
  routine: Routine,
  { sql, timer, owner, isBatched, maxInFlight }: WriteOptions,
): (request: Write['request'], signal?: AbortSignal) => Promise<Row> {
  const send = (writes: Write[], isLone: boolean): Promise<unknown[]> => {
    const requests = writes.map(({ request }) => request);
    // Cancel the statement once all of its callers have aborted, so that a delayed retry can't renew a lease that the worker has
    // given up.
    const stop = new AbortController();
    const check = () => writes.every(({ signal }) => signal?.aborted) && stop.abort();
    for (const { signal } of writes) signal?.addEventListener('abort', check);
    check();
    const options = { signal: stop.signal };
    const rows: Promise<unknown[]> = isLone
      ? callSql(sql, routine, { ...requests[0], owner } as never, options)
      : callSql(sql, `${routine}_batch`, { owner, requests }, options);
    return rows.finally(() => {
      for (const { signal } of writes) signal?.removeEventListener('abort', check);
    });
  };
  const join = createBatcher(timer, afterMicrotask, send, undefined, maxInFlight);
  return async (request, signal) => {
    const write = { request, signal };
    for (let tries = 0; tries < MAX_LOCKED_TRIES; tries += 1) {
      const response = isBatched
        ? await join(write, utf8Bytes(JSON.stringify(request)))
        : (await send([write], true))[0];
      const row = (response ?? LEASE_LOST) as Row;
      if (row.outcome !== 'locked') return row;
      await timer.sleep(LOCKED_PAUSE_MS, signal);
    }
    throw new LeaseholdError(
      'database_unavailable',
      'Another transaction is holding a lock on the job.',
    );
  };
}
