import type { JobSummary } from '../../../../shared/jobs/schemas.ts';
import { relative } from './format.ts';

const REASONS: Readonly<Record<string, string>> = {
  dedup_key: 'Waiting for the running job that it replaces',
  pause: 'Its queue is paused',
  signal: 'Waiting for a signal',
  join: 'Waiting for its children',
  question: 'Waiting for an answer',
};

/** Why a pending job does not run. */
export function waitingFor(job: JobSummary, now: number): string {
  const { waiting_for, run_at } = job;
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
