/** Merges a job's attempts, steps and events into a single list of timeline entries. */
import type { JobTrace } from '../../../../../shared/api/steps.ts';
import type { LogEvent } from '../../../../../shared/history/schemas.ts';
import type { Job, JobAttempt, JobStep } from '../../../../../shared/jobs/schemas.ts';
import { isPending } from '../../../../../shared/jobs/states.ts';
import { describeEvent } from '../../event-log.ts';
import { stepTitle } from '../../parts/format.ts';

export interface Entry {
  readonly key: string;
  readonly name: string;
  readonly started_at: string;
  /** Null if the entry is still in progress. */
  readonly ended_at: string | null;
  /** The state of the attempt, step or wait. Undefined for events. */
  readonly state?: string;
  readonly detail?: string;
  /** When the job started waiting for this attempt. Only set for attempts. */
  readonly waited_from?: string;
  /** Time from when the job became due until a worker claimed it. Only set for attempts. */
  readonly queued_ms?: number | undefined;
  readonly byPerson?: boolean;
  readonly attempt?: JobAttempt;
  readonly step?: JobStep;
}

/** Event types that are hidden by default, because the attempt and step rows already show the same information. */
const COVERED = new Set([
  'created',
  'dead',
  'claimed',
  'heartbeat',
  'progressed',
  'completed',
  'failed',
  'lease_expired',
  'step',
  'suspended',
  'throttled',
]);

/**
 * Builds the timeline entries, oldest first. A wait for child jobs is the exception: it comes right after the step that spawned
 * them. Pass `events` oldest first.
 */
export function toEntries(
  job: Job,
  events: readonly LogEvent[],
  allEvents: boolean,
  trace?: JobTrace,
): Entry[] {
  const { attempts, lease } = job;
  const queued = new Map(
    events
      .filter(({ type }) => type === 'claimed')
      .map(({ fencing_token, details }) => [
        fencing_token,
        (details as { waited_ms?: number } | null)?.waited_ms,
      ]),
  );
  const entries: Entry[] = [
    ...(trace?.limits ?? [])
      .filter(({ step }) => step === null)
      .map(({ name, started_at, ended_at }) => ({
        key: `limit ${ended_at}`,
        name: `Limit ${name}`,
        started_at,
        ended_at,
        state: 'throttled',
      })),
    ...events.filter(({ type }) => allEvents || !COVERED.has(type)).map(eventEntry),
    ...attempts.map((attempt, at) => ({
      ...attempt,
      key: attempt.fencing_token,
      ...attemptStart(job, attempt.attempt, attempts[at - 1]),
      state: attempt.outcome,
      detail: attempt.owner,
      queued_ms: queued.get(attempt.fencing_token),
      attempt,
    })),
  ];
  const last = attempts.at(-1);
  if (lease !== null && lease.fencing_token !== last?.fencing_token) {
    const claim = events.find((event) => event.fencing_token === lease.fencing_token);
    entries.push({
      key: lease.fencing_token,
      ...attemptStart(job, job.attempt, last),
      started_at: claim?.at ?? last?.ended_at ?? job.created_at,
      ended_at: null,
      state: 'running',
      detail: lease.owner,
      queued_ms: queued.get(lease.fencing_token),
    });
  }
  // Check the last attempt's outcome as well as the steps. A step can still be waiting after a parallel branch has failed the
  // attempt, and then the job isn't suspended.
  const isSuspended = last?.outcome === 'suspended' && job.steps.some(isWaiting);
  if (lease === null && (isPending(job.state) || job.escalated) && !isSuspended) {
    entries.push({
      key: 'next',
      name: job.escalated ? 'Needs a person' : 'Next attempt',
      byPerson: job.escalated !== null,
      started_at: job.escalated?.since ?? last?.ended_at ?? job.created_at,
      ended_at: null,
      state: 'waiting',
    });
  }
  const periods = Map.groupBy(
    trace ? [...trace.tries, ...trace.limits, ...trace.iterations] : [],
    ({ step }) => step,
  );
  for (const step of job.steps) {
    const state = step.state === 'open' ? 'waiting' : step.state;
    // A step may have no end time. If it was running, assume that it stopped when its attempt did. If it was waiting or backing
    // off, it lasts until the job ends.
    const stopped =
      step.kind === 'step' && step.until === null && step.state !== 'waiting'
        ? attempts.find((one) => one.fencing_token === step.fencing_token)
        : undefined;
    const ended_at = step.ended_at ?? stopped?.ended_at ?? job.finished_at;
    // Use the earliest start time, because the step's database row may have been written after its first try, wait or iteration
    // began.
    const starts = periods.get(step.name)?.map(({ started_at }) => started_at) ?? [];
    const first = starts.length > 1 || step.kind === 'loop' ? starts.toSorted()[0] : undefined;
    entries.push({
      ...step,
      started_at: first && first < step.started_at ? first : step.started_at,
      key: `/${step.name}`,
      name: stepTitle(step.name),
      state,
      ended_at,
      step,
    });
  }
  const position = ({ key, started_at }: Entry): number =>
    key === 'next' ? Infinity : Date.parse(started_at);
  const byKey = new Map(entries.map((entry) => [entry.key, entry]));
  return entries
    .filter(({ step }) => step?.kind !== 'join')
    .toSorted((left, right) => position(left) - position(right))
    .flatMap((entry) => [entry, byKey.get(`${entry.key}/joined`) ?? []].flat());
}

/**
 * The timeline only points out a delay, in the queue or between steps, if it lasts at least this long. Shorter delays are normal,
 * and only count toward the total.
 */
export const NOTABLE_MS = 1000;

/**
 * Whether a workflow's attempt can be hidden because its steps already tell the whole story. That is the case if the attempt
 * started promptly, spent nearly all its time in steps, and either succeeded or suspended.
 */
export function isRoutine({ steps }: Job, { attempt, byPerson, queued_ms = 0 }: Entry): boolean {
  if (
    steps.length === 0 ||
    byPerson ||
    (attempt?.outcome !== 'suspended' && attempt?.outcome !== 'succeeded')
  )
    return false;
  const [from, to] = [Date.parse(attempt.started_at), Date.parse(attempt.ended_at)];
  const inSteps = steps
    .filter(
      ({ kind, fencing_token }) =>
        kind === 'loop' || (kind === 'step' && fencing_token === attempt.fencing_token),
    )
    .map(
      ({ started_at, ended_at }) =>
        Math.min(to, ended_at ? Date.parse(ended_at) : to) - Math.max(from, Date.parse(started_at)),
    )
    .reduce((sum, ms) => sum + Math.max(0, ms), 0);
  return Math.max(queued_ms, attempt.run_ms - inSteps) < NOTABLE_MS;
}

/** Whether the step is an unfinished wait (such as a sleep), is backing off before a retry, or is waiting for a shared limit. */
export function isWaiting({ kind, state, until }: JobStep): boolean {
  return state === 'open'
    ? kind !== 'loop' && kind !== 'race'
    : state === 'waiting' || (state === 'retrying' && until !== null);
}

/** Whether the job is stuck waiting for this spawn step's children, because some of them are dead. */
export function holdsUpJob({ steps }: Job, spawn: JobStep): boolean {
  return (
    Boolean(spawn.children?.dead) &&
    steps.some(
      ({ name, state, options }) =>
        name === `${spawn.name}/joined` &&
        state === 'open' &&
        options?.['on_dead_child'] === 'wait',
    )
  );
}

/** Returns the names of the signals that this step is currently waiting for. */
export function getAwaitedSignals({ state, options }: JobStep): readonly string[] {
  return state === 'open' ? ((options?.['signals'] as string[] | undefined) ?? []) : [];
}

function eventEntry(event: LogEvent): Entry {
  const { what, detail } = describeEvent(event);
  return {
    key: event.id,
    name: what,
    started_at: event.at,
    ended_at: event.at,
    detail: `${detail}${detail && ' · '}${event.actor}`,
  };
}

function attemptStart(job: Job, number: number, before: JobAttempt | undefined) {
  const byPerson = before?.next_state === 'escalated' || job.type === 'leasehold.question';
  const name = byPerson ? 'Taken by a person' : attemptName(number, before);
  return { name, byPerson, waited_from: before?.ended_at ?? job.created_at };
}

function attemptName(number: number, before: JobAttempt | undefined): string {
  // Say "Continued" if the attempt number didn't go up. A wait doesn't use up an attempt, and finishing a step resets the count.
  const wasQueued =
    before !== undefined && isPending(before.next_state) && before.outcome !== 'sent_back';
  return wasQueued && number <= before.attempt ? 'Continued' : `Attempt ${number}`;
}

interface Period {
  readonly from: number;
  readonly to: number;
}

export type Axis = ReturnType<typeof createAxis>;

/**
 * Creates the waterfall chart's time axis. The scale is linear while the job is running. If the job spent more time waiting than
 * running, long waits are compressed so that the attempts get most of the width.
 *
 * @param work the attempts, oldest first
 * @param others periods when other jobs, such as children, were working for this job. Waits in these periods are compressed less,
 * to leave room for those jobs' bars.
 */
export function createAxis(whole: Period, work: readonly Period[], others: readonly Period[] = []) {
  const workMs = work.reduce((sum, { from, to }) => sum + Math.max(0, to - from), 0);
  const shortMs = workMs / Math.max(3, 2 * work.length);
  const mostlyWaits = workMs > 0 && whole.to - whole.from > 2 * workMs;
  let end = whole.from;
  let length = 0;
  const parts = [...work.flatMap(({ from, to }) => [from, to]), whole.to].flatMap((to, at) => {
    if (to <= end) return [];
    const middle = (end + to) / 2;
    const room = others.some((one) => one.from < middle && middle < one.to) ? workMs : shortMs;
    // Waits and attempts alternate, so the even indexes are the waits.
    const shortened = mostlyWaits && at % 2 === 0 && to - end > room;
    const part = { from: end, to, shortened, left: length, width: shortened ? room : to - end };
    end = to;
    length += part.width;
    return part;
  });
  const stretches = parts.map((part) => ({
    ...part,
    left: (100 * part.left) / length,
    width: (100 * part.width) / length,
  }));
  return {
    /** The axis segments, with `left` and `width` as percentages of the axis length. */
    stretches,
    workMs,
    /** Returns a timestamp's position on the axis, from 0 to 100. */
    place(ms: number): number {
      const part = stretches.find(({ to }) => ms <= to);
      if (part === undefined) return 100;
      return part.left + (part.width * Math.max(0, ms - part.from)) / (part.to - part.from);
    },
  };
}
