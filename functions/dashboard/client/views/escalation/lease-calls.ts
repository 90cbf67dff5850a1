/**
 * API calls for leases held by people, which work like a worker's lease. We store nothing locally, because the job summary
 * includes the lease's owner and fencing token. As a result, these calls also work for a job that was claimed in another window.
 */
import type { ApiInput } from '../../../../../shared/client/connection.ts';
import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { Problem, type ApiCaller } from '../../problem.ts';

/** The parts of the dashboard that these calls need. */
export interface Holder {
  readonly call: ApiCaller;
  readonly session: { readonly actor: string };
  readonly newUuid: () => string;
}

export const LEASE_SECONDS = 60 * 60;

/** Returns the person who holds the job's lease, or undefined if nobody does. */
export function getHolder({ lease }: JobSummary, now: number): string | undefined {
  return lease !== null && Date.parse(lease.expires_at) > now ? lease.owner : undefined;
}

/** Claims the given job, or the longest-waiting job if none is specified. Throws a `Problem` if no job is available. */
export async function takeJob(
  holder: Holder,
  wanted: { readonly job_id?: string; readonly queues?: string[] },
): Promise<{ readonly id: string; readonly fencing_token: string }> {
  const { jobs } = await holder.call('claimFromQueues', {
    ...wanted,
    as_person: true,
    claim_id: holder.newUuid(),
    lease_seconds: LEASE_SECONDS,
  });
  if (jobs[0] !== undefined) return jobs[0];
  throw new Problem('Someone else has taken this job, or it no longer needs a person.');
}

/** Ends or renews the user's lease on a job. If they don't hold the lease, it claims the job first. */
export async function report<Verb extends 'complete' | 'heartbeat' | 'release' | 'sendBack'>(
  holder: Holder,
  { id, lease }: Pick<JobSummary, 'id' | 'lease'>,
  verb: Verb,
  body: Omit<ApiInput<`${Verb}Lease`>, 'id' | 'fencing_token'>,
): Promise<void> {
  const { fencing_token } =
    lease?.owner === holder.session.actor ? lease : await takeJob(holder, { job_id: id });
  await holder.call(`${verb}Lease`, { ...body, id, fencing_token } as ApiInput<`${Verb}Lease`>);
}
