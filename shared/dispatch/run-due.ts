/** `jobs.runDue()`: the dispatcher and a worker in the caller's own process, until nothing is due. */
import { checkEnvironment, ensureSchema } from '../database/schema.ts';
import { DEFAULT_CONCURRENCY } from '../lib/limits.ts';
import { delayMilliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';
import { dispatch, setClock, tick } from './dispatcher.ts';
import type { DispatchDeps, Platform } from './platform.ts';
import { createWorker, runTask } from './tasks.ts';

export interface RunDueOptions {
  /** How many handlers run at the same time, 1 to 10,000. Default: `maxConcurrency` if you set it, or 10. */
  readonly concurrency?: number;
  /** Begins no job after this time. Those that run may finish. Default: half of the time that a function has left, or no limit. */
  readonly stopAfter?: Duration;
}

/** How the attempts of one `runDue` have ended. */
export interface RunDueResult {
  readonly succeeded: number;
  /** Attempts that failed. Their jobs are tried again later, are dead, or need a person. */
  readonly failed: number;
  /** Attempts that ended in another way, for example at a `sleep`. */
  readonly other: number;
  /** When to call again. Undefined: no job and no schedule waits for a time. */
  readonly nextRunAt: Date | undefined;
}

/** A poll may only make jobs due, by firing a schedule or waking a parent. The next one then runs them. */
const QUIET_POLLS = 2;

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

  const tasks: Promise<unknown>[] = [];
  const errors: unknown[] = [];
  const counts = { succeeded: 0, failed: 0, other: 0 };
  let nextAt = Infinity;
  let quietPolls = 0;
  const { stayMs: _coarse, ...exact } = outer.platform;
  const platform: Platform = {
    ...exact,
    forward: undefined,
    waitUntil: (task) => void tasks.push(task),
    worker: { wake: (queue, hints) => worker.wake(queue, hints) },
    launch: async (launched) => {
      for (const task of launched) {
        if (task.task === 'work') worker.wake(task.queue);
        else tasks.push(runTask(deps, task));
      }
    },
    wakeAt: async (time) => void (nextAt = Math.min(nextAt, time)),
  };
  const deps = { ...outer, platform, dispatcher: { ...outer.dispatcher, relayedAt: 0 } };
  const worker = createWorker(deps, {
    concurrency,
    deadline,
    claimsUntil,
    onClaimError: (error) => errors.push(error),
    onEnd: (_, { outcome }) => {
      const hasFailed = outcome === 'retrying' || outcome === 'dead' || outcome === 'escalated';
      counts[hasFailed ? 'failed' : outcome === 'succeeded' ? outcome : 'other'] += 1;
      if (outcome !== 'released') quietPolls = 0;
    },
  });
  for (let poll = tick; quietPolls < QUIET_POLLS && errors.length === 0; poll = dispatch) {
    nextAt = Infinity;
    quietPolls += 1;
    // Also after a failed poll, no handler may outlive this call.
    await poll(deps).catch((error: unknown) => errors.push(error));
    do await Promise.all([worker.idle(), ...tasks.splice(0)]).then(() => worker.idle());
    while (tasks.length > 0);
    deps.dispatcher.recheckAt = Infinity;
    deps.dispatcher.relayedAt = 0;
  }
  await worker.stop(0); // Don't wait for handlers that have ignored their signal.
  if (errors.length > 0) throw errors[0];
  if (nextAt === Infinity) return { ...counts, nextRunAt: undefined };
  await setClock(outer, nextAt);
  return { ...counts, nextRunAt: new Date(nextAt) };
}
