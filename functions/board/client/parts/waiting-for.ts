import type { JobSummary, WaitReason } from '../../../../shared/jobs/schemas.ts';
import { describeWait } from '../../../../shared/jobs/wait-reason.ts';
import { relative } from './format.ts';

const REASONS: Readonly<Record<string, string>> = {
  dedup_key: 'Waiting for the running job that it replaces',
  pause: 'Its queue is paused',
  signal: 'Waiting for a signal',
  join: 'Waiting for its children',
  question: 'Waiting for an answer',
};

/**
 * Why a pending job does not run.
 *
 * @param reason of the job or its queue. The stream can be ahead of it, so `waiting_for` has the last word on pauses and keys
 */
export function waitingFor(job: JobSummary, now: number, reason?: WaitReason | null): string {
  const { waiting_for, run_at } = job;
  const isCurrent =
    reason?.cause !== 'pause' &&
    waiting_for !== 'pause' &&
    (reason?.cause === 'ordering_key') === (waiting_for === 'ordering_key');
  if (reason && isCurrent) return describeWait(reason, now, job);
  if (waiting_for === 'ordering_key') return `Waiting for an earlier job of ${job.ordering_key}`;
  const runs = job.attempt > 0 ? 'Runs again' : 'Runs';
  const later = `${waiting_for === 'sleep' ? 'Sleeping, continues' : runs} ${relative(run_at, now)}`;
  const isDue = waiting_for === null || Date.parse(run_at) <= now;
  return REASONS[waiting_for ?? ''] ?? (isDue ? 'Waiting for a worker' : later);
}

/** Whether the job's own handler waits. Its last error, if any, is then over. */
export function waitsInStep({ waiting_for }: JobSummary): boolean {
  return ['sleep', 'signal', 'join', 'question'].includes(waiting_for ?? '');
}

/** Whether the last worker that claimed a pending job had no handler for its type. That is not a failed attempt. */
export function lacksHandler(job: JobSummary): boolean {
  return job.state === 'pending' && job.last_error?.code === 'unknown_type' && !waitsInStep(job);
}
