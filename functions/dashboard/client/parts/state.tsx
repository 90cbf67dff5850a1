import type { ComponentChildren } from 'preact';

import {
  describeLimit,
  describeSetback,
  describeWait,
} from '../../../../shared/health/wait-reason.ts';
import type { JobSummary, WaitReason } from '../../../../shared/jobs/schemas.ts';
import { getState, isPending } from '../../../../shared/jobs/states.ts';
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

/** A state as a shape and a word. Children replace the word; `bare` keeps it for screen readers only. */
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

/** The look of a state as the API names it. */
export function getStateLook(state: string): Look {
  if (state === 'succeeded') return 'done';
  if (state === 'escalated') return 'person';
  return Object.hasOwn(LOOKS, state) ? (state as Look) : 'waiting';
}

export function getLook(job: JobSummary, nowMs: number): Look {
  if (job.dead?.settled && !job.dead.blocks_ordering_key) return 'settled';
  return getStateLook(getState(job, nowMs));
}

/** The initials of a person in a circle, or of an agent in a square. */
export function Face({ name, agent }: { readonly name: string; readonly agent?: boolean }) {
  const initials = name.replace(/@.*/, '').match(/(?<!\p{L})\p{L}/gu) ?? [];
  return (
    <span class={agent === true ? 'face agent' : 'face'} aria-hidden="true">
      {initials.slice(0, 2).join('').toUpperCase()}
    </span>
  );
}

/** How much of a lease is left, from 0 to 1. */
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

/** Says that the worker of a pending job has gone, or that the job waits for dead children. */
export function setbackText(job: JobSummary, now: number): string | undefined {
  return describeSetback(job, (instant) => `at ${clockTime(instant, now)}`);
}

/** Whether only a time holds the job back, which a person may skip. */
export function waitsForTime({ waiting_for, state }: JobSummary): boolean {
  return state === 'retrying' || waiting_for === 'time' || waiting_for === 'snooze';
}

/** Whether the job's own handler waits. Its last error, if any, is then over. */
export function waitsInStep({ waiting_for, state }: JobSummary): boolean {
  return (
    state !== 'retrying' &&
    ['limit', 'sleep', 'signal', 'join', 'question'].includes(waiting_for ?? '')
  );
}

/** Whether the last worker that claimed a pending job had no handler for its type. That is not a failed attempt. */
export function lacksHandler(job: JobSummary): boolean {
  return isPending(job.state) && job.last_error?.code === 'unknown_type' && !waitsInStep(job);
}
