import type { Sql, SqlOptions } from '../../ports.ts';

/** The newest migration that this code knows. */
export const SCHEMA_VERSION = 1;

export interface SchemaVersion {
  /** The newest migration that the database has. */
  readonly version: number;
  /** Code whose `SCHEMA_VERSION` is lower than this must not use the database. */
  readonly oldestCode: number;
}

/**
 * Reads the version of the database schema.
 *
 * @throws {LeaseholdError} `schema_mismatch` when the database was never migrated.
 */
export async function readSchemaVersion(sql: Sql, options?: SqlOptions): Promise<SchemaVersion> {
  const [row] = await sql.query<{ version: number; oldest_code: number }>(
    'select * from leasehold.schema_version()',
    [],
    options,
  );
  return { version: row?.version ?? 0, oldestCode: row?.oldest_code ?? 0 };
}
