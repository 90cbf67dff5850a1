/**
 * How tasks start on Cloudflare. Each task is one call of the Worker to itself. Such a call lives only while its caller waits,
 * and all calls of a top-level request share its six connections, its subrequests (50 on the free plan) and 32 invocations.
 * So the question is who holds the call:
 *
 * - A request of a user holds one call for a short job that it has added, in `waitUntil`. That costs nothing, and lasts 30 s.
 * - A runner holds every other call. It is an object of the timer's class, and its alarm is a top-level request of 15 minutes.
 *   Up to five short jobs share a runner. A long job, the relay and the maintenance each get their own.
 *
 * The call goes through the runtime, because a Worker can't `fetch` its own hostname.
 */
import type { Platform, Task } from '../../../shared/dispatch/platform.ts';
import { setWakeTimer } from '../../../shared/dispatch/wake-timer.ts';
import type { Env } from '../../../shared/handlers/context.ts';
import { errorFields, LeaseholdError } from '../../../shared/lib/errors.ts';
import { REPORT_MARGIN_MS, WAKE_BATCH_MS } from '../../../shared/lib/limits.ts';
import type { Apps } from '../../app/apps.ts';
import type { Runtime } from '../../app/leasehold.ts';
import { getObjectAt } from './location.ts';
import type { Namespace, ObjectLocation } from './location.ts';
import {
  createBatchedEventFeed,
  createRemoteFeed,
  createRemoteMetrics,
  sendBatched,
  toObjectUrl,
} from './remote.ts';
import type { Batch, MetricsResult } from './remote.ts';

export const TIME_LIMIT = {
  name: 'Cloudflare Workers',
  maxTimeoutSeconds: 14 * 60,
  defaultTimeoutSeconds: 25,
};
export const TIMER = 'timer';
const FEED = 'feed';
/** A runner that never gets a task, and so only wakes the timer. */
const BACKUP = 'runner-backup';
/** An isolate that hears that the feed has no viewer sends it no hints for this long. */
export const MUTE_MS = 10_000;
export const WATCH_URL = 'https://leasehold.internal/watch';
/** Shows that Leasehold has responded to a call, and not other code of the app. */
export const TASK_HEADER = 'leasehold-task';

const WAIT_UNTIL_MS = 30_000;
/** The calls that share a runner. One of its six connections stays free. */
const CALLS_PER_RUNNER = 5;
/** The steps that fit into a plan's subrequests, for all calls of a top-level request. A Worker can't ask for its plan. */
const STEPS = { free: 10, paid: 2000 };
/** A launch asks a runner out of so many. If that one is busy, it asks one out of four times as many. */
const RUNNERS = [16, 64, 256, 1024, 4096, 16_384, 65_536];
/** The rate limiting binding does not say how long to wait. Its window is one minute. */
const RATE_LIMIT_RETRY_SECONDS = 10;

/** What we use of the module `cloudflare:workers`. It needs no binding. */
export interface Workers {
  /** Missing in the stub with which the dev server of a framework runs the app in Node. */
  readonly DurableObject?: unknown;
  readonly env: Env & { readonly LEASEHOLD_RATE_LIMIT?: RateLimit };
  readonly exports: {
    default(options: { readonly props: SelfProps }): Pick<Fetcher, 'fetch'>;
    readonly LeaseholdTimer?: Namespace<TimerStub> | { readonly getByName?: undefined };
  };
  waitUntil(this: void, task: Promise<unknown>): void;
}

/** The properties of a call of the Worker to itself. A request from outside can't set them, so the call needs no secret. */
export interface SelfProps {
  readonly leasehold?: {
    readonly app: string | undefined;
    readonly task: Task;
    readonly deadline: number;
    readonly maxSteps: number;
  };
}

/** The methods of `LeaseholdTimer`. */
export interface TimerStub {
  /** @internal */
  readonly wakeAt: Platform['wakeAt'];
  /** @internal Repairs the alarm if needed, and applies the schedules of a new deployment. */
  check(): Promise<void>;
  /** @internal Lets a runner start these tasks. False: it is busy, and has not taken them. */
  run(tasks: readonly Task[]): Promise<boolean>;
  /** @internal Reports that something was committed. False: the feed has no viewer, and needs no hints for `MUTE_MS`. */
  changed(): Promise<boolean>;
  /** @internal */
  metrics(options: { readonly fresh: boolean }): Promise<MetricsResult>;
  /** Opens a stream of events. */
  fetch(request: Request): Promise<Response>;
}

/** What an isolate keeps: constants, and values that may be lost. It holds no promise and no connection. */
export interface Isolate {
  /** The `name` of the app. */
  readonly app: string | undefined;
  readonly workers: Workers;
  readonly runtime: Runtime;
  readonly workerName: string;
  readonly wakes: Batch<number>;
  readonly hints: Batch<true>;
  readonly plan: keyof typeof STEPS;
  readonly location: ObjectLocation;
  /** Until then, the feed needs no hints. */
  mutedUntil: number;
}

/** The request from outside in which the code runs. */
export interface UserRequest {
  /** Whether it holds a call already. Its other subrequests are the app's. */
  hasTask: boolean;
  respondedAt?: number;
}

/** One `leasehold()`, as the Worker's handlers and the objects see it. */
export interface MountedApp {
  readonly location: ObjectLocation;
  getIsolate(workers: Workers): Isolate;
  runTask(call: NonNullable<SelfProps['leasehold']>): Promise<void>;
  /** Checks the timer now and then. `isOwn`: the request is for this app's `path`. Never rejects. */
  onRequest(isOwn: boolean, waitUntil: (task: Promise<unknown>) => void): Promise<void>;
  onCron(): Promise<void>;
  fetch(request: Request): Promise<Response>;
}

/** `jobs.worker(app)` sets this, and the objects read it. Cloudflare creates them by itself, so nothing can be passed to them. */
export const mounted: { apps?: Apps<MountedApp> } = {};

export function createPlatform(isolate: Isolate, request?: UserRequest): Platform {
  const { workers, runtime, workerName, wakes, hints } = isolate;
  const { config, handlers } = runtime;
  const { clock, timer } = runtime.ports;
  const { env, waitUntil } = workers;
  const limit = env.LEASEHOLD_RATE_LIMIT;
  const deadline = (request?.respondedAt ?? clock.now()) + WAIT_UNTIL_MS;
  const send = async (time: number, keep?: boolean): Promise<void> =>
    await getObject(isolate, TIMER).wakeAt(time, keep);
  const isMuted = (): boolean => clock.now() < isolate.mutedUntil;
  const notify = async (): Promise<void> => {
    // Count from before the call, so that the silence ends no later than the feed expects.
    const until = clock.now() + MUTE_MS;
    if (!isMuted() && !(await getObject(isolate, FEED).changed())) isolate.mutedUntil = until;
  };
  const batched = createBatchedEventFeed({ clock, timer, waitUntil, batch: hints, notify });
  const getSeconds = (task: Task): number =>
    task.task === 'work' ? (handlers.getQueue(task.queue)?.timeoutSeconds ?? 0) : Infinity;
  return {
    workerName,
    deadline: () => deadline,
    waitUntil,
    launch: async (tasks) => {
      const short = tasks.filter((task) => getSeconds(task) <= TIME_LIMIT.defaultTimeoutSeconds);
      const groups = tasks.filter((task) => !short.includes(task)).map((task) => [task]);
      const [first] = short;
      const leftMs = (request?.respondedAt ?? clock.now()) + WAIT_UNTIL_MS - clock.now();
      if (
        request?.hasTask === false &&
        first &&
        getSeconds(first) * 1000 < leftMs - REPORT_MARGIN_MS
      ) {
        request.hasTask = true;
        short.shift();
        waitUntil(
          callWorker(isolate, first, { deadline: clock.now() + leftMs, calls: CALLS_PER_RUNNER }),
        );
      }
      while (short.length > 0) groups.push(short.splice(0, CALLS_PER_RUNNER));
      await Promise.all(groups.map((group) => startRunner(isolate, group)));
    },
    wakeAt: async (time, keep) => {
      if (!config.timedWakes) return;
      if (keep) return await send(time, keep);
      // One object serves all isolates. So of the times that come close together, each sends only the earliest.
      const pace = { pauseMs: WAKE_BATCH_MS, cutOffMs: 1000 };
      await sendBatched(time, { clock, timer, ...pace, batch: wakes, combine: Math.min, send });
    },
    wakeByBackup: async () => await getObject(isolate, BACKUP).run([]),
    feed: createRemoteFeed(
      { changed: () => (isMuted() ? undefined : batched.changed()) },
      async (address) => await getObject(isolate, FEED).fetch(new Request(address)),
    ),
    openWatch: async (watch) => {
      const opening = new Request(toObjectUrl(WATCH_URL, watch));
      const { status, body } = await getObject(isolate, `watch-${watch.jobId}`).fetch(opening);
      if (status !== 503) return body ?? undefined;
      throw new LeaseholdError('database_unavailable', 'The job could not be read.');
    },
    metrics: createRemoteMetrics((options) => getObject(isolate, FEED).metrics(options)),
    rateLimit: limit && {
      check: async ({ actor }) =>
        (await limit.limit({ key: actor })).success
          ? { outcome: 'allow' }
          : { outcome: 'deny', retryAfterSeconds: RATE_LIMIT_RETRY_SECONDS },
    },
  };
}

/**
 * Gives tasks to a free runner. Nobody keeps a list of them: a busy runner says no at once. A quiet app so uses the same few
 * objects, and a burst finds more within a few calls.
 */
async function startRunner(isolate: Isolate, tasks: readonly Task[]): Promise<void> {
  let failure: unknown = new Error('All runners are busy.');
  for (const count of RUNNERS) {
    const number = Math.floor(isolate.runtime.ports.random.next() * count);
    const runner = getObject(isolate, `runner-${number}`);
    try {
      if (await runner.run(tasks)) return;
    } catch (error) {
      failure = error; // An object that moves or gets new code fails its calls.
    }
  }
  throw failure;
}

/**
 * Runs a task in an invocation of its own, and waits for its end. Never rejects.
 *
 * @param share.calls how many calls share the budgets of this top-level request
 */
export async function callWorker(
  isolate: Isolate,
  task: Task,
  { deadline, calls }: { readonly deadline: number; readonly calls: number },
): Promise<void> {
  const { ports } = isolate.runtime;
  const maxSteps = Math.floor(STEPS[isolate.plan] / calls);
  try {
    const { headers } = await isolate.workers.exports
      .default({ props: { leasehold: { app: isolate.app, task, deadline, maxSteps } } })
      .fetch('https://leasehold.internal', { method: 'POST' });
    if (headers.has(TASK_HEADER)) return;
    throw notSetUp(
      'The call did not reach Leasehold. End your main file with: export default jobs.worker(app);',
    );
  } catch (error) {
    ports.log.warn('worker_start_failed', errorFields(error));
    await wakeSoon(isolate);
  }
}

/** Leaves a task that may be lost to the dispatcher. Never rejects. */
async function wakeSoon(isolate: Isolate): Promise<void> {
  const { ports } = isolate.runtime;
  await setWakeTimer({ ...ports, platform: createPlatform(isolate) }, ports.clock.now());
}

/**
 * Returns an object of our class. Get it for each call: a stub may stop working after a failed one.
 *
 * @throws {LeaseholdError} `config_invalid` if the timer is not set up
 */
export function getObject({ workers, app, location }: Isolate, role: string): TimerStub {
  const name = toObjectName(role, app);
  const objects = workers.exports.LeaseholdTimer;
  if (objects?.getByName !== undefined) return getObjectAt(objects, name, location);
  throw notSetUp(
    objects === undefined
      ? "The timer is missing. Add to your main file: export { LeaseholdTimer } from 'leasehold/cloudflare';"
      : 'The timer has no migration. Add to wrangler.jsonc: "migrations": [{ "tag": "leasehold", "new_sqlite_classes": ["LeaseholdTimer"] }]. If your Durable Objects are in "exports", add this there instead: "LeaseholdTimer": { "type": "durable-object", "storage": "sqlite" }',
  );
}

/** Each app has its own objects, such as `timer:eu`. */
export function toObjectName(role: string, app?: string): string {
  return app ? `${role}:${encodeURIComponent(app)}` : role;
}

/** Returns the app in the name of an object, which may end with its location. */
export function parseAppName(objectName = ''): string {
  return decodeURIComponent(/:([^@]*)/.exec(objectName)?.[1] ?? '');
}

function notSetUp(message: string): LeaseholdError {
  return new LeaseholdError('config_invalid', message);
}
