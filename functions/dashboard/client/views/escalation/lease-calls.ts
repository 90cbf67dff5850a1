/**
 * API calls for leases held by people, which work like a worker's lease. We store nothing locally, because the job summary
 * includes the lease's owner and fencing token. As a result, these calls also work for a job that was claimed in another window.
 */
import type { ApiInput } from '../../../../../shared/client/connection.ts';
import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { isRejected, Problem, repeatIfLost, type ApiCaller } from '../../problem.ts';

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

/** A job as the user saw it. `escalated` tells its question from a later one. */
export type SeenJob = Pick<JobSummary, 'id' | 'lease'> & {
  readonly escalated: { readonly since: string } | null;
};

const TAKEN = 'Someone else has taken this job, or it no longer needs a person.';

/** Claims the job that has waited longest. Throws a `Problem` if no job is available. */
export async function takeOldest(holder: Holder, queue: string | undefined): Promise<string> {
  const job = await claim(holder, queue === undefined ? {} : { queues: [queue] });
  if (job === undefined) throw new Problem(TAKEN);
  return job.id;
}

/** Claims a job, unless it has changed since the user saw it. Throws a `Problem` that says why not. */
export async function takeJob(holder: Holder, { id, escalated }: SeenJob) {
  const job = await claim(holder, { job_id: id, escalated_since: escalated?.since });
  if (job !== undefined) return job;
  const now = await holder.call('getJob', { id }).catch(() => undefined);
  if (!now?.escalated) throw new Problem(TAKEN);
  if (escalated && now.escalated.since !== escalated.since)
    throw new Problem(
      'Someone else was first, and the job has come back with something new. Nothing was sent. Open the job again to read it.',
    );
  if (now.lease) throw new Problem(TAKEN);
  throw new Problem('This job is internal, so only the app’s code can finish it or send it back.');
}

async function claim(holder: Holder, wanted: ApiInput<'claimFromQueues'>) {
  const own = { as_person: true, claim_id: holder.newUuid(), lease_seconds: LEASE_SECONDS };
  const { jobs } = await repeatIfLost(() => holder.call('claimFromQueues', { ...wanted, ...own }));
  return jobs[0];
}

/** Ends or renews the user's lease on a job. If they don't hold the lease, it claims the job first. */
export async function report<Verb extends 'complete' | 'heartbeat' | 'release' | 'sendBack'>(
  holder: Holder,
  job: SeenJob,
  verb: Verb,
  body: Omit<ApiInput<`${Verb}Lease`>, 'id' | 'fencing_token'>,
): Promise<void> {
  const { id, lease } = job;
  const send = async ({ fencing_token }: { readonly fencing_token: string }): Promise<void> => {
    const input = { ...body, id, fencing_token } as ApiInput<`${Verb}Lease`>;
    await repeatIfLost(() => holder.call(`${verb}Lease`, input));
  };
  try {
    if (lease?.owner === holder.session.actor) return await send(lease);
  } catch (error) {
    // The lease may have run out while a dialog was open.
    if (!isRejected(error, 'lease_lost')) throw error;
  }
  await send(await takeJob(holder, job));
}
