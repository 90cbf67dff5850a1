import type { ComponentChildren } from 'preact';

import type { JobSummary } from '../../../../shared/jobs/schemas.ts';
import { Icon } from './icon.tsx';
import { lacksHandler, waitsInStep } from './waiting-for.ts';

const LOOKS = {
  waiting: { icon: 'waiting', word: 'Waiting' },
  scheduled: { icon: 'later', word: 'Scheduled' },
  retrying: { icon: 'retrying', word: 'Retrying' },
  running: { icon: 'running', word: 'Running' },
  person: { icon: 'ask', word: 'Needs a person' },
  dead: { icon: 'dead', word: 'Dead' },
  done: { icon: 'done', word: 'Done' },
  cancelled: { icon: 'off', word: 'Cancelled' },
  discarded: { icon: 'off', word: 'Discarded' },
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
export function lookOfState(state: string): Look {
  if (state === 'succeeded') return 'done';
  if (state === 'escalated') return 'person';
  return Object.hasOwn(LOOKS, state) ? (state as Look) : 'waiting';
}

/** Like `lookOfState`, but also tells waiting, scheduled and retrying jobs apart. */
export function lookOf(job: JobSummary, nowMs: number): Look {
  if (job.state !== 'pending') return lookOfState(job.state);
  if (Date.parse(job.run_at) <= nowMs || lacksHandler(job)) return 'waiting';
  return job.last_error && !waitsInStep(job) ? 'retrying' : 'scheduled';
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
