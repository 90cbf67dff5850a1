import type { ComponentChildren } from 'preact';

import {
  describeLimit,
  describeSetback,
  describeWait,
} from '../../../../shared/health/wait-reason.ts';
import type { JobSummary, WaitReason } from '../../../../shared/jobs/schemas.ts';
import { getState, isPending, waitsInStep } from '../../../../shared/jobs/states.ts';
import { clockTime, relative } from './format.ts';
import { Icon } from './icon.tsx';

const LOOKS = {
  queued: { icon: 'waiting', word: 'Queued' },
  waiting: { icon: 'waiting', word: 'Waiting' },
  scheduled: { icon: 'later', word: 'Scheduled' },
  retrying: { icon: 'retrying', word: 'Retrying' },
  running: { icon: 'running', word: 'Running' },
  person: { icon: 'ask', word: 'Escalated' },
  dead: { icon: 'dead', word: 'Dead' },
  settled: { icon: 'off', word: 'Settled' },
  done: { icon: 'done', word: 'Succeeded' },
  cancelled: { icon: 'off', word: 'Cancelled' },
  paused: { icon: 'paused', word: 'Paused' },
  late: { icon: 'late', word: 'Late' },
} as const;

export type Look = keyof typeof LOOKS;

/** Shows a state as an icon and a label. Pass children to replace the label, or `bare` to give it only to screen readers. */
export function State(props: {
  readonly look: Look;
  readonly bare?: boolean;
  readonly children?: ComponentChildren;
}) {
  const { icon, word } = LOOKS[props.look];
  return (
    <span class={`state ${props.look}`}>
      <Icon name={icon} />
      {props.children ?? <span class={props.bare === true ? 'unseen' : undefined}>{word}</span>}
    </span>
  );
}

/** Maps an API state name to its key in `LOOKS`. */
export function getStateLook(state: string): Look {
  if (state === 'succeeded') return 'done';
  if (state === 'escalated') return 'person';
  return Object.hasOwn(LOOKS, state) ? (state as Look) : 'waiting';
}

export function getLook(job: JobSummary, nowMs: number): Look {
  if (job.dead?.settled && !job.dead.blocks_ordering_key) return 'settled';
  return getStateLook(getState(job, nowMs));
}

/** An avatar with initials. It is round for a person and square for an agent. */
export function Face({ name, agent }: { readonly name: string; readonly agent?: boolean }) {
  const initials = name.replace(/@.*/, '').match(/(?<!\p{L})\p{L}/gu) ?? [];
  return (
    <span class={agent === true ? 'face agent' : 'face'} aria-hidden="true">
      {initials.slice(0, 2).join('').toUpperCase()}
    </span>
  );
}

/** A progress ring that shows how much of a lease remains. `left` ranges from 0 to 1. */
export function Ring({ left }: { readonly left: number }) {
  return (
    <svg
      class={left < 0.25 ? 'ring watch' : 'ring'}
      viewBox="0 0 18 18"
      style={{ '--left': String(Math.max(0, Math.min(1, left))) }}
      aria-hidden="true"
    >
      <circle cx="9" cy="9" r="7" />
      <circle cx="9" cy="9" r="7" pathLength="100" />
    </svg>
  );
}

const REASONS: Readonly<Record<string, string>> = {
  dedup_key: 'Waiting for the running job that it replaces',
  pause: 'Its queue is paused',
  signal: 'Waiting for a signal',
  join: 'Waiting for its children',
  question: 'Waiting for an answer',
  code: 'Waiting for other code',
};

/**
 * Explains why a pending job isn't running.
 *
 * @param reason the server's explanation of why the job or its queue is waiting. It may be stale, because the event stream only
 * updates `job`. So we ignore `reason` if it or `job` reports a pause, or if they disagree about a blocked ordering key.
 */
export function waitingFor(job: JobSummary, now: number, reason?: WaitReason | null): string {
  const { waiting_for, run_at } = job;
  const isCurrent =
    reason?.cause !== 'pause' &&
    waiting_for !== 'pause' &&
    ['ordering_key', 'rollback'].includes(reason?.cause ?? '') === (waiting_for === 'ordering_key');
  if (reason && isCurrent) return describeWait(reason, now, job);
  if (waiting_for === 'ordering_key')
    return `Waiting for an earlier job with the key ${job.ordering_key}`;
  if (job.limit && waiting_for === 'limit' && job.state === 'waiting')
    return `Waiting for ${describeLimit(job.limit)}`;
  const runs = job.attempt > 0 || job.state === 'retrying' ? 'Runs again' : 'Runs';
  const later = `${waiting_for === 'sleep' && job.state === 'waiting' ? 'Sleeping, continues' : runs} ${relative(run_at, now)}`;
  const isDue = waiting_for === null || Date.parse(run_at) <= now;
  return REASONS[waiting_for ?? ''] ?? (isDue ? 'Waiting for a worker' : later);
}

/** Returns a message if a pending job has lost its worker or is waiting for dead children. */
export function setbackText(job: JobSummary, now: number): string | undefined {
  return describeSetback(job, (instant) => `at ${clockTime(instant, now)}`);
}

/** Whether the job is only waiting for a delay to pass, in which case the user can run it early. */
export function waitsForTime({ waiting_for, state }: JobSummary): boolean {
  return state === 'retrying' || waiting_for === 'time' || waiting_for === 'snooze';
}

/** Whether a new due time would hold. The end of a wait for someone else starts a job at once. */
export function canReschedule({ waiting_for, state }: JobSummary): boolean {
  return isPending(state) && !['signal', 'join', 'question'].includes(waiting_for ?? '');
}

/**
 * Whether the job is pending because the last worker to claim it had no handler for its type. This doesn't count as a failed
 * attempt.
 */
export function lacksHandler(job: JobSummary): boolean {
  return isPending(job.state) && job.last_error?.code === 'unknown_type' && !waitsInStep(job);
}

/** Returns the sentence that names the two steps, or the field, for which a job waits for code. */
export function describeCodeWait({ last_error }: JobSummary): string {
  return last_error?.message.replace(/(?<=\.) .*/s, '') ?? '';
}
