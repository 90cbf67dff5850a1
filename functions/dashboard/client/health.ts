/** Health information derived from the overview. Whether a queue has a problem is decided in SQL, by `leasehold.problems`. */
import type { Problem } from '../../../shared/health/problems.ts';
import type { LogEvent } from '../../../shared/history/schemas.ts';
import type { CappedCount } from '../../../shared/lib/fields.ts';
import type { Overview, QueueOverview } from '../../../shared/queues/schemas.ts';
import type { Stats } from '../../../shared/api/stats.ts';
import { percent, secondsSince } from './parts/format.ts';

/** A queue counts as busy for this long after it finishes a job. */
export const BUSY_SECONDS = 5 * 60;

/** Returns a queue's problems, most severe first. */
export function getProblems(seen: Overview | undefined, name: string): readonly Problem[] {
  return seen?.problems.filter(({ queue }) => queue === name) ?? [];
}

/**
 * Whether any of the problems is critical and should be shown in red. Warnings are amber, because red is reserved for problems
 * worth paging someone for.
 */
export function hasCritical(problems: readonly Problem[]): boolean {
  return problems.some(({ severity }) => severity === 'critical');
}

/**
 * Returns the success rate to display, or null if it is unknown. Also returns null instead of a misleading 100% while jobs keep
 * failing and retrying, or need a person because they failed (`isFailing`). The rate doesn't reflect those failures, because it
 * only counts jobs that have ended.
 */
export function getSuccessRate(ofEnded: number | null, isFailing = false): number | null {
  return isFailing && percent(ofEnded) === percent(1) ? null : ofEnded;
}

/** Whether the queue has finished a job in the last few minutes. */
export function hasFinishedLately(queue: QueueOverview, hour: Stats, nowMs: number): boolean {
  const done = hour.parts.find(({ name }) => name === queue.name)?.done ?? [];
  const firstRecent = (secondsSince(hour.from, nowMs) - BUSY_SECONDS) / hour.step_seconds;
  return done.slice(Math.max(0, firstRecent)).some(Boolean);
}

/**
 * Returns true if the dashboard has to poll this queue. A queue with running or due jobs can get stuck without producing an
 * event, so the event stream isn't enough. Idle queues are never polled, so that the database can sleep.
 */
export function mayStall(queue: QueueOverview, nowMs: number): boolean {
  const { wait_reason: reason, next_due_at } = queue;
  if (queue.paused !== null || reason?.cause === 'no_worker') return false;
  const from = reason?.until ?? queue.oldest_due_at ?? queue.oldest_expired_at ?? next_due_at;
  return queue.running.count > 0 || (from !== null && Date.parse(from) <= nowMs);
}

/**
 * Returns a comparator that puts queues with problems first (most severe on top), then busy queues, then idle queues. Ties are
 * broken by name, so that rows don't jump around.
 */
export function byNeed(
  seen: Overview,
  isBusy: (queue: QueueOverview) => boolean,
): (left: QueueOverview, right: QueueOverview) => number {
  const places = new Map(seen.problems.map(({ queue }, at) => [queue, at] as const).toReversed());
  const rank = ({ name }: QueueOverview): number => places.get(name) ?? seen.problems.length;
  return (left, right) =>
    rank(left) - rank(right) ||
    Math.sign(right.escalated.count) - Math.sign(left.escalated.count) ||
    Number(right.paused !== null) - Number(left.paused !== null) ||
    Number(isBusy(right)) - Number(isBusy(left)) ||
    left.name.localeCompare(right.name);
}

/** Counts the jobs that are stuck until a person decides. On a board, that includes failed tasks. */
export function countForPerson({ escalated, dead, delivery }: QueueOverview): CappedCount {
  return delivery === 'pull' ? total([escalated, dead]) : escalated;
}

export function total(counts: readonly CappedCount[]): CappedCount {
  return {
    count: counts.reduce((sum, { count }) => sum + count, 0),
    capped: counts.some(({ capped }) => capped),
  };
}

/**
 * Applies pause and resume events to the overview. We don't wait for the next overview, because users need to see immediately why
 * a queue has stopped.
 */
export function withSwitches(seen: Overview, events: readonly LogEvent[]): Overview {
  const switches = events.filter(({ type }) => type === 'paused' || type === 'resumed');
  if (switches.length === 0) return seen;
  const paused = new Map(switches.map((event) => [event.queue, toPause(event)]));
  return {
    ...seen,
    queues: seen.queues.map((queue) => {
      const pause = paused.get(queue.name);
      return pause === undefined ? queue : { ...queue, paused: pause };
    }),
  };
}

function toPause({ type, at, actor, details }: LogEvent): QueueOverview['paused'] {
  if (type === 'resumed') return null;
  const { reason } = (details ?? {}) as { readonly reason?: unknown };
  return { since: at, by: actor, reason: typeof reason === 'string' ? reason : null };
}
