/** Merges the attempts, steps and events of a job into one list, and places them on one axis of time. */
import { describeEvent } from '../../describe-event.ts';
import type { BoardEvent, Job, JobAttempt, JobStep } from '../../wire.ts';

export interface Entry {
  readonly key: string;
  readonly name: string;
  readonly started_at: string;
  /** Null: it has not ended. */
  readonly ended_at: string | null;
  /** Events have no state. */
  readonly state?: string;
  readonly detail?: string;
  readonly attempt?: JobAttempt;
  readonly step?: JobStep;
}

/** Attempts and steps already show these events. */
const COVERED = new Set([
  'claimed',
  'heartbeat',
  'progressed',
  'completed',
  'failed',
  'lease_expired',
  'step',
  'suspended',
]);

/** Oldest first. `events` must have this order too. */
export function entriesOf(job: Job, events: readonly BoardEvent[], allEvents: boolean): Entry[] {
  const { attempts, lease } = job;
  const entries: Entry[] = [
    ...events.filter(({ type }) => allEvents || !COVERED.has(type)).map(eventEntry),
    ...attempts.map((attempt, at) => ({
      ...attempt,
      key: attempt.fencing_token,
      name: attemptName(job, attempt.attempt, attempts[at - 1]),
      state: attempt.outcome,
      detail: attempt.owner,
      attempt,
    })),
  ];
  const last = attempts.at(-1);
  if (lease !== null && lease.fencing_token !== last?.fencing_token) {
    const claim = events.find((event) => event.fencing_token === lease.fencing_token);
    entries.push({
      key: lease.fencing_token,
      name: attemptName(job, job.attempt, last),
      started_at: claim?.at ?? last?.ended_at ?? job.created_at,
      ended_at: null,
      state: 'running',
      detail: lease.owner,
    });
  }
  for (const step of job.steps) {
    const open = job.finished_at === null ? 'waiting' : 'cancelled';
    const state = step.state === 'open' ? open : step.state;
    // A step without an end stopped with its attempt. A wait lasts until the job ends.
    const stopped =
      step.kind === 'step'
        ? attempts.find((one) => one.fencing_token === step.fencing_token)
        : undefined;
    const ended_at = step.ended_at ?? stopped?.ended_at ?? job.finished_at;
    entries.push({ ...step, key: `/${step.name}`, state, ended_at, step });
  }
  return entries.toSorted(
    (left, right) => Date.parse(left.started_at) - Date.parse(right.started_at),
  );
}

function eventEntry(event: BoardEvent): Entry {
  const { what, detail } = describeEvent(event);
  return {
    key: event.id,
    name: what,
    started_at: event.at,
    ended_at: event.at,
    detail: `${detail}${detail && ' · '}${event.actor}`,
  };
}

function attemptName(job: Job, number: number, before: JobAttempt | undefined): string {
  if (before?.next_state === 'escalated' || job.type === 'leasehold.question')
    return 'Taken by a person';
  // A wait spends no attempt, and a finished step starts the count again.
  const wasQueued = before?.next_state === 'pending' && before.outcome !== 'sent_back';
  return wasQueued && number <= before.attempt ? 'Continued' : `Attempt ${number}`;
}

/**
 * Returns the position of a start or an end, from 0 to 100. The time between two of them counts by its logarithm, so that a
 * step of 200 ms is still visible next to a wait of three days.
 */
export function axisOf(entries: readonly Entry[]): (instant: string | null) => number {
  const instants = entries.flatMap((entry) => [
    entry.started_at,
    entry.ended_at ?? entry.started_at,
  ]);
  const times = instants.map(Date.parse).toSorted((left, right) => left - right);
  let length = 0;
  const places = new Map(
    times.map((time, at) => [time, (length += Math.log1p(time - (times[at - 1] ?? time)))]),
  );
  // Leave room for entries that have not ended.
  return (instant) =>
    instant === null ? 100 : (90 * (places.get(Date.parse(instant)) ?? 0)) / (length || 1);
}
