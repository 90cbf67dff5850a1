/** This code is needed on every cold start, so it's kept out of `shared/actions/cancel.ts`, which is loaded lazily. */
import type { Sql, SqlOptions, SqlRow, SqlValue } from '../lib/ports.ts';

/**
 * Wraps `sql` so that statements run only if the job `jobId` hasn't been cancelled. Used when a running job adds other jobs. Each
 * statement must return at least one row, because an empty result is treated as a cancellation.
 *
 * @param onCancelled called if the job was cancelled. Must throw
 */
export function unlessCancelled(sql: Sql, jobId: string, onCancelled: () => never): Sql {
  return onlyIf(sql, (id) => `not leasehold.check_cancelled(${id}::uuid)`, jobId, onCancelled);
}

/**
 * Wraps `sql` so that statements run only if a condition holds.
 *
 * @param toCondition receives the placeholder for `value`, and returns the condition as SQL
 * @param otherwise called if a statement returned no rows
 */
export function onlyIf(
  sql: Sql,
  toCondition: (placeholder: string) => string,
  value: string,
  otherwise: () => never[],
): Sql {
  return {
    ...sql,
    query: async <Row extends SqlRow>(
      text: string,
      values: readonly SqlValue[],
      options?: SqlOptions,
    ) => {
      // This condition references no columns, so Postgres evaluates it first, and skips the inner statement if it is false.
      const guarded = `select * from (${text}) added where (select ${toCondition(`$${values.length + 1}`)})`;
      const rows = await sql.query<Row>(guarded, [...values, value], options);
      return rows.length > 0 ? rows : otherwise();
    },
  };
}
