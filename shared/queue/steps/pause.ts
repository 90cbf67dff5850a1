import type { Sql } from '../../ports.ts';
import { failOutcome } from '../leases/fail-outcome.ts';
import type { FailOutcome, FailRow } from '../leases/fail-outcome.ts';
import type { Lease } from '../leases/lease.ts';

/** Gives a job back between two steps. The attempt counts only if it has recorded no step. Safe to repeat. */
export async function pause(sql: Sql, lease: Lease): Promise<FailOutcome> {
  const [row] = await sql.query<FailRow>(
    'select * from leasehold.pause($1::uuid, $2::text, $3::bigint)',
    [lease.jobId, lease.owner, lease.fencingToken],
  );
  return failOutcome(row);
}
