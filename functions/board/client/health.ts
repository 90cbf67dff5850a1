/** The state of a queue. Age counts more than depth: a long queue that moves is fine, but one old job may mean trouble. */
import type { CappedCount } from '../../../shared/api/fields.ts';
import type { LogEvent } from '../../../shared/history/api.ts';
import type { Overview, QueueOverview } from '../../../shared/queues/schemas.ts';
import type { Stats } from '../../../shared/stats/api.ts';
import { secondsSince } from './parts/format.ts';

/** In the order of how much a queue needs a person. */
const HEALTHS = ['stalled', 'dead', 'late', 'person', 'paused', 'well'] as const;

/** If a job has been due for this long, the queue is `late`. */
export const LATE_SECONDS = 5 * 60;
/** A queue that finished a job within this time is not idle. */
export const BUSY_SECONDS = 5 * 60;

export function getHealth(queue: QueueOverview, nowMs: number): (typeof HEALTHS)[number] {
  const { oldest_due_at } = queue;
  if (queue.paused === null && queue.wait_reason?.cause === 'no_worker') return 'stalled';
  if (queue.dead.count > 0) return 'dead';
  if (queue.paused !== null) return 'paused';
  if (oldest_due_at && secondsSince(oldest_due_at, nowMs) >= LATE_SECONDS) return 'late';
  return queue.escalated.count > 0 ? 'person' : 'well';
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
  nowMs: number,
  isBusy: (queue: QueueOverview) => boolean,
): (left: QueueOverview, right: QueueOverview) => number {
  const rank = (queue: QueueOverview): number => HEALTHS.indexOf(getHealth(queue, nowMs));
  const wait = ({ oldest_due_at: since }: QueueOverview): number =>
    Math.max(LATE_SECONDS, since === null ? 0 : secondsSince(since, nowMs));
  return (left, right) =>
    rank(left) - rank(right) ||
    right.dead.count - left.dead.count ||
    wait(right) - wait(left) ||
    Number(isBusy(right)) - Number(isBusy(left)) ||
    left.name.localeCompare(right.name);
}

export function total(
  queues: readonly QueueOverview[],
  pick: (queue: QueueOverview) => CappedCount,
): CappedCount {
  return queues.reduce<CappedCount>(
    (sum, queue) => ({
      count: sum.count + pick(queue).count,
      capped: sum.capped || pick(queue).capped,
    }),
    { count: 0, capped: false },
  );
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
  const reason =
    typeof details === 'object' && details !== null && 'reason' in details
      ? (details['reason'] as unknown)
      : null;
  return { since: at, by: actor, reason: typeof reason === 'string' ? reason : null };
}
