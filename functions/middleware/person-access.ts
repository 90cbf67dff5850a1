import { LeaseholdError } from '../../shared/errors.ts';
import { getJob } from '../../shared/queue/jobs/get-job.ts';
import type { Call } from '../implement.ts';
import { noSuchJob } from './queue-access.ts';

/**
 * Lets an operator change any job, and a person only the job that they have claimed.
 *
 * @throws {LeaseholdError} `forbidden`, `not_found`
 */
export async function requireOperatorOrLease(
  { sql, scopes, actor }: Call,
  jobId: string,
): Promise<void> {
  if (scopes.has('operate')) return;
  const job = await getJob(sql, { jobId });
  if (job === undefined) throw noSuchJob();
  if (job.state === 'escalated' && job.lease?.owner === actor) return;
  // A person may repeat a cancel whose answer was lost.
  if (job.state === 'cancelled' && job.finished_by === actor) return;
  throw new LeaseholdError(
    'forbidden',
    'Claim the job as a person first, or use the scope "operate".',
  );
}
