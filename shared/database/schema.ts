/** Checks that the database fits this code: the version of its schema, and the environment that it belongs to. */
import { LeaseholdError } from '../lib/errors.ts';
import type { Clock, Logger, Sql, SqlOptions } from '../lib/ports.ts';
import { callSql } from './call-sql.ts';
import { inSchema } from './in-schema.ts';

/** The newest migration that this code knows. It also stands for the routines, because each release that changes one has a migration. */
export const SCHEMA_VERSION = 1;

const RETRY_AFTER_SECONDS = 30;
const LOG_EVERY_MS = 60_000;

/**
 * Remembers that this isolate has seen a schema that fits its code. It keeps only the result, never a pending promise:
 * Workers bind I/O to a request, so a shared promise would fail when its request ends.
 */
export interface SchemaGate {
  verified: boolean;
  /** What `app-id.ts` has read last, and when, in local milliseconds. */
  appId?: { readonly id: string; askedAt: number };
  /** Until this time, a database of another environment is not logged again. */
  quietUntil?: number;
}

/**
 * Checks the schema version once per isolate. Later requests skip the check.
 *
 * @throws {LeaseholdError} `schema_mismatch` when the schema is missing, too old or too new for the code
 */
export async function ensureSchema(sql: Sql, gate: SchemaGate): Promise<void> {
  if (gate.verified) return;
  await checkSchema(sql);
  gate.verified = true;
}

/** Checks the schema version, even if it was checked before. */
export async function checkSchema(sql: Sql, options?: SqlOptions) {
  const found = await readSchemaVersion(sql, options);
  if (found.oldestCode > SCHEMA_VERSION) {
    throw mismatch(
      `This code uses schema version ${SCHEMA_VERSION}, and the database needs at least ` +
        `${found.oldestCode}: deploy the newer code.`,
    );
  }
  if (found.version < SCHEMA_VERSION) {
    throw mismatch(
      `The database has schema version ${found.version}, and this code needs ${SCHEMA_VERSION}: ` +
        inSchema('run "npx leasehold migrate".', sql.schema),
    );
  }
  return found;
}

function mismatch(message: string): LeaseholdError {
  return new LeaseholdError('schema_mismatch', message, { retryAfterSeconds: RETRY_AFTER_SECONDS });
}

/**
 * Asks the database whether it belongs to the environment of this app. Claims of jobs and events need no such call: they
 * name the environment themselves, so they also notice a database that was replaced under a running process.
 *
 * @throws {LeaseholdError} `environment_mismatch` with the remedy
 */
export async function checkEnvironment(deps: { sql: Sql; environment?: string }): Promise<void> {
  const { sql, environment } = deps;
  if (environment === undefined) return;
  const [row] = await callSql(sql, 'check_environment', { environment });
  const problem = row?.check_environment;
  if (problem) throw new LeaseholdError('environment_mismatch', problem);
}

/**
 * Logs an `environment_mismatch`, at most once a minute. Trying again soon does not help, so it ends a tick or a poke
 * without failing it.
 *
 * @throws any other error
 */
export function reportMismatch(
  { schema, clock, log }: { schema: SchemaGate; clock: Clock; log: Logger },
  error: unknown,
): undefined {
  if (!(error instanceof LeaseholdError) || error.code !== 'environment_mismatch') throw error;
  if (clock.now() < (schema.quietUntil ?? 0)) return;
  schema.quietUntil = clock.now() + LOG_EVERY_MS;
  log.error(error.code, { message: error.message });
}

/**
 * Reads the newest migration that the database has. Code whose `SCHEMA_VERSION` is below `oldestCode` must not use it.
 *
 * @throws {LeaseholdError} `schema_mismatch` when the database was never migrated.
 */
export async function readSchemaVersion(sql: Sql, options?: SqlOptions) {
  const [row] = await callSql(sql, 'schema_version', {}, options);
  // Routines without a hash are older than every release.
  return {
    version: row?.routines_hash ? Number(row.version) : 0,
    oldestCode: row?.oldest_code ?? 0,
  };
}
