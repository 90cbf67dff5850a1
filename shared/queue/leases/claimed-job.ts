import { takenJob } from './taken-job.ts';
import type { TakenJob, TakenRow } from './taken-job.ts';

/** A job and the lease on it. */
export interface ClaimedJob extends TakenJob {
  /** Number of this attempt, from 1. */
  readonly attempt: number;
  readonly leaseSeconds: number;
  readonly runDeadlineAt: Date;
  readonly runRemainingMs: number;
}

export function claimedJob(row: ClaimedRow): ClaimedJob {
  return {
    ...takenJob(row),
    leaseSeconds: row.lease_seconds,
    runDeadlineAt: row.run_deadline_at,
    runRemainingMs: Number(row.run_remaining_ms),
  };
}

export type ClaimedRow = TakenRow & {
  lease_seconds: number;
  run_deadline_at: Date;
  run_remaining_ms: string;
};
