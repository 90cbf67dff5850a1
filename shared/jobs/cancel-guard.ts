/** Apart from `cancel.ts`, because every cold start loads this part. */
import { AUTOCOMMIT } from '../database/call-sql.ts';
import type { Sql, SqlOptions, SqlRow, SqlValue } from '../lib/ports.ts';

/**
 * Returns the database as a running job uses it to add jobs: a statement runs only if that job was not cancelled. Each statement
 * must return a row.
 *
 * @param onCancelled throws
 */
export function unlessCancelled(sql: Sql, jobId: string, onCancelled: () => never): Sql {
  return {
    query: async <Row extends SqlRow>(
      text: string,
      values: readonly SqlValue[],
      options?: SqlOptions,
    ) => {
      // Postgres evaluates a condition without columns once, before it reads the first row.
      const check = `(select leasehold.check_cancelled($${values.length + 1}::uuid))`;
      const guarded = `select * from (${text}) added where not ${check} ${AUTOCOMMIT}`;
      const rows = await sql.query<Row>(guarded, [...values, jobId], options);
      return rows.length > 0 ? rows : onCancelled();
    },
  };
}
