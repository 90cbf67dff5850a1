import { MAX_UNRUNNABLE_PER_WORK } from '../../shared/limits.ts';
import type { RunOutcome } from '../../shared/jobs/report-ending.ts';
import { claimInTime } from './claim-in-time.ts';
import type { ClaimInTimeInput, ClaimInTimeOutcome, TakenJob } from './claim-in-time.ts';
import type { AppDeps } from '../deps.ts';
import { giveJobsBack } from './give-jobs-back.ts';
import { isMoreDue } from './is-more-due.ts';
import { runAndTakeNext } from './run-and-take-next.ts';
import { isPaused, runClaimedBatch } from './run-claimed-batch.ts';
import type { ClaimedBatch, EndedJob } from './run-claimed-batch.ts';
import { hasTimeLeft, takesMoreUntil } from './time-left.ts';
import { afterCommit } from '../wakeups/after-commit.ts';
import { parentOf, toWorkDone } from '../wakeups/work-outcome.ts';
import type { WorkDone, WorkOutcome } from '../wakeups/work-outcome.ts';

export type HandleJobsInput = Omit<ClaimInTimeInput, 'leaseSeconds'>;

/**
 * Runs due jobs of one queue with their handlers, one after another. It stops after `jobsPerInvocation` jobs, or when another
 * job might not end in time (`takesMoreUntil`). Each lease ends with the invocation. So if the platform kills the function,
 * its job is free again at once.
 *
 * The report of a success claims the next job in the same call, so a busy queue needs one round trip per job. After any other
 * result, the next job is claimed separately. An attempt with an unknown outcome or a lost lease is the last one here: the
 * cause may lie in this invocation, and a new one starts fresh.
 *
 * Short jobs and jobs with `runBatch` are claimed and reported in batches. One call of `runBatch` counts as one job here.
 *
 * Some jobs cannot run here. A job with an invalid payload becomes dead. A job of an unknown type or version is returned for
 * another deployment. A few of these per call are skipped, so that good jobs behind them still run.
 */
export async function handleJobs(deps: AppDeps, input: HandleJobsInput): Promise<WorkOutcome> {
  const leaseSeconds = deps.handlers.leaseSeconds(input.queue);
  const takesUntil = takesMoreUntil(deps.clock.now(), input.invocationEndsAt, {
    takesMoreMs: deps.takesMoreMs,
    maxRunSeconds: deps.handlers.maxRunSeconds(input.queue),
  });
  const size = deps.handlers.batchSize(input.queue);
  const takesBatches = deps.handlers.takesBatches(input.queue);
  let callsLeft = deps.config.jobsPerInvocation;
  const stepBudget = { left: deps.maxSteps ?? Infinity };
  const wantsNext = (calls: number): boolean =>
    calls < callsLeft &&
    stepBudget.left > 0 &&
    deps.clock.now() < takesUntil &&
    deps.takesMore?.() !== false;
  let done: WorkDone | undefined;
  let next: TakenJob | undefined;
  for (;;) {
    const limit =
      next === undefined ? Math.min(size.next(), takesBatches ? Infinity : callsLeft) : 1;
    const taken: ClaimInTimeOutcome =
      next === undefined
        ? await claimInTime(deps, { ...input, leaseSeconds }, limit)
        : { outcome: 'claimed', ...next, others: [] };
    if (taken.outcome !== 'claimed') {
      if (done === undefined) return taken;
      // More work was due a moment ago. Another worker took it, or a limit of the queue holds it back.
      return taken.outcome === 'empty' ? { ...done, moreDue: false, heldBack: true } : done;
    }
    const startedAt = deps.clock.now();
    const round = await runClaim(
      deps,
      { ...input, ...taken, leaseSeconds, wantsNext, stepBudget },
      size.next() === 1,
    );
    const started = round.ended.map(({ job }) => job);
    const released = 1 + taken.others.length - started.length;
    size.record({ limit, started, released, elapsedMs: deps.clock.now() - startedAt });
    callsLeft -= round.calls;
    done = round.ended.reduce(addJob, done);
    if (done === undefined) return { outcome: 'no_time' };
    if (deps.maxSteps !== undefined) done = { ...done, stepsUsed: deps.maxSteps - stepBudget.left };
    wakeParentsOf(deps, round.ended, round.next);
    // Where a chain of pokes shares its subrequests, the wake clock continues a paused job instead.
    if (round.ended.some(isPaused)) return { ...done, moreDue: deps.maxSteps === undefined };
    // After a full batch, assume that more is due. That saves a query.
    const isBusy = released > 0 || (limit > 1 && started.length === limit);
    done = { ...done, moreDue: isBusy || (await isMoreDue(deps.sql, input.queue, done.run)) };
    ({ next } = round);
    if (next === undefined) {
      if (
        callsLeft <= 0 ||
        stepBudget.left <= 0 ||
        !claimsMore(deps, done, round.ended, takesUntil)
      )
        return done;
    } else if (!hasTimeLeft(deps.clock.now(), input.invocationEndsAt)) {
      // Repeating the report has used up the time for the next job.
      const reason = 'No time was left to run it.';
      await giveJobsBack(deps, { jobs: [next.job], owner: input.owner, reason });
      return { ...done, moreDue: true };
    }
  }
}

/**
 * Runs the jobs of one claim.
 *
 * @param staysSingle whether the next claim is for one job too, so that the report of a single job can make it
 */
async function runClaim(
  deps: AppDeps,
  input: ClaimInTimeInput &
    Extract<ClaimInTimeOutcome, TakenJob> &
    Pick<ClaimedBatch, 'wantsNext' | 'stepBudget'>,
  staysSingle: boolean,
): Promise<{ ended: readonly EndedJob[]; calls: number; next?: TakenJob | undefined }> {
  const { job, others } = input;
  if (others.length > 0) return await runClaimedBatch(deps, { ...input, jobs: [job, ...others] });
  const wantsNext = (): boolean => staysSingle && input.wantsNext(1);
  const { run, taken } = await runAndTakeNext(deps, { ...input, wantsNext });
  return { ended: [{ job, run }], calls: isUnrunnable(run) ? 0 : 1, next: taken };
}

/** Wakes the parents of these jobs, except a parent whose next child is about to run here. */
function wakeParentsOf(
  deps: AppDeps,
  ended: readonly EndedJob[],
  next: TakenJob | undefined,
): void {
  const skipped = [undefined, next && parentOf(next.job)];
  if (ended.some(({ job }) => !skipped.includes(parentOf(job))))
    afterCommit(deps, { parents: true });
}

function addJob(done: WorkDone | undefined, { job, run }: EndedJob): WorkDone {
  const buried = isUnrunnable(run);
  return {
    ...toWorkDone(job, run, done),
    moreDue: true,
    jobsRun: (done?.jobsRun ?? 0) + (buried ? 0 : 1),
    jobsBuried: (done?.jobsBuried ?? 0) + (buried ? 1 : 0),
  };
}

function claimsMore(
  { clock, takesMore }: AppDeps,
  done: WorkDone,
  ended: readonly EndedJob[],
  takesUntil: number,
): boolean {
  if (!done.moreDue || takesMore?.() === false) return false;
  if (ended.some(({ run }) => run.outcome === 'lease_lost' || run.outcome === 'unknown'))
    return false;
  if (done.jobsRun > 0 && clock.now() >= takesUntil) return false;
  return done.jobsBuried <= MAX_UNRUNNABLE_PER_WORK || !ended.some(({ run }) => isUnrunnable(run));
}

/** Error codes of jobs that failed before a handler was called. */
const UNRUNNABLE: readonly string[] = [
  'invalid_payload',
  'unknown_type',
  'unsupported_schema_version',
];

function isUnrunnable(run: RunOutcome): boolean {
  return 'code' in run && UNRUNNABLE.includes(run.code);
}
