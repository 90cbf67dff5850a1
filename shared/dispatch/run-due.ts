/** Implements `jobs.runDue()`, which runs the same loop as `start` in the caller's process until no more jobs are due. */
import { checkEnvironment, ensureSchema } from '../database/schema.ts';
import { DEFAULT_CONCURRENCY } from '../lib/limits.ts';
import { delayMilliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';
import { nextPassAt, wake } from './dispatcher.ts';
import { setWakeTimer } from './wake-timer.ts';
import { createLoop } from './loop.ts';
import { logProblems } from './maintenance.ts';
import type { DispatchDeps, DispatchState } from './platform.ts';

export interface RunDueOptions {
  /** Maximum number of handlers to run concurrently, from 1 to 10,000. Default: `maxConcurrency` if you set it, otherwise 10. */
  readonly concurrency?: number;
  /**
   * Stop starting jobs and sending outbox events after this much time. Those that have begun are allowed to finish. Default: half
   * of the remaining time in a serverless function, and no limit elsewhere.
   */
  readonly stopAfter?: Duration;
}

/** The outcomes of the attempts in one `runDue` call. */
export interface RunDueResult {
  readonly succeeded: number;
  /** Number of attempts that failed. Each of these jobs will be retried later, is dead, or needs a person. */
  readonly failed: number;
  /** Number of attempts that neither succeeded nor failed, for example because the job reached a `sleep`. */
  readonly other: number;
  /** When to call `runDue` again, or undefined if nothing is scheduled. */
  readonly nextRunAt: Date | undefined;
}

/**
 * Stop after this many consecutive polls that run no jobs. One isn't enough, because a poll may fire a schedule or wake a parent
 * job, and that job doesn't run until the next poll.
 */
const QUIET_POLLS = 2;
/** Maximum interval between polls while jobs are running. */
const POLL_MS = 2000;

/** @throws {LeaseholdError} if the database fails, hasn't been migrated, or belongs to another environment */
export async function runDue(outer: DispatchDeps, options: RunDueOptions): Promise<RunDueResult> {
  const { clock, config } = outer;
  const { concurrency = config.maxConcurrency ?? DEFAULT_CONCURRENCY, stopAfter } = options;
  const deadline = outer.platform.deadline();
  const claimMs =
    stopAfter === undefined ? (deadline - clock.now()) / 2 : delayMilliseconds(stopAfter);
  const claimsUntil = clock.now() + claimMs;
  await ensureSchema(outer.sql, outer.schema);
  await checkEnvironment(outer).catch(async (error: unknown) => {
    // Wait for the alert about a copy, because the caller's process may end with this error.
    const alerts: Promise<unknown>[] = [];
    const platform = {
      ...outer.platform,
      waitUntil: (alert: Promise<unknown>) => void alerts.push(alert),
    };
    await outer.watchProblems?.({ ...outer, platform }, { error });
    await Promise.allSettled(alerts);
    throw error;
  });

  const errors: unknown[] = [];
  const counts = { succeeded: 0, failed: 0, other: 0 };
  let nextAt = Infinity;
  let quietPolls = 0;
  const dispatcher: DispatchState = {
    ...outer.dispatcher,
    tick: { state: 'due' },
    isCatchingUp: true,
  };
  const loop = createLoop(
    { ...outer, dispatcher },
    {
      concurrency,
      deadline,
      claimsUntil,
      maxSteps: outer.platform.maxSteps,
      // A second worker would spend the host's budget of steps a second time.
      hasEndpointSlots: (options.concurrency ?? outer.platform.maxSteps) === undefined,
      poll: async (deps) => {
        nextAt = Infinity;
        // Collect errors and throw after the loop has stopped, so that no handler outlives this call.
        await wake(deps).catch((error: unknown) => errors.push(error));
        return nextPassAt(dispatcher.activity, clock.now(), POLL_MS);
      },
      onWakeAt: (time) => (nextAt = Math.min(nextAt, time)),
      onClaimError: (error) => errors.push(error),
      onEnd: (_, { outcome }) => {
        const hasFailed = outcome === 'retrying' || outcome === 'dead' || outcome === 'escalated';
        counts[hasFailed ? 'failed' : outcome === 'succeeded' ? outcome : 'other'] += 1;
        if (outcome !== 'released') quietPolls = 0;
      },
    },
  );
  while (quietPolls < QUIET_POLLS && errors.length === 0) {
    quietPolls += 1;
    // After a deploy, the dispatcher schedules an extra wake-up for itself. Cancel it, or `nextRunAt` would return that time even
    // though no job may be due then.
    if (dispatcher.tick.state === 'deploying')
      dispatcher.tick = { ...dispatcher.tick, state: 'done' };
    dispatcher.relay = undefined;
    await loop.drain();
  }
  await loop.stop(0); // Don't wait for handlers that ignored their abort signal.
  if (errors.length > 0) throw errors[0];
  await logProblems(outer);
  if (nextAt === Infinity) return { ...counts, nextRunAt: undefined };
  await setWakeTimer(outer, nextAt);
  return { ...counts, nextRunAt: new Date(nextAt) };
}
