/** This is not in `cancel.ts`, because every cold start loads it, while that file loads on first use. */
import type { Sql, SqlOptions, SqlRow, SqlValue } from '../lib/ports.ts';

/**
 * Wraps the database for a running job that adds jobs, so that a statement runs only if that job was not cancelled. Each
 * statement must return a row, because an empty result is taken to mean a cancel.
 *
 * @param onCancelled throws
 */
export function unlessCancelled(sql: Sql, jobId: string, onCancelled: () => never): Sql {
  return {
    ...sql,
    query: async <Row extends SqlRow>(
      text: string,
      values: readonly SqlValue[],
      options?: SqlOptions,
    ) => {
      // Postgres evaluates a condition without columns before it reads any row, so after a cancel the statement never runs.
      const check = `(select leasehold.check_cancelled($${values.length + 1}::uuid))`;
      const guarded = `select * from (${text}) added where not ${check}`;
      const rows = await sql.query<Row>(guarded, [...values, jobId], options);
      return rows.length > 0 ? rows : onCancelled();
    },
  };
}
