/**
 * The *resident* worker is that of a long-running process. The process wakes it for the jobs that it adds itself. The
 * dispatcher finds all others: at their due times, when another process calls `POST /v1/wake`, and by polling.
 *
 * A dev server evaluates the app's code again after each edit, and so calls `leasehold()` again in the same process. Copies with
 * the same `name` and a common job type count as versions of one app. Only the newest runs a worker, and older ones use that.
 * `apps.ts` rejects such a copy if it has another database.
 */
import { callSql } from '../../shared/database/call-sql.ts';
import { ensureSchema, reportMismatch } from '../../shared/database/schema.ts';
import { GONE_AFTER_SECONDS } from '../../shared/dispatch/declarations.ts';
import { createLoop } from '../../shared/dispatch/loop.ts';
import type { DispatchDeps, Platform } from '../../shared/dispatch/platform.ts';
import { createLazyFeed } from '../../shared/history/log.ts';
import { createEnqueueTogether } from '../../shared/jobs/enqueue-together.ts';
import { explainMissingTables } from '../../shared/jobs/enqueue.ts';
import { waitAtMost } from '../../shared/lib/async.ts';
import { checkKnownOptions, errorFields, getErrorCode } from '../../shared/lib/errors.ts';
import { DEFAULT_CONCURRENCY, FEED_PACE_MS, MAX_CONCURRENCY } from '../../shared/lib/limits.ts';
import type { Logger } from '../../shared/lib/ports.ts';
import { checkCount, settingError } from '../../shared/lib/settings.ts';
import { milliseconds } from '../../shared/lib/time.ts';
import type { Duration } from '../../shared/lib/time.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';
import type { Runtime } from './leasehold.ts';
import type { LeaseholdOptions } from './options.ts';

export interface StartOptions {
  /**
   * How many handlers run at the same time in this process, 1 to 10,000. A handler that ignores its `signal` keeps its slot for another
   * 30 s. Default: the sum of `queues`, or `maxConcurrency`, or 10.
   */
  readonly concurrency?: number;
  /**
   * The queues that this process runs, and how many jobs from each may run at once, 1 to 10,000: `{ mail: 10, export: 2 }`. With `{}`,
   * no worker starts. Default: all queues share all slots.
   */
  readonly queues?: Readonly<Record<string, number>>;
  /**
   * The longest interval between polls for jobs that other processes added. After running a job, the process polls every 100 ms, and
   * then slows down. With `false` it polls once an hour, so that an idle database can sleep. Default: `'2 s'`.
   */
  readonly pollInterval?: Duration | false;
}

export interface Running {
  /**
   * Shuts down gracefully: starts no more jobs or steps, and waits for running handlers. Their `signal` fires 1 s before `timeout`
   * (default: `'10 s'`). If a handler stops in time, its job returns to the queue without spending an attempt. Otherwise the job keeps
   * its lease.
   */
  stop(options?: { readonly timeout?: Duration }): Promise<void>;
}

interface ResidentHost {
  /** The ports of this process, with a platform that starts nothing. */
  readonly getIdleDeps: () => Promise<DispatchDeps>;
  readonly log: Logger;
  /** Whether a dev server runs the app, which may reload it, or kill it without a shutdown. */
  readonly isDev: boolean;
  /** Runs a function after all that is ready to run now. */
  readonly defer: (run: () => void) => void;
}

export interface Resident {
  /** A second call returns the same worker. */
  start(this: void, options?: StartOptions): Promise<Running>;
  /** The same in the background, where the app has not asked for a worker. A failure is logged. */
  startSoon(): void;
  /** Undefined: no worker runs. */
  getWorker(): Pick<ProcessWorker, 'platform' | 'pollsOften'> | undefined;
}

/** The part of a process that one copy of the app has. */
interface Copy extends Resident {
  /** Stops the worker, if there is one. */
  stop(timeoutMs: number): Promise<void>;
}

/** What the versions of one app share. */
interface Versions {
  readonly name: string | undefined;
  types: readonly string[];
  newest: Copy;
  /** Those of the latest `start`. Undefined: no worker is wanted. */
  options?: StartOptions | undefined;
}

/** After a hot reload, running jobs get this long to finish with their old code. */
const RELOAD_STOP_MS = 15 * 60_000;
const VERSIONS = Symbol.for('leasehold.v1.versions');

/** Creates the worker of one `leasehold()`. After a hot reload, it takes over from that of the earlier version. */
export function createResident({ name, jobs }: LeaseholdOptions, host: ResidentHost): Resident {
  let worker: ProcessWorker | undefined;
  let starting: Promise<Running> | undefined;
  let stopping: Promise<void> | undefined;
  let firstQueues: string | undefined;

  const start = async (options: StartOptions): Promise<Running> => {
    await stopping?.catch(() => undefined);
    const idle = await host.getIdleDeps();
    const { detach = (run) => run() } = idle.platform;
    const started = (worker = await detach(() => createProcessWorker(idle, options, host)));
    return {
      stop: async ({ timeout = '10 s' } = {}) => {
        const timeoutMs = milliseconds(timeout);
        const isCurrent = worker === started || versions.newest !== copy;
        if (isCurrent) versions.options = undefined;
        await (isCurrent ? versions.newest.stop(timeoutMs) : stopping);
      },
    };
  };
  const copy: Copy = {
    getWorker: () => worker,
    start: (options = versions.options ?? {}) => {
      if (starting === undefined) versions.options = options;
      return (starting ??= start(options).catch((error: unknown) => {
        starting = undefined;
        throw error;
      }));
    },
    startSoon: () => {
      if (starting !== undefined) return;
      copy.start().catch((error: unknown) => host.log.error('start_failed', errorFields(error)));
    },
    stop: async (timeoutMs) => {
      if (worker === undefined) await starting?.catch(() => undefined);
      const running = worker;
      if (running !== undefined) {
        worker = starting = undefined;
        running.platform.feed.changed(); // Open streams start to poll.
        stopping = running.stop(timeoutMs);
      }
      await stopping;
    },
  };

  const types = jobs.map(({ type }) => type);
  const apps = host.isDev ? ((globalThis as Record<symbol, Versions[]>)[VERSIONS] ??= []) : [];
  const earlier = apps.find(
    (app) => app.name === name && app.types.some((type) => types.includes(type)),
  );
  const versions: Versions = earlier ?? { name, types, newest: copy };
  if (earlier === undefined) apps.push(versions);
  else {
    void earlier.newest.stop(RELOAD_STOP_MS);
    Object.assign(earlier, { types, newest: copy });
    // The new code may not call `start` again. If it does, its options count.
    webTimer.after(0, () => versions.options && versions.newest.startSoon());
  }
  return {
    start: async (options) => {
      checkKnownOptions('start', options ?? {}, ['concurrency', 'queues', 'pollInterval']);
      // Other libraries have one worker per queue. Here, the queues of a second call would never run.
      const asked = JSON.stringify(options?.queues ?? null);
      if (asked === '{}' && starting === undefined) return { stop: async () => undefined };
      if (starting === undefined || firstQueues === undefined) firstQueues = asked;
      else if (asked !== firstQueues)
        throw settingError(
          'queues',
          'differs from the first call to start: list all queues in one call',
        );
      return await versions.newest.start(options);
    },
    startSoon: () => versions.newest.startSoon(),
    getWorker: () => versions.newest.getWorker(),
  };
}

/**
 * Creates the platform of a process without a worker. It starts nothing.
 *
 * @param polls whether open streams must poll, because no worker tells them of changes
 */
export function createIdlePlatform(
  { ports }: Runtime,
  workerName: string,
  polls = (): boolean => true,
): Platform {
  return {
    workerName,
    deadline: () => Infinity,
    recovered: { last: 0, others: 0 },
    liveJobs: new Map(),
    waitUntil: () => undefined,
    isProducerOnly: true,
    launch: async () => undefined,
    wakeAt: async () => undefined,
    feed: createLazyFeed(
      async () => (await import('../../shared/history/feed.ts')).createFeedHub(ports, { polls }),
      polls,
    ),
  };
}

interface ProcessWorker {
  stop(timeoutMs: number): Promise<void>;
  /** The platform of the process while its worker runs. */
  readonly platform: Platform;
  /** Whether its polls notice the changes of all processes in time for the live feed. */
  readonly pollsOften: boolean;
}

/** `start` waits this long for the database, and then leaves it to the timer. */
const START_MS = 5000;
const SIGN_OFF_MS = 1000;
const TICK_MS = 60_000;
const DAY_MS = 86_400_000;

/** @throws {LeaseholdError} for a wrong option, missing tables or a wrong login; never because the database is away */
async function createProcessWorker(
  idle: DispatchDeps,
  options: StartOptions,
  { isDev, defer }: ResidentHost,
): Promise<ProcessWorker> {
  const { config, clock, timer, log, declared, dispatcher } = idle;
  const { pollInterval = '2 s' } = options;
  const served = idle.handlers.queues;
  const queueSlots =
    options.queues === undefined ? undefined : toQueueSlots(options.queues, served);
  const concurrency =
    checkCount('concurrency', options.concurrency, MAX_CONCURRENCY) ??
    (queueSlots && [...queueSlots.values()].reduce((sum, slots) => sum + slots)) ??
    config.maxConcurrency ??
    DEFAULT_CONCURRENCY;
  const pollMs = pollInterval === false ? undefined : milliseconds(pollInterval);
  const tickMs = TICK_MS + (pollMs ?? config.safetySweepMs ?? DAY_MS);
  const declarer = {
    process: idle.ids.uuidv7(),
    // A dev server kills the old process after each edit, without a sign-off. So the next version replaces this one at once.
    seconds: isDev ? 0 : Math.ceil(tickMs / 1000) + GONE_AFTER_SECONDS,
  };
  // Find the due queues now, so that claims need not wait for the first tick. Waking all would reserve slots for empty ones.
  const finding = callSql(idle.sql, 'due_queues', {
    limit: served.length,
    per_queue: 1,
    served,
  }).catch(() => []);
  // Until the schema is checked and the limits of the code are written, only the dispatcher wakes the worker.
  let isPrepared = await prepare(idle, declarer);

  const { nextPassAt, wake } = await import('../../shared/dispatch/dispatcher.ts');
  const poll = async (deps: DispatchDeps, stopping: AbortSignal): Promise<number> => {
    // Polls go on after a failure, so log only the ticks, which back off. The driver logs an outage itself.
    const isLogged = dispatcher.tick.state === 'failed' && clock.now() < dispatcher.tick.until;
    await wake(deps, stopping).then(
      () => (isPrepared = true),
      (error: unknown) => {
        if (isLogged || stopping.aborted || getErrorCode(error) === 'database_unavailable') return;
        log.error('poll_failed', errorFields(error));
      },
    );
    if (pollMs === undefined) return clock.now() + (config.safetySweepMs ?? Infinity);
    return nextPassAt(dispatcher.activity, clock.now(), pollMs);
  };
  const enqueueTogether = createEnqueueTogether(idle, defer);
  const loop = createLoop(
    { ...idle, platform: { ...idle.platform, declarer, enqueueTogether } },
    { concurrency, queueSlots, defer, poll, takesPokes: () => isPrepared },
  );
  const { platform } = loop;
  void finding.then((due) =>
    platform.launch(due.map(({ queue }) => ({ task: 'work', queue: String(queue) }))),
  );
  void platform.wakeAt(0);

  return {
    platform,
    pollsOften: pollMs !== undefined && pollMs <= FEED_PACE_MS,
    stop: async (timeoutMs) => {
      await loop.stop(timeoutMs);
      // If this is lost, the process counts as gone some minutes later.
      await waitAtMost(timer, SIGN_OFF_MS, async () => {
        await declared?.apply(idle, { ...declarer, seconds: null });
      });
    },
  };
}

/** Our own queues get one slot in each process, because otherwise no process might deliver alerts. */
function toQueueSlots(
  queues: NonNullable<StartOptions['queues']>,
  served: readonly string[],
): Map<string, number> {
  const slots = new Map(
    served.filter((name) => name.startsWith('leasehold.')).map((name) => [name, 1]),
  );
  const given = Object.entries(queues ?? {});
  const unknown = given.find(([name]) => !served.includes(name))?.[0];
  if (given.length === 0 || unknown !== undefined) {
    const names = served.filter((name) => !slots.has(name)).join(', ');
    const message = `must assign slots to queues that have a handler in this app, as in { mail: 10 }: use ${names}`;
    throw settingError(unknown === undefined ? 'queues' : `queues.${unknown}`, message);
  }
  for (const [name, count] of given)
    slots.set(name, checkCount(`queues.${name}`, count ?? 0, MAX_CONCURRENCY) as number);
  return slots;
}

/** Checks the schema, and writes the schedules and limits of the code. Returns false if the timer has to try again. */
async function prepare(deps: DispatchDeps, declarer: Platform['declarer']): Promise<boolean> {
  const done = await waitAtMost(deps.timer, START_MS, async () => {
    await explainMissingTables(ensureSchema(deps.sql, deps.schema), deps.sql);
    await deps.declared?.apply(deps, declarer);
  });
  if (done.kind === 'error' && getErrorCode(done.error) !== 'database_unavailable')
    reportMismatch(deps, done.error);
  return done.kind === 'value';
}
