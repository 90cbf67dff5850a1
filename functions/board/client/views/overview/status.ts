import { describeWait, NO_WORKER_ADVICE } from '../../../../../shared/jobs/wait-reason.ts';
import type { QueueOverview } from '../../../../../shared/queues/schemas.ts';
import type { ErrorGroup } from '../../../../../shared/stats/api.ts';
import { healthOf, LATE_SECONDS } from '../../health.ts';
import { plural, quoted, relative, secondsSince, span } from '../../parts/format.ts';
import type { Look } from '../../parts/state.tsx';
import { pathTo, queuePath } from '../../router.ts';
import { titleOf } from '../charts/use-stats.ts';

/** A job that has only just become due says nothing about the workers. */
const FRESH_SECONDS = 5;

export interface Status {
  readonly look: Look;
  readonly title: string;
  readonly detail?: string;
  /** The page where a person can act on it. */
  readonly to?: string;
  /** The label of the button that opens that page. */
  readonly action?: string;
}

/** The most important fact about a queue, in words. Undefined: all is well. */
export function statusOf(
  queue: QueueOverview,
  groups: readonly ErrorGroup[],
  nowMs: number,
): Status | undefined {
  const { name, paused, dead, escalated } = queue;
  const deadJobs = plural(dead.count, 'dead job', 'dead jobs', dead.capped);
  if (paused !== null) {
    return {
      look: 'paused',
      title: `Paused ${span(secondsSince(paused.since, nowMs))} ago${dead.count > 0 ? `, ${deadJobs}` : ''}`,
      detail: `By ${paused.by}${paused.reason === null ? '' : `: “${paused.reason}”`}`,
    };
  }
  const wait = queue.oldest_due_at ? secondsSince(queue.oldest_due_at, nowMs) : 0;
  const why = whyWaiting(queue, nowMs);
  switch (healthOf(queue, nowMs)) {
    case 'stalled':
      return {
        look: 'dead',
        title: `${why}${dead.count > 0 ? `, ${deadJobs}` : ''}`,
        detail: NO_WORKER_ADVICE,
        to: pathTo('workers', { queue: name }),
        action: 'Open workers',
      };
    case 'dead':
      return {
        look: 'dead',
        title: wait < LATE_SECONDS ? deadJobs : `${deadJobs}, ${span(wait - (wait % 60))} behind`,
        detail: commonErrors(groups, name),
        to: pathTo('errors', { queue: name }),
        action: 'Open errors',
      };
    case 'circuit_open':
      return {
        look: 'late',
        title: 'The target keeps failing',
        detail: `Next push ${relative(queue.push_resume_at ?? '', nowMs)}`,
      };
    case 'late':
      return {
        look: 'late',
        title: 'Falling behind',
        detail: why,
        to: queuePath(name),
        action: 'Open queue',
      };
    case 'person':
      return {
        look: 'person',
        title: `${plural(escalated.count, 'job needs', 'jobs need', escalated.capped)} a person`,
        to: pathTo('needs-a-person', { queue: name }),
        action: 'Review',
      };
    case 'paused':
    case 'well':
      return why === '' ? undefined : { look: 'waiting', title: why };
  }
}

function commonErrors(groups: readonly ErrorGroup[], queue: string): string {
  const dead = groups.filter((group) => group.queue === queue && group.dead > 0);
  const [first, ...others] = new Map(dead.map((group) => [group.fingerprint, group])).values();
  if (first === undefined) return '';
  return `Failed with ${quoted(titleOf(first))}${others.length === 0 ? '' : ` and ${plural(others.length, 'other error')}`}`;
}

/** What holds the jobs of a queue back. Empty: nothing waits, or jobs have started lately. */
export function whyWaiting({ wait_reason: reason }: QueueOverview, nowMs: number): string {
  // The stream tells of pauses and their ends, sooner than the reason does.
  if (!reason || reason.cause === 'backlog' || reason.cause === 'pause') return '';
  const isFresh =
    reason.cause === 'worker' && secondsSince(reason.since ?? '', nowMs) < FRESH_SECONDS;
  return isFresh ? '' : describeWait(reason, nowMs);
}
