import * as workers from 'cloudflare:workers';

import { AlarmClock } from '../../../shared/dispatch/alarm-clock.ts';
import { tick, wake } from '../../../shared/dispatch/dispatcher.ts';
import type { Task } from '../../../shared/dispatch/platform.ts';
import { createStreamResponse } from '../../../shared/history/log.ts';
import type { FeedHub } from '../../../shared/history/feed.ts';
import { errorFields, LeaseholdError } from '../../../shared/lib/errors.ts';
import { webClock, webTimer } from '../../../shared/lib/web-ports.ts';
import type { WatchRequest } from '../../../shared/output/reader.ts';
import { createStoredMetrics } from '../../../shared/stats/metrics.ts';
import type { MetricsCache } from '../../../shared/stats/metrics.ts';
import { createJsonLogger } from '../../logger.ts';
import { callWorker, CLOCK, createPlatform, mounted, wakeSoon, WATCH_URL } from './platform.ts';
import type { ClockStub, Isolate, Workers } from './platform.ts';
import { FEED_FULL_STATUS, parseViewerUrl, toMetricsResult } from './remote.ts';
import type { MetricsResult } from './remote.ts';

/** The dev server of a framework may run the app in Node, with a stand-in for the module that has no such class. */
const DurableObject: typeof workers.DurableObject = workers.DurableObject ?? Object;
/** Storage key: the schedules and limits of the code that were applied last. */
const DECLARED = 'declared';
/** Cloudflare ends an alarm after 15 minutes. */
const RUNNER_MS = 15 * 60_000 - 10_000;
/** The reads of one response fit into the free plan's 50 subrequests. Then the browser sends a new request. */
const WATCH_READS = 40;

/**
 * Wakes your Worker when a job is due. It stores only a few numbers, and your database can sleep meanwhile. If its storage is
 * deleted, it starts again from the database.
 *
 * Objects of this class have one of four roles:
 * - `clock` keeps the time. Each alarm is one poll of the dispatcher. It usually rings to the millisecond, but up to a minute
 *   late when the object moves.
 * - `runner-0`, `runner-1` and so on hold calls of your Worker open while they run jobs. They store nothing.
 * - `feed` reads the event log for all viewers of the board. When it restarts, they reconnect with their last cursor.
 * - `watch-<job id>` reads the output of one job for all who watch it. It stores nothing.
 *
 * @example export { LeaseholdClock } from 'leasehold/cloudflare';
 */
export class LeaseholdClock extends DurableObject implements ClockStub {
  #hub: FeedHub | undefined;
  #metrics: MetricsCache | undefined;
  /** What this runner holds, or will hold when its alarm rings. */
  #tasks: readonly Task[] = [];
  /** Unknown while the settings are invalid. The clock must go on all the same. */
  #sweepMs: number | undefined;
  readonly #clock = new AlarmClock({
    storage: this.ctx.storage,
    clock: webClock,
    timer: webTimer,
    log: createJsonLogger(webClock),
    tick: (signal) => this.#tick(signal),
    sweepMs: () => this.#sweepMs,
  });

  async wakeAt(time: number, keep?: boolean): Promise<void> {
    await this.#clock.wakeAt(time, keep);
  }

  async check(): Promise<void> {
    await ((await this.#hasNewCode()) ? this.#clock.wakeAt(webClock.now()) : this.#clock.check());
  }

  async run(tasks: readonly Task[]): Promise<boolean> {
    if (this.#tasks.length > 0) return false;
    this.#tasks = tasks;
    await this.ctx.storage.setAlarm(webClock.now());
    return true;
  }

  override async alarm(): Promise<void> {
    if (this.ctx.id.name === CLOCK) return await this.#clock.ring();
    const tasks = this.#tasks;
    try {
      const isolate = getIsolate();
      // All calls begin now. A later one would count as part of the runner's newest request, and add to that one's depth.
      const share = { deadline: webClock.now() + RUNNER_MS, lanes: tasks.length };
      await Promise.all(tasks.map((task) => callWorker(isolate, task, share)));
      // Without tasks, the alarm rings a second time, or the runner has restarted. The dispatcher finds what is left to do.
      if (tasks.length === 0) await wakeSoon(isolate);
    } finally {
      if (this.#tasks === tasks) this.#tasks = [];
    }
  }

  async changed(): Promise<void> {
    this.#hub?.changed();
    await this.#storedMetrics().changed();
  }

  async metrics(options: { readonly fresh: boolean }): Promise<MetricsResult> {
    return await toMetricsResult(() => this.#storedMetrics().read(options));
  }

  /** Opens a stream for a viewer. Only the Worker can call this, after it has checked the viewer's access. */
  override async fetch(request: Request): Promise<Response> {
    if (request.url.startsWith(WATCH_URL)) return await watchJob(new URL(request.url));
    const { createFeedHub } = await import('../../../shared/history/feed.ts');
    this.#hub ??= createFeedHub(getIsolate().runtime.ports);
    try {
      return createStreamResponse(await this.#hub.open(parseViewerUrl(new URL(request.url))));
    } catch (error) {
      if (!(error instanceof LeaseholdError) || error.code !== 'feed_full') throw error;
      return new Response(null, { status: FEED_FULL_STATUS });
    }
  }

  async #tick(signal: AbortSignal): Promise<void> {
    const isolate = getIsolate();
    const deps = isolate.runtime.createDeps({
      ...createPlatform(isolate),
      wakeAt: (time) => this.#clock.wakeAt(time),
      // Only one clock runs at a time, so its version of the code replaces all others at once.
      declarer: { seconds: 0 },
    });
    if (!(await this.#hasNewCode())) return await wake(deps, signal);
    await tick(deps, signal);
    await this.ctx.storage.put(DECLARED, deps.declared?.hash);
  }

  /** Reads the settings here and not in the constructor. If that failed, the object would lose its alarm. */
  async #hasNewCode(): Promise<boolean> {
    const { config, declared } = getIsolate().runtime;
    this.#sweepMs = config.safetySweepMs;
    return (await this.ctx.storage.get(DECLARED)) !== declared?.hash;
  }

  #storedMetrics(): MetricsCache {
    this.#metrics ??= createStoredMetrics(getIsolate().runtime.ports, this.ctx.storage);
    return this.#metrics;
  }
}

/** Responds without a body if there is no such job. */
async function watchJob({ search }: URL): Promise<Response> {
  const { ports } = getIsolate().runtime;
  const watch = JSON.parse(decodeURIComponent(search.slice(1))) as WatchRequest;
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
function getIsolate(): Isolate {
  if (mounted.getIsolate !== undefined) return mounted.getIsolate(workers as unknown as Workers);
  throw new LeaseholdError(
    'config_invalid',
    'The clock knows no jobs. Make this the default export of your main file: jobs.worker(app)',
  );
}
