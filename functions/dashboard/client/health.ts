/** What the dashboard derives from the overview. Whether a queue has a problem is decided by `leasehold.problems` alone. */
import type { Problem } from '../../../shared/health/problems.ts';
import type { LogEvent } from '../../../shared/history/schemas.ts';
import type { CappedCount } from '../../../shared/lib/fields.ts';
import type { Overview, QueueOverview } from '../../../shared/queues/schemas.ts';
import type { Stats } from '../../../shared/api/stats.ts';
import { percent, secondsSince } from './parts/format.ts';

/** A queue that finished a job within this time is not idle. */
export const BUSY_SECONDS = 5 * 60;

/** The problems of one queue, the worst first. */
export function getProblems(seen: Overview | undefined, name: string): readonly Problem[] {
  return seen?.problems.filter(({ queue }) => queue === name) ?? [];
}

/** Whether what stands for these problems is red. Warnings are amber, so that red always means what would page a person. */
export function hasCritical(problems: readonly Problem[]): boolean {
  return problems.some(({ severity }) => severity === 'critical');
}

/** Jobs that keep failing have not ended, so a perfect rate would speak only of the others. It then counts as unknown. */
export function getSuccessRate(ofEnded: number | null, isFailing = false): number | null {
  return isFailing && percent(ofEnded) === percent(1) ? null : ofEnded;
}

/** Whether a job has finished in the last few minutes. */
export function hasFinishedLately(queue: QueueOverview, hour: Stats, nowMs: number): boolean {
  const done = hour.parts.find(({ name }) => name === queue.name)?.done ?? [];
  const firstRecent = (secondsSince(hour.from, nowMs) - BUSY_SECONDS) / hour.step_seconds;
  return done.slice(Math.max(0, firstRecent)).some(Boolean);
}

/** Whether time alone can change why its jobs wait. Never true of an idle queue, so that its database can sleep. */
export function mayStall(queue: QueueOverview, nowMs: number): boolean {
  const { wait_reason: reason, next_due_at } = queue;
  if (queue.paused !== null || reason?.cause === 'no_worker') return false;
  const from = reason?.until ?? queue.oldest_due_at ?? queue.oldest_expired_at ?? next_due_at;
  return queue.running.count > 0 || (from !== null && Date.parse(from) <= nowMs);
}

/** Sorts queues in trouble first, the worst on top, then busy ones, then idle ones. Equals stay in place, by name. */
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

export function total(counts: readonly CappedCount[]): CappedCount {
  return {
    count: counts.reduce((sum, { count }) => sum + count, 0),
    capped: counts.some(({ capped }) => capped),
  };
}

/** Applies pauses from the event stream at once, without waiting for the next overview. They explain why nothing moves. */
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
