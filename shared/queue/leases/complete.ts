import { defined } from '../../defined.ts';
import type { JsonValue } from '../../json/json-value.ts';
import type { Sql, SqlOptions } from '../../ports.ts';
import type { Lease } from './lease.ts';

export interface CompleteInput extends Lease {
  /** The result, up to 2 MiB as jsonb. */
  readonly result?: JsonValue;
  /** Why there is no result, when it could not be stored. */
  readonly resultProblem?: string;
  /** Also check whether this queue has due jobs. It costs extra, so ask only to decide about a wake-up. */
  readonly checkQueue?: string;
}

export type CompleteOutcome =
  /** `cancelled`: the job was cancelled while it ran. The attempt counts as succeeded, and its result is kept. */
  | {
      readonly outcome: 'succeeded' | 'cancelled';
      /** Whether `checkQueue` probably has due jobs. */
      readonly moreDue?: boolean;
      /** The queue, if the job had an ordering key. The next job of that key may start now. */
      readonly keyedQueue?: string;
    }
  | { readonly outcome: 'lease_lost' };

/**
 * Ends the attempt and the job as succeeded. If the lease is lost, nothing changes.
 * If the answer is lost, repeat the call to get the same outcome.
 *
 * @example const end = await complete(sql, { jobId, owner, fencingToken, result: { sent: true } });
 */
export async function complete(
  sql: Sql,
  input: CompleteInput,
  options?: SqlOptions,
): Promise<CompleteOutcome> {
  const checked = input.checkQueue === undefined ? [] : [input.checkQueue];
  const [row] = await sql.query<CompleteRow>(
    `select c.outcome, c.keyed_queue${checked.length === 0 ? '' : ', leasehold.has_due($6::text) as more_due'}
     from leasehold.complete($1::uuid, $2::text, $3::bigint, $4::jsonb, $5::text) c`,
    [
      input.jobId,
      input.owner,
      input.fencingToken,
      input.result === undefined ? null : JSON.stringify(input.result),
      input.resultProblem ?? null,
      ...checked,
    ],
    options,
  );
  return completeOutcome(row);
}

export function completeOutcome(row: CompleteRow | undefined): CompleteOutcome {
  return row === undefined || row.outcome === 'lease_lost'
    ? { outcome: 'lease_lost' }
    : defined({
        outcome: row.outcome,
        moreDue: row.more_due,
        keyedQueue: row.keyed_queue ?? undefined,
      });
}

export type CompleteRow = {
  outcome: 'succeeded' | 'cancelled' | 'lease_lost';
  more_due?: boolean;
  keyed_queue?: string | null;
};
