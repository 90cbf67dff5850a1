import { guardedFetch } from '../../shared/http/guarded-fetch.ts';
import { createBatchCall } from '../../shared/jobs/batch/batch-call.ts';
import { isLastRetry } from '../../shared/jobs/batch/batch-size.ts';
import { NOT_STARTED, runInTurns } from '../../shared/jobs/batch/run-in-turns.ts';
import type { RunOutcome } from '../../shared/jobs/report-ending.ts';
import { runJob } from '../../shared/jobs/run-job.ts';
import type { RunJobInput } from '../../shared/jobs/run-job.ts';
import type { ClaimedJob } from '../../shared/queue/leases/claimed-job.ts';
import { completeBatch } from '../../shared/queue/leases/complete-batch.ts';
import type { AppDeps } from '../deps.ts';
import { afterCommit } from '../wakeups/after-commit.ts';
import { createRunOperations } from './create-run-operations.ts';
import { createStepStore } from './create-step-store.ts';
import { giveJobsBack } from './give-jobs-back.ts';

export interface ClaimedBatch extends Omit<RunJobInput, 'job' | 'batchCall'> {
  readonly jobs: readonly ClaimedJob[];
  /** Whether to call another handler, after this number of calls in this batch. */
  readonly wantsNext: (calls: number) => boolean;
}

export interface EndedJob {
  readonly job: ClaimedJob;
  readonly run: RunOutcome;
}

/** Runs the jobs of one claim with their handlers. Returns those that started, and the number of handler calls. */
export async function runClaimedBatch(
  deps: AppDeps,
  { jobs, wantsNext, ...input }: ClaimedBatch,
): Promise<{ readonly ended: readonly EndedJob[]; readonly calls: number }> {
  const { owner, claimSentAt } = input;
  const fetch = guardedFetch(deps.outbound, deps.config.fetchTargets);
  const ended: EndedJob[] = [];
  const started = await runInTurns(deps, {
    turns: toTurns(deps, jobs),
    claimSentAt,
    operations: { ...createRunOperations(deps), steps: createStepStore(deps) },
    // One more call of `runBatch` is cheaper than giving all its jobs back, so only time can prevent it.
    mayStart: (turn, calls) =>
      calls === 0 || (!ended.some(isPaused) && wantsNext(turn.length > 1 ? 0 : calls)),
    run: async ({ batchCall, ...job }, operations) => {
      const run = await runJob({ ...deps, operations, fetch }, { ...input, job, batchCall });
      ended.push({ job, run });
    },
    completeAll: async (reports) => {
      const outcomes = await completeBatch(deps.sql, { owner, reports });
      deps.feed.changed();
      return outcomes;
    },
    release: async (waiting) => {
      await giveJobsBack(deps, { jobs: waiting, owner, reason: NOT_STARTED });
      deps.feed.changed();
      // A slow job may keep this function busy, so wake another one.
      afterCommit(deps, { drainInMs: 0 });
    },
  });
  return { ended, calls: started.length };
}

/** Whether the job has used up the time or the subrequests of this function. */
export function isPaused({ run }: EndedJob): boolean {
  return 'paused' in run;
}

/** Jobs with the same `runBatch` share a turn. Every other job has its own. */
function toTurns({ handlers }: AppDeps, jobs: readonly ClaimedJob[]) {
  const turns = new Map<unknown, ClaimedJob[]>();
  for (const job of jobs) {
    const handler = handlers.find(job.queue, job.type);
    const key = handler?.takesBatches === true && !isLastRetry(job) ? handler : job;
    turns.set(key, [...(turns.get(key) ?? []), job]);
  }
  return [...turns.values()].map((turn) => {
    const batchCall = turn.length > 1 ? createBatchCall(turn.map((job) => job.jobId)) : undefined;
    return turn.map((job) => ({ ...job, batchCall }));
  });
}
