/**
 * Wakes parents and claims in one statement, so that a `ctx.call` resumes a round trip sooner. The
 * child has committed by then, so it still doesn't lock its parent. `claim_after_report` gives up
 * instead of waiting for a lock, so the claim can't deadlock with the parents that we have locked.
 */
import { callValue, toCall } from '../database/call-sql.ts';
import type { ClaimedJob } from '../leases/store.ts';
import type { Sql, SqlValue } from '../lib/ports.ts';
import type { FirstCall, SharedRow } from '../worker/shared-claim.ts';
import type { SqlStore } from '../worker/sql-store.ts';
import type { Worker } from '../worker/worker.ts';

export type Caller = Pick<ClaimedJob, 'queue' | 'job_id'>;

/** Returns the queues of the woken jobs that still need a claim. */
export function wakeAndClaim(
  sql: Sql,
  worker: Worker,
  store: SqlStore,
  { queue, job_id }: Caller,
): Promise<string[]> {
  const waking: FirstCall<string[]> = {
    alone: () => wakeParents(sql),
    withClaim: async (args) => {
      const values: SqlValue[] = [];
      const claim = toCall('claim_after_report', args, values, [
        'p_is_reported => (select true from woken)',
      ]);
      const rows = await sql.query<SharedRow & { woken: string[] | null }>(
        `with woken as materialized (select leasehold.wake_parents() as woken)
        select w.woken, c.ordinality as claim_row, c.*
        from woken w left join ${claim} with ordinality c on true order by c.ordinality`,
        values,
      );
      const woken = rows[0]?.woken ?? [];
      // Leave out the caller if we have it, or its queue would get an empty claim.
      const taken = rows.some((row) => row.job_id === job_id) ? woken.indexOf(queue) : -1;
      return { result: woken.filter((_, at) => at !== taken), rows };
    },
  };
  return new Promise((resolve) => {
    const isSent = worker.claimInstead(queue, (request) => {
      const [woken, claiming] = store.claimAfter(waking, request);
      resolve(woken.then(({ result }) => result));
      return claiming;
    });
    if (!isSent) resolve(waking.alone());
  });
}

/** Returns the queue of each woken job. */
export async function wakeParents(sql: Sql): Promise<string[]> {
  const queues: string[] | null = await callValue(sql, 'wake_parents', {});
  return queues ?? [];
}
