import { noDatabaseChosen } from '../../../shared/database/errors.ts';
import { openNeon } from '../../../shared/database/neon.ts';
import type { DispatchDeps, Platform } from '../../../shared/dispatch/platform.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import type { Env } from '../../../shared/handlers/context.ts';
import type { Job } from '../../../shared/handlers/define-job.ts';
import { errorFields, LeaseholdError } from '../../../shared/lib/errors.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { settingError } from '../../../shared/lib/settings.ts';
import { createAsyncStorage, webClock, webIds, webTimer } from '../../../shared/lib/web-ports.ts';
import { joinApps, runAll, SIGNAL_PATH } from '../../app/apps.ts';
import { parseMount } from '../../http/mount.ts';
import type { Jobs } from '../../app/jobs.ts';
import { createCore, getWorkerName } from '../../app/leasehold.ts';
import type { LeaseholdOptions } from '../../app/options.ts';
import { createIdlePlatform, createResident } from '../../app/resident.ts';
import { withBreaker } from './breaker.ts';
import { parseLocation } from './location.ts';
import type { ObjectLocation } from './location.ts';
import { TIMER, createPlatform, getObject, mounted, TASK_HEADER, TIME_LIMIT } from './platform.ts';
import type { Isolate, MountedApp, SelfProps, UserRequest, Workers } from './platform.ts';

/** The shortest pause between two checks of the timer by one isolate: for requests to Leasehold, and for those to the app. */
const OWN_CHECK_MS = 1000;
const APP_CHECK_MS = 60_000;
/**
 * The hourly trigger of the guide. Cloudflare passes a trigger on as it is spelled, so `0-23` tells it from those of the app,
 * whose `scheduled` often does not look at which one has fired.
 */
const OWN_CRON = '7 0-23 * * *';

/** All apps share it, because they share the subrequests of a request. */
const requests = createAsyncStorage<UserRequest>();

export interface CloudflareOptions<List extends readonly Job[] = readonly Job[]>
  extends LeaseholdOptions<List>, ObjectLocation {
  /**
   * Returns `hyperdrive(…)`, or the URL of a Neon database. Default: Neon over HTTP, at `env.DATABASE_URL`.
   *
   * @example database: (env) => hyperdrive(env.HYPERDRIVE)
   */
  readonly database?: (env: Env) => Sql | string | undefined;
  /**
   * Your Workers plan, which a Worker can't detect by itself. To stay within the subrequest limit, a job moves to a new invocation after
   * 2 to 10 steps on `'free'`, and after 400 to 2,000 on `'paid'`. Default: `'free'`.
   */
  readonly plan?: 'free' | 'paid';
}

/** A test in Node may pass an empty one. */
type Context = { readonly props?: SelfProps; waitUntil?(task: Promise<unknown>): void };

/** Not every app binds this. */
type WithUrl = { readonly DATABASE_URL?: string };

/* oxlint-disable typescript/no-explicit-any -- the app decides the types of its bindings and events */
/** Your Worker: anything with `fetch`, such as a Hono app, along with its other event handlers. */
export type WorkerApp = {
  fetch?(request: any, env: any, context: any): Response | Promise<Response>;
} & object;
/** Your Worker with the jobs beside it. */
export type WorkerWithJobs<App> = Omit<App, 'fetch' | 'scheduled'> & {
  fetch(request: any, env: any, context: any): Promise<Response>;
  scheduled(event: any, env: any, context: any): Promise<void>;
};
/* oxlint-enable typescript/no-explicit-any */

export interface CloudflareJobs<List extends readonly Job[]> extends Jobs<List> {
  /** Adds the jobs, the dashboard and the HTTP API to your app. Use the result as your main file's default export. One call serves every `leasehold()` instance. */
  worker<App extends WorkerApp>(app?: App): WorkerWithJobs<App>;
  /** Serves the dashboard and the HTTP API. `worker` does that itself, so you need it only under the dev server of a framework. */
  fetch(this: void, request: Request): Promise<Response>;
}

/**
 * Runs jobs in your Cloudflare Worker.
 *
 * @example
 * export const jobs = leasehold({ jobs: [sendWelcome] });
 * export default jobs.worker(app);
 * export { LeaseholdTimer } from 'leasehold/cloudflare';
 */
export function leasehold<const List extends readonly Job[]>(
  options: CloudflareOptions<List>,
): CloudflareJobs<List> {
  const { path = '/leasehold', plan = 'free' } = options;
  if (plan !== 'free' && plan !== 'paid') throw settingError('plan', "must be 'free' or 'paid'");
  const location = parseLocation(options);
  const own: MountedApp = {
    location,
    getIsolate: (workers) => getIsolate(workers),
    fetch: (request) => core.serve(request, path),
    runTask: async (call) => {
      const deps = await getDeps({ deadline: () => call.deadline, maxSteps: call.maxSteps });
      const sql = plan === 'free' ? withBreaker(deps.sql, deps) : deps.sql;
      const running = runTask({ ...deps, sql }, call.task);
      // A deployment restarts the runner that holds this call. A short job still has the time to end.
      deps.platform.waitUntil(running);
      await running;
    },
    onRequest: async (isOwn, waitUntil) => {
      if (webClock.now() >= checkedAt + (isOwn ? OWN_CHECK_MS : APP_CHECK_MS))
        waitUntil(checkTimer());
      // This points Neon's driver at a local database, also for the app's first statement. `checkTimer` logs its errors.
      if (cached === undefined) await loadIsolate().catch(() => undefined);
    },
    onCron: async () => {
      if (await checkTimer()) return;
      const { tick } = await import('../../../shared/dispatch/dispatcher.ts');
      await tick(await getDeps({ wakeAt: () => Promise.resolve() }));
    },
  };
  // In a Worker, a framework's bundle may have its own copies of the apps. Only those of the main file's bundle run jobs.
  const key = isInNode() ? 'cloudflare' : mounted;
  const isTest = isInNode() && globals['process']?.env['NODE_ENV'] === 'test';
  const apps = joinApps(options, { key, routesBy: ['name', 'path'], isTest }, own);
  const core = createCore(options, {
    apps,
    mount: parseMount(path),
    options: ['database', 'plan', 'locationHint', 'jurisdiction'],
    getInvocation: async () => {
      const isolate = await loadIsolate();
      const { runtime, workers } = isolate;
      if (workers.DurableObject !== undefined)
        return { runtime, platform: createPlatform(isolate, requests?.getStore()) };
      // A build may prerender pages with the same stub as the dev server.
      if (globals['process']?.env['NODE_ENV'] !== 'production') resident.startSoon();
      const platform = resident.getWorker()?.platform;
      return { runtime, platform: platform ?? createIdlePlatform(runtime, isolate.workerName) };
    },
  });
  const { log } = core;
  // In Node, under the dev server of a framework, there are no durable objects. A worker in that process replaces them.
  const resident = createResident(options, {
    log,
    isDev: isInNode(),
    defer: (run) => void webTimer.after(0, run),
    getIdleDeps: () =>
      loadIsolate().then(({ runtime, workerName }) =>
        runtime.createDeps(createIdlePlatform(runtime, workerName)),
      ),
  });
  const openDatabase = (env: Env): Sql => {
    const chosen = options.database ? options.database(env) : (env as WithUrl).DATABASE_URL;
    if (options.database && !chosen) throw noDatabaseChosen();
    return typeof chosen === 'object' ? chosen : openNeon(chosen, log);
  };
  let cached: Isolate | undefined;
  const getIsolate = (workers: Workers): Isolate => {
    const { env } = workers;
    cached ??= {
      app: options.name,
      workers,
      runtime: core.createRuntime({
        env,
        sql: openDatabase(env),
        timeLimit: TIME_LIMIT,
      }),
      workerName: getWorkerName(`cloudflare/${webIds.uuidv7().slice(-8)}`, options, env),
      wakes: {},
      hints: {},
      plan,
      location,
      mutedUntil: 0,
    };
    return cached;
  };
  const loadIsolate = async (): Promise<Isolate> => cached ?? getIsolate(await importWorkers());
  const getDeps = async (overrides: Partial<Platform>): Promise<DispatchDeps> => {
    const deps = await core.getDeps();
    return { ...deps, platform: { ...deps.platform, ...overrides } };
  };

  let checkedAt = -Infinity;
  /** Lets the timer repair its alarm, and notice the schedules of a new deployment. Returns whether a timer has done so. */
  const checkTimer = async (): Promise<boolean> => {
    checkedAt = webClock.now();
    try {
      const isolate = await loadIsolate();
      const { timedWakes } = isolate.runtime.config;
      if (timedWakes) await getObject(isolate, TIMER).check();
      return timedWakes;
    } catch (error) {
      // A timer that gets new code fails its calls, so the next request tries again.
      if (!(error instanceof LeaseholdError)) checkedAt = -Infinity;
      log.error('timer_check_failed', errorFields(error));
      return false;
    }
  };
  return {
    ...core.jobs,
    fetch: (request) => (apps.byPath(new URL(request.url).pathname) ?? own).fetch(request),
    worker: (app) => {
      mounted.apps = apps;
      const { fetch, scheduled } = (app ?? {}) as WorkerApp & {
        scheduled?(...event: unknown[]): unknown;
      };
      return {
        ...copyHandlers((app ?? {}) as NonNullable<typeof app>),
        fetch: async (request: Request, env: unknown, context: Context = {}) => {
          const call = context.props?.leasehold;
          if (call !== undefined) {
            await apps.byName(call.app, log)?.runTask(call);
            return new Response(null, { status: 204, headers: { [TASK_HEADER]: 'done' } });
          }
          const { pathname } = new URL(request.url);
          const target = apps.byPath(pathname) ?? (SIGNAL_PATH.test(pathname) ? own : undefined);
          for (const one of apps.all())
            await one.onRequest(one === target, (task) => context.waitUntil?.(task));
          const current: UserRequest = { hasTask: false };
          const respond = async (): Promise<Response> => {
            const theirs = target ? undefined : await fetch?.call(app, request, env, context);
            return theirs ?? (await (target ?? own).fetch(request));
          };
          try {
            return await (requests ? requests.run(current, respond) : respond());
          } finally {
            current.respondedAt = webClock.now();
          }
        },
        scheduled: async (event?: { readonly cron?: string }, ...rest: unknown[]) => {
          try {
            await runAll(apps.all(), (one) => one.onCron());
          } finally {
            // The app's own crons must run even if the jobs have no database.
            if (event?.cron !== OWN_CRON) await scheduled?.call(app, event, ...rest);
          }
        },
      };
    },
  };
}

const globals = globalThis as unknown as Record<
  string | symbol,
  { env: Record<string, unknown> } | undefined
>;

/** Imports on use, so that tests in Node can import the file that mounts the jobs. */
async function importWorkers(): Promise<Workers> {
  try {
    // Without the comment, Turbopack turns this into a `require`, which fails in a Worker.
    return (await import(/* webpackIgnore: true */ 'cloudflare:workers')) as unknown as Workers;
  } catch (cause) {
    // Not every dev server has a stub for the module. Under `next dev`, OpenNext has the bindings.
    const env: Record<string, unknown> = {
      ...globals['process']?.env,
      ...globals[Symbol.for('__cloudflare-context__')]?.env,
    };
    if (isInNode() && env['LEASEHOLD_DEV'] === '1' && env['NODE_ENV'] !== 'production')
      return { env } as unknown as Workers;
    throw new LeaseholdError(
      'config_invalid',
      'The import of cloudflare:workers failed. Outside a Worker, use "leasehold dev", leasehold/testing or leasehold/pglite.',
      { cause },
    );
  }
}

function isInNode(): boolean {
  return 'process' in globalThis && !('WebSocketPair' in globalThis);
}

/** Copies the app with its methods, such as `queue` and `email`. A spread would drop those of a class. `this` stays the app. */
function copyHandlers<App extends object>(app: App): App {
  const copy = { ...app } as Record<string, unknown>;
  let owner: unknown = Object.getPrototypeOf(app);
  while (owner !== null && owner !== Object.prototype) {
    for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(owner))) {
      if (typeof value !== 'function' || name === 'constructor') continue;
      // Read from the app, where a subclass has replaced the method.
      copy[name] = (...args: unknown[]): unknown => (app as Methods)[name]?.(...args);
    }
    owner = Object.getPrototypeOf(owner);
  }
  return copy as App;
}

type Methods = Readonly<Record<string, (...args: unknown[]) => unknown>>;

/** Stands in for the durable object where there are none, as in a test in Node. */
export class NoTimer {}
