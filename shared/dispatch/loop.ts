/**
 * The dispatcher and one worker in the same process: the loop behind `start` and `runDue`. It replaces the host's platform with
 * one that launches no invocation: a task runs here, a poke wakes the worker, and the wake-up timer is a `setTimeout`.
 */
import { waitAtMost } from '../lib/async.ts';
import { MIN_POLL_MS, TIMER_GAP_MS } from '../lib/limits.ts';
import type { DispatchDeps, Platform, Task } from './platform.ts';
import { createWorker, runTask } from './tasks.ts';
import type { SqlWorkerOptions } from './tasks.ts';

interface LoopOptions extends SqlWorkerOptions {
  /** Runs the dispatcher. Returns the latest time for the next poll, in local milliseconds. Must not reject. */
  readonly poll: (deps: DispatchDeps, stopping: AbortSignal) => Promise<number>;
  /** While it returns false, only the dispatcher wakes the worker. */
  readonly takesPokes?: () => boolean;
  /** Called with each time for which the dispatcher or a job sets the timer. */
  readonly onWakeAt?: (time: number) => void;
}

/** The loop begins with the first `platform.wakeAt` or `drain`. */
export function createLoop(outer: DispatchDeps, options: LoopOptions) {
  const { clock, timer } = outer;
  const { leaderWaitMs: _coarse, ...host } = outer.platform;
  const { detach = (run) => run() } = host;
  const stopping = new AbortController();

  const tasks = new Set<Promise<unknown>>();
  const waitUntil = (task: Promise<unknown>): void => {
    tasks.add(task);
    void task.then(() => tasks.delete(task));
  };

  // The timer runs one poll at a time, at the earliest time that was asked for.
  let next = Infinity;
  /** The earliest time of the next poll. Infinity: one is running. */
  let freeAt = 0;
  let cancel: (() => void) | undefined;
  const wakeAt = (time: number): void => {
    if (time < next) setTimer(time);
  };
  const setTimer = (time: number): void => {
    next = time;
    cancel?.();
    if (stopping.signal.aborted || freeAt === Infinity) return;
    const waitMs = Math.max(next, freeAt) - clock.now();
    cancel = timer.after(Math.max(waitMs, 0), () => waitUntil(poll()));
  };
  const poll = async (): Promise<void> => {
    cancel?.();
    next = freeAt = Infinity;
    const latest = await options.poll(deps, stopping.signal);
    freeAt = clock.now() + TIMER_GAP_MS;
    setTimer(Math.min(next, latest));
  };

  /** Only one relay and one maintenance task run at a time. True means that the task was launched again meanwhile. */
  const again = new Map<Task['task'], boolean>();
  const runAlone = async (task: Task): Promise<void> => {
    if (again.has(task.task)) return void again.set(task.task, true);
    do {
      again.set(task.task, false);
      await runTask(deps, task);
    } while (again.get(task.task) === true && !stopping.signal.aborted);
    again.delete(task.task);
  };
  const launch = async (launched: readonly Task[]): Promise<void> => {
    if (stopping.signal.aborted) return;
    for (const task of launched) {
      if (task.task !== 'work') waitUntil(runAlone(task));
      else if (options.takesPokes?.() !== false) worker.wake(task.queue);
    }
    // If a rate limit rejects the claim, the worker does not learn when to try again. A poll finds that out.
    wakeAt(clock.now() + MIN_POLL_MS);
  };

  const platform: Platform = {
    ...host,
    isProducerOnly: false,
    forward: undefined,
    waitUntil,
    // The worker fills its slots itself, so one poke or one due job per queue is enough. Polls get at most a tenth of the time.
    worker: {
      pauseFactor: 10,
      countPokes: () => 1,
      admitPokes: (_, wanted) => wanted,
      countWanted: () => 1,
      // Other processes send no hint when they free a slot, so the polls go on while any job is due.
      plan: (_, queues) => ({
        isBusy: queues.some(({ due }) => due > 0),
        retryAt: Infinity,
        start: async () => {
          for (const queue of queues) if (queue.startable > 0) worker.wake(queue.queue, queue);
          return [];
        },
      }),
    },
    launch: (launched) => detach(() => launch(launched)),
    wakeAt: async (time) => {
      options.onWakeAt?.(time);
      detach(() => wakeAt(time));
    },
  };
  const deps = { ...outer, platform };
  const worker = createWorker(deps, options);

  return {
    platform,
    /** Polls at once, and resolves when no job, task or poll runs. No poll may be running at the call. */
    drain: async () => {
      await poll();
      do await Promise.all(tasks).then(() => worker.idle());
      while (tasks.size > 0);
    },
    /** Stops the timer and the worker, and waits for what runs. */
    stop: async (timeoutMs: number) => {
      const endsAt = clock.now() + timeoutMs;
      stopping.abort();
      cancel?.();
      await worker.stop(timeoutMs);
      await waitAtMost(timer, endsAt - clock.now(), async () => {
        while (tasks.size > 0) await Promise.all(tasks);
      });
    },
  };
}
