/**
 * The id that binds a credential to its app. Apps may share their secret, and names and paths change, so the id is stored with
 * the jobs. Check a credential's signature before you call these functions, or anybody could keep the database awake.
 */
import { waitAtMost } from '../lib/async.ts';
import type { Clock, Sql, Timer } from '../lib/ports.ts';
import { callValue, underLease } from './call-sql.ts';
import type { SchemaGate } from './schema.ts';

export interface AppIdDeps {
  readonly sql: Sql;
  readonly schema: SchemaGate;
  readonly clock: Clock;
  readonly timer: Timer;
}

/** Checks share a read for this long, so that a flood of requests causes no flood of queries. */
const SHARED_MS = 1000;
/** A process that knows the id waits this long for the database to confirm it. */
const CONFIRM_MS = 1000;

/**
 * Whether a credential with this id belongs to this app.
 *
 * @param letsSleep the request needs no query itself, so a known id is not confirmed
 */
export async function isOwnAppId(
  deps: AppIdDeps,
  id: unknown,
  letsSleep = false,
): Promise<boolean> {
  const known = deps.schema.appId;
  if (known && letsSleep && known.id === id) return true;
  const isFresh = known && Math.abs(deps.clock.now() - known.askedAt) < SHARED_MS;
  return id === (isFresh ? known.id : await getAppId(deps));
}

/** Asks each time, because a reset or `adopt` changes the id under a running process. In an outage, it returns the last one. */
export async function getAppId(deps: AppIdDeps): Promise<string> {
  const known = deps.schema.appId;
  if (known === undefined) return await readAppId(deps);
  known.askedAt = deps.clock.now();
  const read = await waitAtMost(deps.timer, CONFIRM_MS, () => readAppId(deps));
  return read.kind === 'value' ? read.value : known.id;
}

/** It may take a spare connection, because the caller's own transaction may hold the last one of the pool. */
export async function readAppId({ sql, schema, clock }: AppIdDeps): Promise<string> {
  const id: string = await callValue(underLease(sql), 'app_id', {});
  schema.appId = { id, askedAt: clock.now() };
  return id;
}
