/**
 * When a job ends, other jobs such as its parent may be able to start. We call these its *successors*. The worker that reported
 * the outcome starts them, so that they don't have to wait for a poll. This is best effort: if it fails, the wake-up scheduled
 * for the end of the job's lease finds them. `migrations/routines/dispatch/wake_successors.sql` decides what to wake. This file
 * calls that function, unless the result is known in advance, and sends the wake-ups.
 *
 * The call is a separate statement from the report, so that another job can't make a report fail or hold its locks longer.
 */
import { callRow, callValue } from '../database/call-sql.ts';
import type { Changed } from '../jobs/changed.ts';
import type { ClaimedJob } from '../leases/store.ts';
import { DEFAULT_MAX_CONCURRENCY } from '../lib/limits.ts';
import type { ReportResult } from '../worker/report.ts';
import type { DispatchDeps } from './platform.ts';
import { afterCommit } from './wake-ups.ts';

/** The details of a finished attempt that are needed to wake any jobs that were waiting for it. */
interface Ended {
  readonly job: ClaimedJob;
  readonly mayPoke: boolean;
  readonly needsPoll: boolean;
}

/** Creates the callback that a worker calls after each report to wake the job's successors. The callback never throws. */
export function createSuccessorWaker(
  deps: DispatchDeps,
): (job: ClaimedJob, end: ReportResult) => void {
  const { platform } = deps;
  // Jobs that end while a statement is in flight are batched into the next statement.
  const ended: Ended[] = [];
  const wake = async (): Promise<void> => {
    while (ended.length > 0) {
      const batch = [...ended];
      afterCommit(deps, await findSuccessors(deps, batch).catch(() => ({ dispatch: true })));
      ended.splice(0, batch.length);
    }
  };
  /**
   * True if other jobs may be waiting for this invocation's slot. The flag only arrives with the first claim after the dispatcher
   * starts a worker, so we remember it for later jobs.
   */
  let isLimited = false;
  return (job, end) => {
    isLimited ||= !platform.worker && job.is_limited === true;
    const isSuccess = end.outcome === 'succeeded';
    const hasSuccessors = makesOthersDue(job, end);
    const mayHaveParent = end.wakesParent ?? ['dead', 'cancelled'].includes(end.outcome);
    // We may start a worker directly (a poke) if a parent job may be waiting, or after a success. A success alone isn't enough if
    // the worker is in-process, because it claims the next job itself. Nor is it enough if other jobs are waiting for this slot,
    // because the dispatcher decides which of them gets it.
    const mayPoke = mayHaveParent || (isSuccess && !platform.worker && !isLimited);
    // If we may not start a worker directly, wake the dispatcher without calling `wake_successors`, which could only tell us to
    // do the same. Hosts that elect a lead dispatcher still need the call.
    const dispatch = hasSuccessors && !mayPoke && platform.leaderWaitMs === undefined;
    if (dispatch || end.runAt) afterCommit(deps, { dispatch, runAt: end.runAt ? [end.runAt] : [] });
    // If slots are scarce, ask the database whether another job is waiting for this one. That isn't needed after a success,
    // because the report already checked. Nor is it needed for a paused job, which is due again immediately and so wakes the
    // dispatcher.
    const mayFreeSlot = isLimited && !isSuccess && !end.isPaused;
    if (dispatch || !(hasSuccessors || mayFreeSlot)) return;
    // Any outcome other than success may indicate a problem, so have the dispatcher poll and run its health check right away.
    const needsPoll = hasSuccessors && !isSuccess;
    if (ended.push({ job, mayPoke, needsPoll }) === 1) platform.waitUntil(wake());
  };
}

/** Returns true if the job's end may have unblocked its ordering key, woken its parent, or added an `onDead` or `onCancel` job. */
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
  // With an in-process worker, there is no need to work out which workers to start. Just wake any waiting parent jobs and request
  // a dispatcher poll, which doesn't cost an invocation here.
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
