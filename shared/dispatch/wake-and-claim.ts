/**
 * Wakes parents and claims in one statement, so that a `ctx.call` resumes a round trip sooner. The
 * child has committed by then, so it still doesn't lock its parent. `claim_after_report` gives up
 * instead of waiting for a lock, so the claim can't deadlock with the parents that we have locked.
 */
import { toCall } from '../database/call-sql.ts';
import type { ClaimedJob } from '../leases/store.ts';
import type { Sql, SqlValue } from '../lib/ports.ts';
import type { SendClaim } from '../worker/report-and-claim.ts';
import type { SqlStore } from '../worker/sql-store.ts';
import type { Worker } from '../worker/worker.ts';

export type Caller = Pick<ClaimedJob, 'queue' | 'job_id'>;

type Row = ClaimedJob & { woken: string[] | null; claim_row: string | null };

/**
 * Returns the queues of the woken jobs that still need a claim. Undefined means that the statement
 * wasn't sent or has failed, so the parents must be woken without it.
 */
export function wakeAndClaim(
  sql: Sql,
  worker: Worker,
  store: SqlStore,
  { queue, job_id }: Caller,
): Promise<string[] | undefined> {
  const { promise, resolve } = Promise.withResolvers<string[] | undefined>();
  const send: SendClaim = async (args, sendAlone) => {
    const values: SqlValue[] = [];
    const claim = toCall('claim_after_report', args, values, [
      'p_is_reported => (select true from woken)',
    ]);
    const rows = await sql
      .query<Row>(
        `with woken as materialized (select leasehold.wake_parents() as woken)
        select w.woken, c.ordinality as claim_row, c.*
        from woken w left join ${claim} with ordinality c on true order by c.ordinality`,
        values,
      )
      .catch(() => undefined);
    const woken = rows?.[0]?.woken ?? [];
    // Leave out the caller if we have it, or its queue would get an empty claim.
    const taken = rows?.some((row) => row.job_id === job_id) ? woken.indexOf(queue) : -1;
    resolve(rows && woken.filter((_, at) => at !== taken));
    const jobs = rows?.filter((row) => row.claim_row !== null);
    // With the same id, the claim also fetches the jobs of a lost response.
    return jobs === undefined || jobs[0]?.job_id === null ? await sendAlone() : jobs;
  };
  const isSent = worker.claimInstead(queue, (request) =>
    store.claimWith(request, send).finally(() => resolve(undefined)),
  );
  if (!isSent) resolve(undefined);
  return promise;
}
