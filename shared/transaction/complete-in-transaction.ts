import { LeaseholdError } from '../errors.ts';
import type { Lease } from '../queue/leases/lease.ts';
import { toStorableResult } from '../jobs/storable-result.ts';
import { resultRows } from './result-rows.ts';
import type { Statement, Transaction } from './statement.ts';

export interface CompletedJob {
  /** `cancelled`: the job was cancelled while it ran. The attempt counts as succeeded, and its result is kept. */
  readonly outcome: 'succeeded' | 'cancelled';
}

/**
 * Ends the job as succeeded in your transaction. Your changes and the end of the job are committed together or not at all. Make
 * this the last statement. Until the commit, no other worker can take the job.
 *
 * @param result any JSON value. A result that cannot be stored is left out, and the job says why; your changes are still saved
 * @throws the error of the driver; the transaction is then aborted. The SQLSTATE is LH004 when the lease is lost, and LH005
 * when this attempt has succeeded before
 */
export async function completeIn(
  transaction: Transaction,
  lease: Lease,
  result?: unknown,
): Promise<CompletedJob> {
  return readCompleted(await transaction.run(completeStatement(lease, result)));
}

/**
 * Creates only the statement of `completeIn`, for a batch over HTTP. It fails when the job
 * cannot be completed, so that the whole transaction rolls back. Pass the result to `readCompleted`.
 *
 * @example const { text, values } = completeStatement(lease, { sent: true });
 */
export function completeStatement(lease: Lease, result?: unknown): Statement {
  const storable = toStorableResult(result);
  return {
    text: `select ${COLUMNS.join(', ')} from leasehold.complete($1::text::uuid, $2::text, $3::text::bigint, $4::text::jsonb, $5::text, true)`,
    values: [
      lease.jobId,
      lease.owner,
      lease.fencingToken,
      storable.result === undefined ? null : JSON.stringify(storable.result),
      storable.resultProblem ?? null,
    ],
  };
}

/**
 * Reads the result of `completeStatement`.
 *
 * @param result the rows from the driver, or its object with `rows`
 * @throws {LeaseholdError} `database_error` when it is the result of another statement
 */
export function readCompleted(result: unknown): CompletedJob {
  const [row] = resultRows(result, COLUMNS);
  const outcome = row?.text('outcome');
  if (row === undefined || (outcome !== 'succeeded' && outcome !== 'cancelled')) {
    throw new LeaseholdError('database_error', 'The database returned no outcome for the job.');
  }
  return { outcome };
}

const COLUMNS = ['outcome'];
