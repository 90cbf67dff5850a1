/**
 * The end of a job may let others start, such as its parent. The worker that has reported it starts them, so that they need not
 * wait for a poll. This is only a hint: if it is lost, the wake-up that was set for the job's lease finds them.
 * `migrations/routines/dispatch/wake_successors.sql` has the rule. This file calls that function, unless the answer is already
 * known, and acts on the result.
 *
 * It is a statement of its own, so that no report fails, or holds its locks for longer, because of another job.
 */
import { callRow, callValue } from '../database/call-sql.ts';
import type { Changed } from '../jobs/changed.ts';
import type { ClaimedJob } from '../leases/store.ts';
import { DEFAULT_MAX_CONCURRENCY } from '../lib/limits.ts';
import type { ReportResult } from '../worker/report.ts';
import type { DispatchDeps } from './platform.ts';
import { afterCommit } from './wake-ups.ts';

/** What `wake_successors` must know of a report. */
interface Ended {
  readonly job: ClaimedJob;
  readonly mayPoke: boolean;
  readonly needsPoll: boolean;
}

/** Returns what a worker calls after each report. That never throws. */
export function createSuccessorWaker(
  deps: DispatchDeps,
): (job: ClaimedJob, end: ReportResult) => void {
  const { platform } = deps;
  // Jobs that end while a statement is in flight share the next one.
  const ended: Ended[] = [];
  const wake = async (): Promise<void> => {
    while (ended.length > 0) {
      const batch = [...ended];
      afterCommit(deps, await findSuccessors(deps, batch).catch(() => ({ dispatch: true })));
      ended.splice(0, batch.length);
    }
  };
  /** Whether other jobs may wait for the slot of this function. Only the first claim of a launch tells us that. */
  let isLimited = false;
  return (job, end) => {
    isLimited ||= !platform.worker && job.is_limited === true;
    const isSuccess = end.outcome === 'succeeded';
    const hasSuccessors = makesOthersDue(job, end);
    const mayHaveParent = end.wakesParent ?? ['dead', 'cancelled'].includes(end.outcome);
    // A process claims the next job of a key by itself, and a limited slot must return to the dispatcher.
    const mayPoke = mayHaveParent || (isSuccess && !platform.worker && !isLimited);
    // With nobody to poke, and on a host that has no leader, the rule can only say to wake the dispatcher.
    const dispatch = hasSuccessors && !mayPoke && platform.leaderWaitMs === undefined;
    if (dispatch || end.runAt) afterCommit(deps, { dispatch, runAt: end.runAt ? [end.runAt] : [] });
    // A success has asked about its slot in its report, and a paused job is due, and so wakes the dispatcher anyway.
    const mayFreeSlot = isLimited && !isSuccess && !end.isPaused;
    if (dispatch || !(hasSuccessors || mayFreeSlot)) return;
    // Any end but a success may be a problem, which the dispatcher's health check should see at once.
    const needsPoll = hasSuccessors && !isSuccess;
    if (ended.push({ job, mayPoke, needsPoll }) === 1) platform.waitUntil(wake());
  };
}

/** The end of a job may unblock its ordering key, wake its parent, or add an `onDead` or `onCancel` job. */
function makesOthersDue(job: ClaimedJob, { moreDue, outcome }: ReportResult): boolean {
  return (
    moreDue === true ||
    outcome === 'cancelled' ||
    outcome === 'dead' ||
    job.ordering_key !== null ||
    job.origin?.parent_id !== undefined
  );
}

async function findSuccessors(
  { sql, config, handlers, platform }: DispatchDeps,
  ended: readonly Ended[],
): Promise<Changed> {
  // A process shares its slots itself, and its polls cost no invocation.
  if (platform.worker) {
    const queues: string[] | null = await callValue(sql, 'wake_parents', {});
    return { queues: queues ?? [], dispatch: true };
  }
  const { maxConcurrency = DEFAULT_MAX_CONCURRENCY } = config;
  const row = await callRow(sql, 'wake_successors', {
    served: handlers.queues,
    slots: ended.some(({ mayPoke }) => mayPoke) ? maxConcurrency : 0,
    keyed_queues: ended.flatMap(({ job }) => (job.ordering_key === null ? [] : [job.queue])),
    needs_poll: ended.some(({ needsPoll }) => needsPoll),
  });
  return { queues: row.queues as string[], dispatch: row.needs_dispatcher === true };
}
