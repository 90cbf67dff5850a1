import type { ClaimedJob } from '../../../support/sql/lease-core.ts';
import type { Actor } from './actor.ts';
import type { QueueName } from './world.ts';

/** A lease that a process holds. */
export interface Claimed {
  readonly job_id: string;
  readonly owner: string;
  readonly fencing_token: string;
  readonly type: string;
  readonly queue: QueueName;
  readonly remainingMs: number;
  /** End of the lease by the clock of the holder, which may be wrong. */
  readonly until: number;
}

/** Takes from a claimed job what its holder needs. */
export function toHeldLease(actor: Actor, owner: string, job: ClaimedJob): Claimed {
  return {
    job_id: job.job_id,
    owner,
    fencing_token: job.fencing_token,
    type: job.type,
    queue: job.queue as QueueName,
    remainingMs: Number(job.lease_remaining_ms),
    until: Math.round(actor.localNow + Number(job.lease_remaining_ms)),
  };
}
