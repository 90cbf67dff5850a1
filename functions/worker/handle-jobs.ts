import { MAX_UNRUNNABLE_PER_WORK } from '../../shared/limits.ts';
import type { RunOutcome } from '../../shared/jobs/report-ending.ts';
import { claimInTime } from './claim-in-time.ts';
import type { ClaimInTimeInput, ClaimInTimeOutcome, TakenJob } from './claim-in-time.ts';
import type { AppDeps } from '../deps.ts';
import { giveJobBack } from './give-job-back.ts';
import { isMoreDue } from './is-more-due.ts';
import { runAndTakeNext } from './run-and-take-next.ts';
import { hasTimeLeft, takesMoreUntil } from './time-left.ts';
import { toWorkDone } from '../wakeups/work-outcome.ts';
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
 * Some jobs cannot run here. A job with an invalid payload becomes dead. A job of an unknown type or version is returned for
 * another deployment. A few of these per call are skipped, so that good jobs behind them still run.
 */
export async function handleJobs(deps: AppDeps, input: HandleJobsInput): Promise<WorkOutcome> {
  const leaseSeconds = deps.handlers.leaseSeconds(input.queue);
  const takesUntil = takesMoreUntil(deps.clock.now(), input.invocationEndsAt, {
    takesMoreMs: deps.takesMoreMs,
    maxRunSeconds: deps.handlers.maxRunSeconds(input.queue),
  });
  let done: WorkDone | undefined;
  let next: TakenJob | undefined;
  for (;;) {
    const taken: ClaimInTimeOutcome =
      next === undefined
        ? await claimInTime(deps, { ...input, leaseSeconds })
        : { outcome: 'claimed', ...next };
    if (taken.outcome !== 'claimed') {
      if (done === undefined) return taken;
      // More work was due a moment ago. Another worker took it, or a limit of the queue holds it back.
      return taken.outcome === 'empty' ? { ...done, moreDue: false, heldBack: true } : done;
    }
    const { jobsRun, jobsBuried } = done ?? { jobsRun: 0, jobsBuried: 0 };
    const { run, taken: after } = await runAndTakeNext(deps, {
      ...input,
      ...taken,
      leaseSeconds,
      wantsNext: () =>
        jobsRun + 1 < deps.config.jobsPerInvocation &&
        deps.clock.now() < takesUntil &&
        deps.takesMore?.() !== false,
    });
    const buried = isUnrunnable(run);
    done = {
      ...toWorkDone(taken.job, run, done),
      moreDue: await isMoreDue(deps.sql, input.queue, run),
      jobsRun: jobsRun + (buried ? 0 : 1),
      jobsBuried: jobsBuried + (buried ? 1 : 0),
    };
    next = after;
    if (next === undefined) {
      if (!claimsMore(deps, done, run, takesUntil)) return done;
    } else if (!hasTimeLeft(deps.clock.now(), input.invocationEndsAt)) {
      // Repeating the report has used up the time for the next job.
      const reason = 'No time was left to run it.';
      await giveJobBack(deps, { job: next.job, owner: input.owner, reason });
      return { ...done, moreDue: true };
    }
  }
}

function claimsMore(
  { clock, config, takesMore }: AppDeps,
  done: WorkDone,
  run: RunOutcome,
  takesUntil: number,
): boolean {
  if (takesMore?.() === false) return false;
  if (!done.moreDue || run.outcome === 'lease_lost' || run.outcome === 'unknown') return false;
  if (done.jobsRun > 0 && clock.now() >= takesUntil) return false;
  return isUnrunnable(run)
    ? done.jobsBuried <= MAX_UNRUNNABLE_PER_WORK
    : done.jobsRun < config.jobsPerInvocation;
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
