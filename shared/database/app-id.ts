/**
 * The app id binds a credential to one app. The id is stored in the app's database, because apps may share a secret, and their
 * names and paths can change. Verify a credential's signature before calling these functions. Otherwise anyone could keep the
 * database awake by sending forged credentials.
 */
import { waitAtMost } from '../lib/async.ts';
import type { Clock, Sql, Timer } from '../lib/ports.ts';
import { callRow, callValue, underLease } from './call-sql.ts';
import type { SchemaGate } from './schema.ts';

export interface AppIdDeps {
  readonly sql: Sql;
  readonly schema: SchemaGate;
  readonly clock: Clock;
  readonly timer: Timer;
}

/** How long credential checks use the cached id, so that a flood of requests doesn't cause a flood of queries. */
const SHARED_MS = 1000;
/** How long to wait for the database before falling back to the cached id. */
const CONFIRM_MS = 1000;

/**
 * Whether a credential with this id belongs to this app.
 *
 * @param letsSleep true if the request doesn't otherwise need the database. A matching cached id is then accepted without a query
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

/**
 * Whether a sign-out has ended this dashboard session. The answer is as old as the cached app id,
 * so call `isOwnAppId` first.
 */
export async function hasSessionEnded(deps: AppIdDeps, id: string): Promise<boolean> {
  const sessions = (deps.schema.sessions ??= {});
  if (sessions.ended === undefined) await getAppId(deps);
  return sessions.ended?.has(id) === true;
}

/** Ends a dashboard session in all processes. They notice within a second. */
export async function endSession(deps: AppIdDeps, id: string, expiresAt: Date): Promise<void> {
  await callValue(deps.sql, 'end_session', { session_id: id, expires_at: expiresAt.toISOString() });
  deps.schema.sessions?.ended?.add(id);
}

/**
 * Returns the app id. Every call queries the database, because a reset or `adopt` can change the id while the process is running.
 * During an outage, it falls back to the cached id.
 */
export async function getAppId(deps: AppIdDeps): Promise<string> {
  const known = deps.schema.appId;
  if (known === undefined) return await readAppId(deps);
  known.askedAt = deps.clock.now();
  const read = await waitAtMost(deps.timer, CONFIRM_MS, () => readAppId(deps));
  return read.kind === 'value' ? read.value : known.id;
}

/**
 * Reads and caches the app id. The query may use a spare connection, because the caller's transaction could be holding the pool's
 * last connection.
 */
export async function readAppId({ sql, schema, clock }: AppIdDeps): Promise<string> {
  const { sessions } = schema;
  const { app_id: id, ended }: { app_id: string; ended?: unknown } = sessions
    ? await callRow(underLease(sql), 'check_sessions', {})
    : await callRow(underLease(sql), 'app_id', {});
  if (sessions) sessions.ended = new Set(ended as string[]);
  schema.appId = { id, askedAt: clock.now() };
  return id;
}
