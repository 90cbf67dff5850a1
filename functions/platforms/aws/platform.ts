/**
 * How jobs start on Lambda. Each task is one asynchronous invocation of the function whose handler is `work`. IAM decides who
 * may invoke it, so the events are not signed.
 *
 * - **The timer.** EventBridge Scheduler is up to a minute late. So for a time within `LEADER_WAIT_MS`, a dispatcher is invoked at
 *   once and waits for it as the leader. Without Scheduler, the regular schedule finds what falls due later.
 * - **Loops.** Lambda drops an event after about 16 invocations in one chain, and tells only the account's owner. So each event
 *   counts its depth in the chain. Unless the function allows loops, a long chain ends here, and the timer starts the next.
 * - **The quota.** The app's own functions share it with the workers, so these get only a part.
 */
import * as z from 'zod';

import type { DispatchDeps, Platform } from '../../../shared/dispatch/platform.ts';
import { inParallel } from '../../../shared/lib/async.ts';
import type { Config } from '../../../shared/lib/config.ts';
import { DEFAULT_MAX_CONCURRENCY } from '../../../shared/lib/limits.ts';
import type { LambdaSettings } from './settings.ts';

const LEADER_WAIT_MS = 10_000;
/** The longest chain. It leaves two to spare, because AWS says "approximately 16". */
const MAX_DEPTH = 14;
/** Times for Scheduler are rounded up to this, so that many requests share one schedule. */
const GRID_MS = 10_000;
/** A schedule in the past may never run, and the request itself takes some time. */
const LEAD_MS = 5000;
/** One container invokes about one dispatcher in this time, however many commits it makes. */
const COALESCE_MS = 250;
/** Fewer than the 50 sockets of a client of AWS. */
const INVOKES_AT_ONCE = 25;
/** The workers' part of the account's quota. Dispatchers come on top: the leader, and others for a moment. */
const WORKERS_SHARE = 0.4;

const depth = z.int().min(1).default(1);
/** The `name` of the app. A tick without one is for all apps. */
const app = z.string().optional();
const ownEvent = z.union([
  z.object({
    leasehold: z.literal('work'),
    queue: z.string(),
    launch_id: z.uuid().optional(),
    watchdog_at: z.number().optional(),
    app,
    depth,
  }),
  z.object({
    leasehold: z.enum(['relay', 'maintenance', 'wake', 'tick']),
    delay_ms: z.int().min(0).max(COALESCE_MS).default(0),
    app,
    depth,
  }),
]);
/** Sent by EventBridge when a schedule or rule has no input of its own. */
const scheduledEvent = z.object({
  source: z.enum(['aws.scheduler', 'aws.events']),
  'detail-type': z.literal('Scheduled Event'),
});

/** An event that is not a request. */
export type WorkEvent = z.infer<typeof ownEvent>;

/** Returns undefined for an event of an unknown shape. */
export function parseWorkEvent(event: unknown): WorkEvent | undefined {
  const isScheduled = scheduledEvent.safeParse(event).success;
  return ownEvent.safeParse(isScheduled ? { leasehold: 'tick' } : event).data;
}

/** Lowers `maxConcurrency` to the workers' part of the quota. In a small account, producers leave all launches to the dispatcher. */
export function fitIntoQuota(config: Config, quota: number): Config {
  const most = Math.max(1, Math.floor(quota * WORKERS_SHARE));
  const fits = (config.maxConcurrency ?? DEFAULT_MAX_CONCURRENCY) <= most;
  return {
    ...config,
    maxConcurrency: fits ? config.maxConcurrency : most,
    insertPokes: config.insertPokes && most >= DEFAULT_MAX_CONCURRENCY,
  };
}

type Launcher = Pick<
  Platform,
  'launch' | 'wakeAt' | 'leaderWaitMs' | 'maxWakingWorkers' | 'sweepMs'
>;

/**
 * Returns the function that creates the launcher of one invocation. What the container remembers between them only spares
 * requests, and may be lost.
 */
export function createLaunchers(
  { workerFunction, allowsLoops, schedule, quota }: LambdaSettings,
  { clock, config, log }: Pick<DispatchDeps, 'clock' | 'config' | 'log'>,
  name?: string,
): (event?: WorkEvent) => Launcher {
  /** The last schedule that this container has created. */
  let scheduledAt = 0;
  /** The last dispatcher that this container has invoked, and the time after which that one polls. */
  let invoked = { pollsAt: 0, sent: Promise.resolve() };

  return (event) => {
    const next = (event?.depth ?? 0) + 1;
    const room = allowsLoops ? Infinity : MAX_DEPTH - next;
    // A dispatcher always asks Scheduler again, so that it replaces a schedule that got lost.
    if (event?.leasehold === 'wake' || event?.leasehold === 'tick') scheduledAt = 0;

    const invoke = async (fields: object): Promise<void> => {
      const { invokeFunction } = await import('./invoke.ts');
      await invokeFunction(workerFunction, { ...fields, app: name, depth: next });
    };
    /** The first call starts a dispatcher at once. One that follows closely starts another, which waits for all further ones. */
    const invokeDispatcher = (): Promise<void> => {
      const now = clock.now();
      if (now < invoked.pollsAt) return invoked.sent;
      const delayMs = now < invoked.pollsAt + COALESCE_MS ? COALESCE_MS : 0;
      const sent = invoke({ leasehold: 'wake', delay_ms: delayMs }).catch((error: unknown) => {
        invoked.pollsAt = 0;
        throw error;
      });
      invoked = { pollsAt: now + delayMs, sent };
      return sent;
    };
    const askScheduler = async (time: number): Promise<void> => {
      if (schedule === undefined || !config.timedWakes) return;
      const now = clock.now();
      const at = Math.ceil(Math.max(time, now + LEAD_MS) / GRID_MS) * GRID_MS;
      if (at === scheduledAt) return;
      await schedule(at, name);
      scheduledAt = at;
    };
    const endChain = (time: number): Promise<void> => {
      log.warn('loop_limit_reached', {
        advice:
          'Set RecursiveLoop and LEASEHOLD_RECURSIVE_LOOP to Allow. Otherwise, jobs have to wait for the timer.',
      });
      return askScheduler(time);
    };

    return {
      leaderWaitMs: LEADER_WAIT_MS,
      sweepMs: config.safetySweepMs,
      // The chain needs room for the next dispatcher, and for its workers. And if all workers end at once, the quota must
      // hold them, a dispatcher for each, and their successors.
      maxWakingWorkers: room < 2 || !config.timedWakes ? 0 : quota / 3,
      launch: async (tasks) => {
        if (room < 0) return await endChain(clock.now());
        const errors: unknown[] = [];
        await inParallel(tasks, INVOKES_AT_ONCE, async ({ task, ...fields }) => {
          // The SDK has tried three times, so further requests would only add to the throttling.
          if (errors.length > 0) return;
          await invoke({ leasehold: task, ...fields }).catch((error: unknown) =>
            errors.push(error),
          );
        });
        if (errors.length > 0) throw errors[0];
      },
      wakeAt: (time) => {
        if (!config.timedWakes) return Promise.resolve();
        if (time > clock.now() + LEADER_WAIT_MS) return askScheduler(time);
        // The dispatcher's workers are one level deeper in the chain, so it needs room for one more.
        return room < 1 ? endChain(time) : invokeDispatcher();
      },
    };
  };
}
