/**
 * Stops a handler when the lease is lost, time runs out, progress stalls, the job is cancelled or
 * the process is stopping. JavaScript can't kill a function, so we abort the handler's signal, and
 * wait for it without sending heartbeats. That wait is brief, but has no limit during a shutdown.
 */
import { CAP_ADVICE } from '../handlers/registry.ts';
import { PermanentError, TransientError } from '../jobs/errors.ts';
import type { StopReason } from '../jobs/errors.ts';
import { CANCELLED, failed, SHUTTING_DOWN } from '../leases/handler-result.ts';
import type { HandlerResult } from '../leases/handler-result.ts';
import { waitAtMost } from '../lib/async.ts';
import { ABORT_GRACE_MS } from '../lib/limits.ts';
import { toSeconds } from '../lib/time.ts';
import type { HandlerRun, AttemptParts } from './handler-run.ts';
import { LEASE_ADVICE } from './report.ts';

const STOP_MESSAGES = {
  run_deadline_exceeded: 'The attempt reached its time limit.',
  lease_expired: 'No heartbeat got a response before the lease ended.',
  no_progress: 'The job did not call `progress` with a new value within `progressEvery`.',
};

/** Tells a handler to stop, and decides how its attempt ends. */
export async function stopHandler(
  parts: AttemptParts,
  run: HandlerRun,
  reason: StopReason,
  running: Promise<HandlerResult>,
  endsAt: number,
): Promise<HandlerResult> {
  const { input, ports, lease, keeper, stop, execution } = parts;
  const wasAcquiring = run.phase === 'acquiring';
  stop.fire(reason);
  ports.log.warn('handler_stopped', {
    reason,
    ...(reason === 'lease_expired' && LEASE_ADVICE),
  });
  // During a shutdown, wait until the handler finishes, because the job must not be released to another worker while it is
  // still running. It may commit until its lease ends, after which another worker can take the job anyway.
  const mustWait = reason === 'shutdown' && lease.finish !== 'committed';
  if (mustWait) execution.giveUp(reason, keeper.local.stopAt);
  const late = await (mustWait ? running : waitForHandler(parts, run, reason, running));
  if (late === undefined) stop.stillRunning = running;
  // If the job was suspended, ignore our reason for stopping it. Suspending a job ends its lease, so a concurrent heartbeat may
  // return `lease_lost` even though nothing went wrong.
  if (late?.kind === 'suspended') return late;
  if (reason === 'lease_lost') return { kind: reason };
  // Regardless of why we stopped the handler, discard its result if the abort signal may have cut its work short.
  const own = mayBeCutShort(parts, run) ? undefined : late;
  if (own?.kind === 'returned') return own;
  if (reason === 'shutdown') return own ?? SHUTTING_DOWN;
  if (reason === 'cancelled') return CANCELLED;
  // The handler never started, and waiting for a limit must not use up an attempt.
  if (wasAcquiring) return { kind: 'released', reason: 'The limit was not acquired in time.' };
  const { isCapped, timeout } = input.definition ?? {};
  // Check whether the handler timed out even though it had all the time that the host allows. 90% is close enough, because
  // startup uses some of that time. A handler that had less may still succeed in a retry with more time.
  const isAtCap =
    isCapped &&
    reason === 'run_deadline_exceeded' &&
    endsAt - Number(run.startedAt) >= 0.9 * 1000 * Number(toSeconds(timeout));
  // Fail permanently if no step finished. The job's declared `timeout` is longer than the host allows, so every retry would
  // time out too.
  if (isAtCap && !run.steps?.opened?.journal.hasProgress) {
    const message = `The host stops a job after ${timeout}, and no step finished in that time. ${CAP_ADVICE}`;
    stop.error = new PermanentError(message, { code: 'timeout_capped' });
    return failed('timeout_capped', message, 'permanent');
  }
  const decided =
    reason === 'run_deadline_exceeded' && run.steps?.opened?.scheduler.decideAtLimit();
  if (decided) return decided;
  stop.error = new TransientError(STOP_MESSAGES[reason], { code: reason });
  return failed(reason, STOP_MESSAGES[reason], 'transient');
}

/** Waits briefly for the handler after its signal is aborted. Returns its result, or undefined if it is still running. */
async function waitForHandler(
  { deps, keeper }: AttemptParts,
  run: HandlerRun,
  reason: StopReason,
  running: Promise<HandlerResult>,
): Promise<HandlerResult | undefined> {
  // Give the handler up to `ABORT_GRACE_MS` to stop, but leave time to report before the time limit or the lease ends. A late
  // report would count as a crash.
  const spareMs =
    reason === 'no_progress'
      ? keeper.local.marginMs / 2
      : Math.max(keeper.marginMs / 2, keeper.getHandlerDeadline() - deps.clock.now());
  const graceMs = Math.min(ABORT_GRACE_MS, spareMs);
  let waited = await waitAtMost(deps.timer, graceMs, () => running);
  // The handler is out of time, but it may just be waiting for a slow database write. If so, keep waiting, and leave only
  // enough time to report. Giving up could do harm in two ways:
  // - If the write is saving a result, finished work would run again.
  // - If it is saving a step's timeout error, the job could die before the handler gets to catch that error.
  const isStoring = run.phase === 'returned' || run.steps?.opened?.journal.writing;
  if (waited.kind !== 'value' && reason === 'run_deadline_exceeded' && isStoring) {
    const leftMs =
      Math.min(keeper.getRetryDeadline(), keeper.getHandlerDeadline()) - deps.clock.now();
    const waitMs = Math.max(keeper.marginMs / 2, leftMs);
    waited = await waitAtMost(deps.timer, waitMs, () => running);
  }
  return waited.kind === 'value' ? waited.value : undefined;
}

/**
 * Returns true if the handler had access to its abort signal, and so may have returned early with work unfinished. Always false
 * if a `runBatch` handler called `succeed` for this job.
 */
function mayBeCutShort({ input, stop }: AttemptParts, run: HandlerRun): boolean {
  const hasHeard = run.phase !== 'returned' && stop.listener !== 'nobody';
  return hasHeard && input.batchCall?.succeeded.has(input.job.job_id) !== true;
}
