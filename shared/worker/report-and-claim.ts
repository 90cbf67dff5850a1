/**
 * Sends a report and the next claim in one statement, so that jobs behind a key or a limit need
 * one round trip each. See `shared-claim.ts`.
 */
import { toCall } from '../database/call-sql.ts';
import type { Completed, Endings } from '../leases/store.ts';
import type { Sql, SqlValue } from '../lib/ports.ts';
import type { ClaimArgs, SharedRow } from './shared-claim.ts';

const FAILURE_COLUMNS = 'e.run_at, e.more_due, e.gave_up';
const SUCCESS_COLUMNS = `e.keyed_queue, e.wakes_parent, e.unread_signals,
  case when e.keyed_queue is not null then leasehold.may_be_replaced(e.job_id) end as may_be_replaced`;

export async function reportWithClaim(
  sql: Sql,
  endings: Endings,
  args: ClaimArgs,
): Promise<{ result: readonly Completed[]; rows: SharedRow[] }> {
  const { owner } = args;
  const values: SqlValue[] = [];
  const [report, columns, count] =
    'failure' in endings
      ? [toCall('fail', { ...endings.failure, owner }, values), FAILURE_COLUMNS, 1]
      : [
          toCall('complete_batch', { reports: endings.successes, owner, wait: false }, values),
          SUCCESS_COLUMNS,
          endings.successes.length,
        ];
  const isReported = `(select bool_or(outcome not in ('lease_lost', 'locked')) from ended)`;
  const claim = toCall('claim_after_report', args, values, [`p_is_reported => ${isReported}`]);
  // Each row has the next report and the next job, as long as there are any.
  const rows = await sql.query<Completed & SharedRow>(
    `with ended as materialized (select * from ${report} with ordinality)
      select e.outcome, ${columns}, c.ordinality as claim_row, c.*
      from ended e full join ${claim} with ordinality c on c.ordinality = e.ordinality
      order by coalesce(e.ordinality, c.ordinality)`,
    values,
  );
  return { result: rows.slice(0, count), rows };
}
