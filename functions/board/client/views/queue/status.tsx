/** The status of a queue in words, and the button that pauses it. */
import { describeWait, NO_WORKER_ADVICE } from '../../../../../shared/jobs/wait-reason.ts';
import type { QueueOverview } from '../../../../../shared/queues/schemas.ts';
import type { ErrorGroup } from '../../../../../shared/stats/api.ts';
import type { Board } from '../../board-state.ts';
import { getHealth, LATE_SECONDS } from '../../health.ts';
import { useBoard } from '../../hooks.ts';
import { getTitle } from '../../parts/charts.tsx';
import { plural, quoted, secondsSince, span } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { Button } from '../../parts/parts.tsx';
import type { Look } from '../../parts/state.tsx';
import { describe } from '../../problem.ts';
import { pathTo, queuePath } from '../../router.ts';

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
export function getStatus(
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
  switch (getHealth(queue, nowMs)) {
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
  return `Failed with ${quoted(getTitle(first))}${others.length === 0 ? '' : ` and ${plural(others.length, 'other error')}`}`;
}

/** What holds the jobs of a queue back. Empty: nothing waits, or jobs have started lately. */
export function whyWaiting({ wait_reason: reason }: QueueOverview, nowMs: number): string {
  // The stream tells of pauses and their ends, sooner than the reason does.
  if (!reason || reason.cause === 'backlog' || reason.cause === 'pause') return '';
  const isFresh =
    reason.cause === 'worker' && secondsSince(reason.since ?? '', nowMs) < FRESH_SECONDS;
  return isFresh ? '' : describeWait(reason, nowMs);
}

/** Pauses or resumes a queue. It renders nothing for people who may not. */
export function PauseButton(props: {
  readonly queue: Pick<QueueOverview, 'name' | 'paused'>;
  readonly class: string;
  /** An icon instead of the word. */
  readonly compact?: boolean;
}) {
  const board = useBoard();
  const { name, paused } = props.queue;
  if (!board.may('operate')) return null;
  const verb = paused ? 'Resume' : 'Pause';
  return (
    <Button
      class={props.class}
      label={`${verb} ${name}`}
      onClick={() => (paused ? resume : askPause)(board, name)}
    >
      {props.compact ? <Icon name={paused ? 'play' : 'pause'} /> : verb}
    </Button>
  );
}

export function askPause({ ask, call }: Board, queue: string): void {
  ask({
    title: `Pause ${queue}?`,
    effect: 'No new jobs start until you resume. Running jobs finish.',
    confirm: `Pause ${queue}`,
    fields: [{ name: 'reason', label: 'Reason', hint: 'Everyone who opens this queue sees it.' }],
    async run({ reason }) {
      await call('pauseQueue', { queue, reason: reason || undefined });
      return `${queue} is paused.`;
    },
  });
}

/** The search box asks first, because Enter after "res" may have been meant for `image.resize`. */
export function askResume(board: Board, queue: string): void {
  board.ask({
    title: `Resume ${queue}?`,
    effect: 'Its waiting jobs can start at once.',
    confirm: `Resume ${queue}`,
    run: () => sendResume(board, queue),
  });
}

function resume(board: Board, queue: string): void {
  sendResume(board, queue).then(board.notify, (error: unknown) =>
    board.notify(describe(error).what, true),
  );
}

async function sendResume({ call }: Board, queue: string): Promise<string> {
  await call('resumeQueue', { queue });
  return `${queue} resumed.`;
}
