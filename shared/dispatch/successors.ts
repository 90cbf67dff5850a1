/**
 * The end of a job may let others start, such as its parent. The worker that has reported it starts them, so that they need not
 * wait for a poll. This is only a hint: if it is lost, the wake-up that was set for the job's lease finds them.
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

/** Returns what a worker calls after each report that may have made other jobs due. That never throws. */
export function createSuccessorWaker(
  deps: DispatchDeps,
): (job: ClaimedJob, end: ReportResult) => void {
  const { platform } = deps;
  // Jobs that end while a statement is in flight share the next one.
  const ended: ClaimedJob[] = [];
  const wake = async (): Promise<void> => {
    while (ended.length > 0) {
      const jobs = [...ended];
      afterCommit(deps, await findSuccessors(deps, jobs).catch(() => ({ dispatch: true })));
      ended.splice(0, jobs.length);
    }
  };
  return (job, { outcome, wakesParent }) => {
    const mayHaveParent = wakesParent ?? (outcome === 'dead' || outcome === 'cancelled');
    // A process claims the next job of a key by itself, and a limited slot must return to the dispatcher.
    const mayPassSlot = outcome === 'succeeded' && !platform.worker && !job.is_limited;
    if (!mayHaveParent && !mayPassSlot) return afterCommit(deps, { dispatch: true });
    // Any other end may be a problem, which the dispatcher's health check should see at once.
    if (outcome !== 'succeeded') afterCommit(deps, { dispatch: true });
    if (ended.push(job) === 1) platform.waitUntil(wake());
  };
}

async function findSuccessors(
  { sql, config, handlers, platform }: DispatchDeps,
  ended: readonly ClaimedJob[],
): Promise<Changed> {
  // A process shares its slots itself, and its polls cost no invocation.
  if (platform.worker) {
    const queues: string[] | null = await callValue(sql, 'wake_parents', {});
    return { queues: queues ?? [], dispatch: true };
  }
  const slots = config.maxConcurrency ?? DEFAULT_MAX_CONCURRENCY;
  const row = await callRow(sql, 'wake_successors', { served: handlers.queues, slots });
  const queues = row.queues as string[];
  // The next job of a key may be due later, and has no timer yet if it was added by SQL.
  const mayNeedTimer = ended.some(
    (job) => job.ordering_key !== null && !queues.includes(job.queue),
  );
  return { queues, dispatch: mayNeedTimer || row.needs_dispatcher === true };
}
