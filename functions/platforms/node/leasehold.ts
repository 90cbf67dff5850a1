/**
 * `leasehold()` for a process that stays alive. It can add jobs and serve the board at once.
 *
 * `start` adds a worker and a clock. The process wakes the worker for its own jobs. The clock runs the dispatcher for all others:
 * at their due times, when another process calls `POST /v1/wake`, and as a poll. A process without a worker can hand its wake-ups
 * to another one (`wake-url.ts`).
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { hostname } from 'node:os';

import { isDatabaseDown } from '../../../shared/database/errors.ts';
import { ensureSchema, reportMismatch } from '../../../shared/database/schema.ts';
import { GONE_AFTER_SECONDS } from '../../../shared/dispatch/declarations.ts';
import { getPollInterval, wake } from '../../../shared/dispatch/dispatcher.ts';
import type { DispatchDeps, Platform, Task } from '../../../shared/dispatch/platform.ts';
import { createWorker, runTask } from '../../../shared/dispatch/tasks.ts';
import { createFeedHub } from '../../../shared/history/feed.ts';
import type { Job } from '../../../shared/jobs/define-job.ts';
import { explainMissingTables } from '../../../shared/jobs/enqueue.ts';
import type { TimeLimit } from '../../../shared/jobs/registry.ts';
import { waitAtMost } from '../../../shared/lib/async.ts';
import type { Config } from '../../../shared/lib/config.ts';
import { errorFields, getErrorCode } from '../../../shared/lib/errors.ts';
import {
  FAILED_TICK_MS,
  FEED_PACE_MS,
  MAX_CONCURRENCY,
  MIN_POLL_MS,
  RING_GAP_MS,
} from '../../../shared/lib/limits.ts';
import type { WaitPorts } from '../../../shared/lib/ports.ts';
import { milliseconds } from '../../../shared/lib/time.ts';
import type { Duration } from '../../../shared/lib/time.ts';
import { AT_ROOT, mountedRequest, parseMount } from '../../http/mount.ts';
import type { Jobs } from '../../jobs.ts';
import { checkCount, createCore, getWorkerName, isDevelopment, lazy } from '../../leasehold.ts';
import type { Runtime } from '../../leasehold.ts';
import type { LeaseholdOptions } from '../../options.ts';
import { nodeOutbound } from './outbound.ts';
import { openPool } from './pg.ts';
import type { PgPool } from './pg.ts';
import { createForward, FORWARDED } from './wake-url.ts';

/**
 * Runs jobs in a server process: Node, Bun or Deno.
 *
 * @example
 * export const jobs = leasehold({ jobs: [sendWelcome] });
 * await jobs.start();
 */
export function leasehold<const List extends readonly Job[]>(
  options: NodeOptions<List>,
): NodeJobs<List> {
  return createNodeJobs(options);
}

export interface NodeOptions<
  List extends readonly Job[] = readonly Job[],
> extends LeaseholdOptions<List> {
  /** A `Pool` of `pg`. Default: a new one for `process.env.DATABASE_URL`. */
  readonly database?: PgPool;
  /**
   * Where the jobs run: the URL of Leasehold in a worker process or on another host, such as `http://worker:3000/leasehold`.
   * A process that has not called `start` calls it after each commit. Both need the same `LEASEHOLD_AUTH_SECRET`.
   */
  readonly wakeUrl?: string | undefined;
}

export interface NodeJobs<List extends readonly Job[] = readonly Job[]> extends Jobs<List> {
  /**
   * Runs jobs in this process until `stop`. Without it, this process only adds jobs, and others run them. If the database is
   * away, it resolves within 5 s and keeps trying. A second call returns the same worker.
   *
   * @throws {LeaseholdError} `config_invalid` for a wrong option, `schema_mismatch` if the database is not migrated
   */
  start(options?: StartOptions): Promise<Running>;
  /** Serves the board and the HTTP API: a handler for web-standard requests under `path`. */
  fetch(request: Request): Promise<Response>;
}

/** A host that runs Node, but may freeze or end the process. */
interface NodeHost {
  readonly timeLimit?: TimeLimit | undefined;
  /** Replaces parts of the platform for the current invocation, unless `start` runs a worker. */
  platform(config: Config): Partial<Platform>;
}

/** Creates what `leasehold()` returns in Node, and `deps` for a host that has more ways in. */
export function createNodeJobs<const List extends readonly Job[]>(
  options: NodeOptions<List>,
  host?: NodeHost,
): NodeJobs<List> & { deps(): Promise<DispatchDeps> } {
  const { path = '/leasehold', wakeUrl } = options;
  let worker: ProcessWorker | undefined;
  let starting: Promise<Running> | undefined;
  let stopping: Promise<void> | undefined;

  const core = createCore(options, {
    // Also at the root, a proxy may have ended TLS. So a process can never insist on https.
    mount: parseMount(path) ?? AT_ROOT,
    getInvocation: async () => {
      const { runtime, idle } = await getProcess();
      const parts = worker?.platform ?? host?.platform(runtime.config);
      return { runtime, platform: { ...idle, ...parts } };
    },
  });
  const getProcess = lazy(async (): Promise<{ runtime: Runtime; idle: Platform }> => {
    const runtime = core.createRuntime({
      env: process.env,
      sql: await openPool(options.database, core.log),
      outbound: nodeOutbound,
      timeLimit: host?.timeLimit,
      defaultEnvironment: 'development', // as is usual without NODE_ENV
    });
    // Without a worker, this process starts nothing itself.
    const idle: Platform = {
      workerName: getWorkerName(`${hostname()}/${process.pid}`, options, process.env),
      deadline: () => Infinity,
      detach,
      recovered: { last: 0, others: 0 },
      waitUntil: () => undefined,
      launch: async () => undefined,
      wakeAt: async () => undefined,
      feed: createFeedHub(runtime.ports, { polls: () => worker?.pollsOften !== true }),
      ...(wakeUrl && { forward: createForward(wakeUrl, runtime.config, runtime.ports.log) }),
    };
    return { runtime, idle };
  });

  const start = async (startOptions: StartOptions): Promise<Running> => {
    await stopping?.catch(() => undefined);
    const { runtime, idle } = await getProcess();
    const deps = runtime.createDeps(idle);
    const started = await startWorker(deps, startOptions);
    worker = started;
    return {
      stop: async ({ timeout = '10 s' } = {}) => {
        const timeoutMs = milliseconds(timeout);
        if (worker === started) {
          worker = starting = undefined;
          deps.feed.changed(); // Open streams start to poll.
          stopping = started.stop(timeoutMs);
        }
        await stopping;
      },
    };
  };
  return {
    ...core.jobs,
    deps: core.getDeps,
    fetch: async (request) =>
      wakeUrl && worker === undefined && request.headers.has(FORWARDED)
        ? new Response('This process runs no jobs.', { status: 503 })
        : await core.serve(mountedRequest(request, path)),
    start: (startOptions = {}) =>
      (starting ??= start(startOptions).catch((error: unknown) => {
        starting = undefined;
        throw error;
      })),
  };
}

export interface StartOptions {
  /**
   * How many handlers run at the same time in this process, 1 to 10,000. One that ignores its `signal` keeps its slot for 30 s
   * more. Default: `maxConcurrency` if you set it, or 10.
   */
  readonly concurrency?: number;
  /**
   * The longest pause between two polls for jobs of other processes. After work, the process polls every 100 ms, and then
   * slows down. With `false` it polls once an hour, so that an idle database can sleep. Default: `'2 s'`.
   */
  readonly pollInterval?: Duration | false;
}

export interface Running {
  /**
   * Begins no further job or step, and waits for running handlers. Their `signal` fires 1 s before `timeout` is over (default:
   * `'10 s'`). A job whose handler then ends goes back without spending an attempt. One that still runs keeps its lease.
   */
  stop(options?: { readonly timeout?: Duration }): Promise<void>;
}

interface ProcessWorker {
  stop(timeoutMs: number): Promise<void>;
  /** The platform of the process while its worker runs. */
  readonly platform: Platform;
  /** Whether its polls notice the changes of all processes in time for the live feed. */
  readonly pollsOften: boolean;
}

const DEFAULT_CONCURRENCY = 10;
/** `start` waits this long for the database, and then leaves it to the clock. */
const START_MS = 5000;
const SIGN_OFF_MS = 1000;
const TICK_MS = 60_000;
const DAY_MS = 86_400_000;

/** Runs a function in the context in which Leasehold was imported. So it sees no `AsyncLocalStorage` of a request. */
const detach = AsyncLocalStorage.snapshot();

/** @throws {LeaseholdError} for a wrong option, missing tables or a wrong login; never because the database is away */
function startWorker(idle: DispatchDeps, options: StartOptions): Promise<ProcessWorker> {
  return detach(createProcessWorker, idle, options);
}

async function createProcessWorker(
  idle: DispatchDeps,
  options: StartOptions,
): Promise<ProcessWorker> {
  const { config, clock, timer, declared } = idle;
  const { pollInterval = '2 s' } = options;
  const concurrency =
    checkCount('concurrency', options.concurrency, MAX_CONCURRENCY) ??
    config.maxConcurrency ??
    DEFAULT_CONCURRENCY;
  const pollMs = pollInterval === false ? undefined : milliseconds(pollInterval);
  const tickMs = TICK_MS + (pollMs ?? config.safetySweepMs ?? DAY_MS);
  const declarer = {
    process: idle.ids.uuidv7(),
    // In development, each edit ends the old process without a word.
    seconds: isDevelopment(process.env) ? 0 : Math.ceil(tickMs / 1000) + GONE_AFTER_SECONDS,
  };
  // Until the schema is checked and the limits of the code are written, only the dispatcher wakes the worker.
  let isPrepared = await prepare(idle, declarer);

  const tasks = new Set<Promise<unknown>>();
  const waitUntil = (task: Promise<unknown>): void => {
    tasks.add(task);
    void task.then(() => tasks.delete(task));
  };
  /** The relay and the upkeep run once at a time. True: it was launched again meanwhile. */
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
      else if (isPrepared) worker.wake(task.queue);
    }
    // A limit of the queue may hold its jobs back, and only the dispatcher knows until when.
    wakeAt(clock.now() + MIN_POLL_MS);
  };
  const platform: Platform = {
    ...idle.platform,
    forward: undefined,
    declarer,
    waitUntil,
    worker: { wake: (queue, hints) => worker.wake(queue, hints) },
    launch: (launched) => detach(launch, launched),
    wakeAt: async (time) => detach(wakeAt, time),
  };
  const deps = { ...idle, platform };
  const stopping = new AbortController();
  const worker = createWorker(deps, { concurrency, defer: setImmediate });
  const wakeAt = createClock(deps, stopping.signal, (hasWorked) => {
    isPrepared ||= hasWorked;
    return pollMs === undefined
      ? (config.safetySweepMs ?? Infinity)
      : getPollInterval(deps, pollMs);
  });
  // The first claims need not wait for the first tick.
  if (isPrepared) for (const queue of idle.handlers.queues) worker.wake(queue);
  wakeAt(0);

  return {
    platform,
    pollsOften: pollMs !== undefined && pollMs <= FEED_PACE_MS,
    stop: async (timeoutMs) => {
      const endsAt = clock.now() + timeoutMs;
      stopping.abort();
      await worker.stop(endsAt - clock.now());
      await waitAtMost(timer, endsAt - clock.now(), async () => {
        while (tasks.size > 0) await Promise.all(tasks);
      });
      // If this is lost, the process counts as gone some minutes later.
      await waitAtMost(timer, SIGN_OFF_MS, async () => {
        await declared?.apply(idle, { ...declarer, seconds: null });
      });
    },
  };
}

/** Checks the schema, and writes the schedules and limits of the code. Returns false if the clock has to try again. */
async function prepare(
  deps: Pick<DispatchDeps, 'sql' | 'schema' | 'declared' | 'environment' | keyof WaitPorts>,
  declarer: Platform['declarer'],
): Promise<boolean> {
  const done = await waitAtMost(deps.timer, START_MS, async () => {
    await explainMissingTables(ensureSchema(deps.sql, deps.schema));
    await deps.declared?.apply(deps, declarer);
  });
  if (done.kind === 'error' && !isAway(done.error)) reportMismatch(deps, done.error);
  return done.kind === 'value';
}

function isAway(error: unknown): boolean {
  return getErrorCode(error) === 'database_unavailable' || isDatabaseDown(error);
}

/**
 * Returns the function that sets the clock. The clock runs one dispatcher at a time, at the earliest time that was asked for.
 *
 * @param getPauseMs called after each run, with whether it succeeded. Returns the longest pause before the next one
 */
function createClock(
  deps: DispatchDeps,
  stopping: AbortSignal,
  getPauseMs: (hasWorked: boolean) => number,
): (time: number) => void {
  const { clock, timer, log, dispatcher } = deps;
  let next = Infinity;
  /** The earliest time of the next run. Infinity: one is running. */
  let freeAt = 0;
  let cancel: (() => void) | undefined;
  let failures = 0;
  let retryAt = Infinity;
  stopping.addEventListener('abort', () => cancel?.());

  const setTimer = (): void => {
    cancel?.();
    if (stopping.aborted || freeAt === Infinity) return;
    const waitMs = Math.max(next, freeAt) - clock.now();
    cancel = timer.after(Math.max(waitMs, 0), () => deps.platform.waitUntil(run()));
  };
  const run = async (): Promise<void> => {
    next = freeAt = Infinity;
    // Polls go on after a failure. But the tick is repeated, and logged, with a backoff.
    const isRetry = clock.now() >= retryAt;
    if (isRetry) [retryAt, dispatcher.tickAt] = [Infinity, 0];
    let hasWorked = true;
    await wake(deps, stopping).catch((error: unknown) => {
      hasWorked = false;
      if (retryAt < Infinity || stopping.aborted) return;
      failures = isRetry ? failures + 1 : 0;
      retryAt = clock.now() + Math.min(FAILED_TICK_MS * 2 ** failures, TICK_MS);
      // The driver logs an outage itself.
      if (getErrorCode(error) !== 'database_unavailable')
        log.error('poll_failed', errorFields(error));
    });
    next = Math.min(next, retryAt, clock.now() + getPauseMs(hasWorked));
    freeAt = clock.now() + RING_GAP_MS;
    setTimer();
  };
  return (time) => {
    if (time >= next) return;
    next = time;
    setTimer();
  };
}
