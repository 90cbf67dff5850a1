import * as workers from 'cloudflare:workers';

import { AlarmTimer } from '../../../shared/dispatch/alarm-timer.ts';
import type { AlarmStorage } from '../../../shared/dispatch/alarm-timer.ts';
import type { Task } from '../../../shared/dispatch/platform.ts';
import { askTimer } from '../../../shared/dispatch/wake-timer.ts';
import type { FeedHub } from '../../../shared/history/feed.ts';
import { createStreamResponse } from '../../../shared/history/log.ts';
import type { ViewerRequest } from '../../../shared/history/log.ts';
import { errorFields, LeaseholdError } from '../../../shared/lib/errors.ts';
import { webClock, webTimer } from '../../../shared/lib/web-ports.ts';
import { createStoredMetrics } from '../../../shared/metrics/metrics.ts';
import type { MetricsCache } from '../../../shared/metrics/metrics.ts';
import type { WatchRequest } from '../../../shared/output/reader.ts';
import { runAll } from '../../app/apps.ts';
import { createJsonLogger } from '../../app/logger.ts';
import { withLocation } from './location.ts';
import {
  callWorker,
  TIMER,
  createPlatform,
  mounted,
  MUTE_MS,
  parseAppName,
  toObjectName,
  WATCH_URL,
} from './platform.ts';
import type { TimerStub, Isolate, Workers } from './platform.ts';
import { FEED_FULL_STATUS, parseObjectUrl, toMetricsResult } from './remote.ts';
import type { MetricsResult } from './remote.ts';

/** The dev server of a framework may run the app in Node, with a stub for the module that has no such class. */
const DurableObject: typeof workers.DurableObject = workers.DurableObject ?? Object;
/** Storage key: the schedules and limits of the code that were applied last. */
const DECLARED = 'declared';
/** Cloudflare ends an alarm after 15 minutes. */
const RUNNER_MS = 15 * 60_000 - 10_000;
/** How often a runner calls a timer that fails. */
const TIMER_RETRY_MS = 15_000;
/** The reads of one response fit into the free plan's 50 subrequests. Then the browser sends a new request. */
const WATCH_READS = 40;
/** How often the feed reads for a new viewer while isolates are muted. */
const MUTED_POLL_MS = 500;

/**
 * Wakes your Worker when a job is due. It stores only a few numbers, and your database can sleep meanwhile. If its storage is
 * deleted, it starts again from the database.
 *
 * Each Durable Object of this class plays one of four roles, depending on its name. That way you need only one export and one
 * migration.
 *
 * @example export { LeaseholdTimer } from 'leasehold/cloudflare';
 */
export class LeaseholdTimer extends DurableObject implements TimerStub {
  readonly #app = parseAppName(this.ctx.id.name);
  readonly #timer = new WakeTimer(this.ctx.storage, this.#app);
  readonly #runner = new Runner(this.ctx.storage, this.#app);
  readonly #feed = new Feed(this.ctx.storage, this.#app);

  /** @internal */
  wakeAt(time: number, keep?: boolean): Promise<void> {
    return this.#timer.wakeAt(time, keep);
  }

  /** @internal */
  check(): Promise<void> {
    return this.#timer.check();
  }

  /** @internal */
  run(tasks: readonly Task[]): Promise<boolean> {
    return this.#runner.run(tasks);
  }

  /** @internal */
  changed(): Promise<boolean> {
    return this.#feed.changed();
  }

  /** @internal */
  metrics(options: { readonly fresh: boolean }): Promise<MetricsResult> {
    return this.#feed.metrics(options);
  }

  override async alarm(info?: { readonly isRetry: boolean }): Promise<void> {
    const { apps } = mounted;
    const own = apps?.byName(this.#app, createJsonLogger());
    // The app was renamed or removed. Its object sets no further alarm, so the timers of the others take over.
    if (apps && !own) return void (await runAll(apps.all(), (app) => app.onCron()));
    // The timer of a former location counts as a runner without tasks: it wakes the current timer, and sets no further alarm.
    if (this.ctx.id.name !== withLocation(toObjectName(TIMER, this.#app), own?.location))
      return await this.#runner.alarm();
    // A wrapper around this class may not pass the argument on.
    return await this.#timer.fire(info?.isRetry ?? true);
  }

  /** Opens a stream for a viewer. Only the Worker can call this, after it has checked the viewer's access. */
  override fetch({ url }: Request): Promise<Response> {
    const request = parseObjectUrl(url);
    if (url.startsWith(WATCH_URL)) return watchJob(request as WatchRequest, this.#app);
    return this.#feed.open(request as ViewerRequest);
  }
}

/**
 * `timer` keeps the time. Each alarm is one poll of the dispatcher. It usually fires to the millisecond, but up to a minute
 * late when the object moves.
 */
class WakeTimer extends AlarmTimer {
  readonly #storage: AlarmStorage;
  readonly #app: string;
  /** Unknown while the settings are invalid. The timer must go on all the same. */
  #sweepMs: number | undefined;

  constructor(storage: AlarmStorage, app: string) {
    super({
      storage,
      clock: webClock,
      timer: webTimer,
      log: createJsonLogger(),
      tick: (signal) => this.#tick(signal),
      sweepMs: () => this.#sweepMs,
    });
    this.#storage = storage;
    this.#app = app;
  }

  override async check(): Promise<void> {
    await ((await this.#hasNewCode()) ? this.wakeAt(webClock.now()) : super.check());
  }

  async #tick(signal: AbortSignal): Promise<void> {
    const { tick, wake } = await import('../../../shared/dispatch/dispatcher.ts');
    const isolate = getIsolate(this.#app);
    const deps = isolate.runtime.createDeps({
      ...createPlatform(isolate),
      wakeAt: (time) => this.wakeAt(time),
      // Only one timer runs at a time, so its version of the code replaces all others at once.
      declarer: { seconds: 0 },
    });
    if (!(await this.#hasNewCode())) return await wake(deps, signal);
    await tick(deps, signal);
    await this.#storage.put(DECLARED, deps.declared?.hash);
  }

  /** Reads the settings here and not in the constructor. If that failed, the object would lose its alarm. */
  async #hasNewCode(): Promise<boolean> {
    const { config, declared } = getIsolate(this.#app).runtime;
    this.#sweepMs = config.safetySweepMs;
    return (await this.#storage.get(DECLARED)) !== declared?.hash;
  }
}

/** `runner-0`, `runner-1` and so on hold calls of the Worker open while they run jobs. They store only their alarm. */
class Runner {
  readonly #storage: AlarmStorage;
  readonly #app: string;
  /** What this runner holds, or will hold when its alarm fires. */
  #tasks: readonly Task[] = [];

  constructor(storage: AlarmStorage, app: string) {
    this.#storage = storage;
    this.#app = app;
  }

  async run(tasks: readonly Task[]): Promise<boolean> {
    if (this.#tasks.length > 0) return false;
    this.#tasks = tasks;
    await this.#storage.setAlarm(webClock.now());
    return true;
  }

  async alarm(): Promise<void> {
    const tasks = this.#tasks;
    try {
      const isolate = getIsolate(this.#app);
      // All calls begin now. A later one would count as part of the runner's newest request, and add to that one's depth.
      const share = { deadline: webClock.now() + RUNNER_MS, calls: tasks.length };
      await Promise.all(tasks.map((task) => callWorker(isolate, task, share)));
      if (tasks.length > 0) return;
      // The alarm fires a second time, the runner has restarted, or it is the backup. The dispatcher finds what is left to do.
      const deps = { ...isolate.runtime.ports, platform: createPlatform(isolate) };
      if (!(await askTimer(deps, webClock.now())) && this.#tasks.length === 0)
        await this.#storage.setAlarm(webClock.now() + TIMER_RETRY_MS);
    } finally {
      if (this.#tasks === tasks) this.#tasks = [];
    }
  }
}

/**
 * `feed` reads the event log for all viewers of the dashboard, and caches the metrics. When it restarts, the viewers reconnect with
 * their last cursor. While it has none, it mutes each isolate that sends a hint.
 */
class Feed {
  readonly #storage: AlarmStorage;
  readonly #app: string;
  readonly #startedAt = webClock.now();
  #hub: FeedHub | undefined;
  #metrics: MetricsCache | undefined;
  /** Until then, an isolate may commit without a hint. */
  #mutedUntil = 0;
  #isPolling = false;

  constructor(storage: AlarmStorage, app: string) {
    this.#storage = storage;
    this.#app = app;
  }

  async changed(): Promise<boolean> {
    const hasViewers = Boolean(this.#hub?.viewers);
    if (!hasViewers) this.#mutedUntil = webClock.now() + MUTE_MS;
    this.#hub?.changed();
    await this.#storedMetrics().changed();
    return hasViewers;
  }

  async metrics(options: { readonly fresh: boolean }): Promise<MetricsResult> {
    // A restart does not count here. Each scrape may start this object anew, and the database would never sleep.
    const isMuted = webClock.now() < this.#mutedUntil;
    const result = await toMetricsResult(() => this.#storedMetrics().read(options));
    if (isMuted) await this.#storedMetrics().changed();
    return result;
  }

  async open(viewer: ViewerRequest): Promise<Response> {
    const { createFeedHub } = await import('../../../shared/history/feed.ts');
    this.#hub ??= createFeedHub(getIsolate(this.#app).runtime.ports);
    try {
      const stream = await this.#hub.open(viewer);
      if (!this.#isPolling) void this.#pollWhileMuted(this.#hub);
      return createStreamResponse(stream);
    } catch (error) {
      if (!(error instanceof LeaseholdError) || error.code !== 'feed_full') throw error;
      return new Response(null, { status: FEED_FULL_STATUS });
    }
  }

  /** The last read begins after all isolates send hints again, also those that were muted before a restart. */
  async #pollWhileMuted(hub: FeedHub): Promise<void> {
    this.#isPolling = true;
    while (
      hub.viewers > 0 &&
      webClock.now() < Math.max(this.#mutedUntil, this.#startedAt + MUTE_MS)
    ) {
      await webTimer.sleep(MUTED_POLL_MS);
      hub.changed();
    }
    this.#isPolling = false;
  }

  #storedMetrics(): MetricsCache {
    this.#metrics ??= createStoredMetrics(getIsolate(this.#app).runtime.ports, this.#storage);
    return this.#metrics;
  }
}

/** `watch-<job id>` reads the output of one job for all who watch it, and stores nothing. For an unknown job, there is no body. */
async function watchJob(watch: WatchRequest, app: string): Promise<Response> {
  const { ports } = getIsolate(app).runtime;
  const { openWatch } = await import('../../../shared/output/reader.ts');
  try {
    const stream = await openWatch(ports, { ...watch, maxReads: watch.maxReads ?? WATCH_READS });
    return stream ? createStreamResponse(stream) : new Response(null, { status: 204 });
  } catch (error) {
    ports.log.warn('watch_failed', { job_id: watch.jobId, ...errorFields(error) });
    return new Response(null, { status: 503 });
  }
}

/** @throws {LeaseholdError} `config_invalid` for invalid settings, or if the main file does not call `jobs.worker` */
function getIsolate(name: string): Isolate {
  const app = mounted.apps?.byName(name, createJsonLogger());
  if (app !== undefined) return app.getIsolate(workers as unknown as Workers);
  throw new LeaseholdError(
    'config_invalid',
    'The timer cannot find your jobs. Make this the default export of your main file: jobs.worker(app)',
  );
}
