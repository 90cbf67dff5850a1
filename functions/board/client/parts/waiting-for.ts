import type { JobSummary } from '../wire.ts';
import { relative } from './format.ts';

const REASONS: Readonly<Record<string, string>> = {
  ordering_key: 'Waits for earlier jobs with the same ordering key',
  dedup_key: 'Waits for the running job that it replaces',
  pause: 'Its queue is paused',
  signal: 'Waits for a signal',
  join: 'Waits for its children',
  question: 'Waits for an answer',
};

/** Why a pending job does not run. */
export function waitingFor({ waiting_for, due_at }: JobSummary, now: number): string {
  const early = waiting_for === 'sleep' ? 'Sleeps' : 'Waits for its time';
  const due = waiting_for === null || Date.parse(due_at) <= now;
  return (
    REASONS[waiting_for ?? ''] ??
    `${due ? 'Ready to be claimed' : early} · due ${relative(due_at, now)}`
  );
}
