import type { Sql, SqlOptions } from '../../ports.ts';

/** Selects dead jobs. Every field is optional. */
export interface DeadJobFilter {
  readonly queue?: string;
  readonly type?: string;
  /** The value of `dead.reason`. */
  readonly reason?: string;
  /** Only jobs that died at this time or later. ISO 8601 with an offset. */
  readonly from?: string;
  /** Only jobs that died before this time. ISO 8601 with an offset. */
  readonly until?: string;
}

/**
 * Finds the ids of the dead jobs that match a filter, the oldest first. Changes nothing.
 *
 * @param input.limit 1 to 1,001. A bulk call changes at most 1,000 jobs, so one more shows that there are too many
 * @example const ids = await matchingDeadJobs(sql, { filter: { queue: 'emails' }, limit: 1001 });
 */
export async function matchingDeadJobs(
  sql: Sql,
  input: { readonly filter: DeadJobFilter; readonly limit: number },
  options?: SqlOptions,
): Promise<string[]> {
  const { queue, type, reason, from, until } = input.filter;
  const rows = await sql.query<{ job_id: string }>(
    'select * from leasehold.matching_dead_jobs($1::text, $2::text, $3::text, $4::timestamptz, $5::timestamptz, $6::int)',
    [queue ?? null, type ?? null, reason ?? null, from ?? null, until ?? null, input.limit],
    options,
  );
  return rows.map((row) => row.job_id);
}
