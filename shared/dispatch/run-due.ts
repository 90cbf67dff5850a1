/** `jobs.runDue()`: the loop of `start` in the caller's own process, until nothing is due. */
import { checkEnvironment, ensureSchema } from '../database/schema.ts';
import { DEFAULT_CONCURRENCY } from '../lib/limits.ts';
import { delayMilliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';
import { nextPassAt, wake } from './dispatcher.ts';
import { setWakeTimer } from './wake-timer.ts';
import { createLoop } from './loop.ts';
import type { DispatchDeps, DispatchState } from './platform.ts';

export interface RunDueOptions {
  /** How many handlers run at the same time, 1 to 10,000. Default: `maxConcurrency` if you set it, or 10. */
  readonly concurrency?: number;
  /** Starts no new jobs after this much time. Running jobs may finish. Default: half of a serverless function's remaining time, otherwise no limit. */
  readonly stopAfter?: Duration;
}

/** The outcomes of the attempts in one `runDue` call. */
export interface RunDueResult {
  readonly succeeded: number;
  /** Attempts that failed. Their jobs are tried again later, are dead, or need a person. */
  readonly failed: number;
  /** Attempts that ended in another way, for example at a `sleep`. */
  readonly other: number;
  /** When to call `runDue` again, or undefined if nothing is scheduled. */
  readonly nextRunAt: Date | undefined;
}

/** One poll without a job is not enough to stop: it may have fired a schedule or woken a parent, which the next one runs. */
const QUIET_POLLS = 2;
/** The longest pause between two polls while jobs run. */
const POLL_MS = 2000;

/** @throws {LeaseholdError} if the database fails, is not migrated, or belongs to another environment */
export async function runDue(outer: DispatchDeps, options: RunDueOptions): Promise<RunDueResult> {
  const { clock, config } = outer;
  const { concurrency = config.maxConcurrency ?? DEFAULT_CONCURRENCY, stopAfter } = options;
  const deadline = outer.platform.deadline();
  const claimMs =
    stopAfter === undefined ? (deadline - clock.now()) / 2 : delayMilliseconds(stopAfter);
  const claimsUntil = clock.now() + claimMs;
  await ensureSchema(outer.sql, outer.schema);
  await checkEnvironment(outer);

  const errors: unknown[] = [];
  const counts = { succeeded: 0, failed: 0, other: 0 };
  let nextAt = Infinity;
  let quietPolls = 0;
  const dispatcher: DispatchState = { ...outer.dispatcher, tick: { state: 'due' } };
  const loop = createLoop(
    { ...outer, dispatcher },
    {
      concurrency,
      deadline,
      claimsUntil,
      poll: async (deps) => {
        nextAt = Infinity;
        // Throw only after the loop has stopped, so that no handler outlives this call.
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
    // Skip the recheck of a deploy, because its time would otherwise be returned as `nextRunAt`.
    if (dispatcher.tick.state === 'deploying')
      dispatcher.tick = { ...dispatcher.tick, state: 'done' };
    dispatcher.relay = undefined;
    await loop.drain();
  }
  await loop.stop(0); // Don't wait for handlers that have ignored their signal.
  if (errors.length > 0) throw errors[0];
  if (nextAt === Infinity) return { ...counts, nextRunAt: undefined };
  await setWakeTimer(outer, nextAt);
  return { ...counts, nextRunAt: new Date(nextAt) };
}
