import type { QueueOverview } from '../../../../../shared/queues/schemas.ts';
import type { ErrorGroup } from '../../../../../shared/stats/api.ts';
import { healthOf, LATE_SECONDS } from '../../health.ts';
import { plural, relative, secondsSince, span } from '../../parts/format.ts';
import type { Look } from '../../parts/state.tsx';
import { pathTo, queuePath } from '../../router.ts';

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
  switch (healthOf(queue, nowMs)) {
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
        detail: whyLate(queue),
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
      return undefined;
  }
}

function commonErrors(groups: readonly ErrorGroup[], queue: string): string {
  const [first, ...others] = new Set(
    groups.filter((group) => group.queue === queue && group.dead > 0).map(({ code }) => code),
  );
  if (first === undefined) return '';
  return `Failed with ${first}${others.length === 0 ? '' : ` and ${plural(others.length, 'other error')}`}`;
}

function whyLate({ running, concurrency_limit: limit }: QueueOverview): string {
  if (running.count === 0) return 'Jobs are due, but none is running';
  return limit !== null && running.count >= limit
    ? `At its limit of ${plural(limit, 'job')} at once`
    : '';
}
