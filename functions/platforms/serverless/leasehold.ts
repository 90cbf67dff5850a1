/**
 * `leasehold()` for any host that runs Node or Deno, calls the app with requests, and has a `waitUntil`. It runs in three ways:
 *
 * - As a function (`function-host.ts`), on the hosts of `hosts.ts` and wherever `start` was not called.
 * - On a server, `start` runs a worker. A framework may load the app's modules several times, and all copies use that one worker.
 * - Under a dev server, the newest code starts a worker by itself.
 */
import type { Platform } from '../../../shared/dispatch/platform.ts';
import type { Job } from '../../../shared/handlers/define-job.ts';
import { callUnawaited, guardLogger } from '../../../shared/lib/guard-logger.ts';
import { OVERHEAD_SECONDS } from '../../../shared/lib/limits.ts';
import { checkCount, settingError } from '../../../shared/lib/settings.ts';
import { webClock, webIds } from '../../../shared/lib/web-ports.ts';
import { joinApps } from '../../app/apps.ts';
import type { Apps } from '../../app/apps.ts';
import { parseMount } from '../../http/mount.ts';
import { getDevToken, getWorkerName } from '../../app/leasehold.ts';
import { createJsonLogger } from '../../app/logger.ts';
import { isBuild } from '../node/build.ts';
import { createNodeJobs, isDevServer } from '../node/leasehold.ts';
import type { NodeJobs, NodeOptions } from '../node/leasehold.ts';
import { createFunctionHost } from './function-host.ts';
import type { Receiver } from './function-host.ts';
import { detectHost } from './hosts.ts';

export interface ServerlessOptions<
  List extends readonly Job[] = readonly Job[],
> extends NodeOptions<List> {
  /** Keeps the current invocation alive until the task ends. It should throw outside a request. If you set it, set `maxDuration` too. Default: the `waitUntil` of Vercel, Netlify or Supabase. */
  readonly waitUntil?: (task: Promise<unknown>) => void;
  /**
   * How many seconds a function may run. A job's `timeout` must be at least 5 s shorter than this, or on Supabase, 5 s shorter than half
   * of this. Default: 300 on Vercel, 60 on Netlify, 150 on Supabase.
   */
  readonly maxDuration?: number;
  /**
   * The URL at which the app can call itself, such as `https://www.example.com`, with its base path. Leasehold sends `CRON_SECRET`
   * there. With `false`, jobs run in the invocation that adds or finds them. Default: the address of this environment on Vercel, Netlify
   * and Supabase.
   */
  readonly url?: string | false | undefined;
}

/** What `leasehold()` returns on a serverless host. `fetch` and `handler` also serve `/leasehold/cron`, for a scheduler that sends `CRON_SECRET` as a bearer token. */
export interface ServerlessJobs<
  List extends readonly Job[] = readonly Job[],
> extends NodeJobs<List> {
  /** The route that Vercel Queues call. It responds with 404 unless both `vercelQueues` and `CRON_SECRET` are set. */
  readonly queueRoute: { readonly POST: (request: Request) => Promise<Response> };
}

type App = Receiver & Pick<NodeJobs, 'fetch'>;

/** What all copies of the app in this process share. */
interface Shared {
  /** Instances of a function may have the same host name and process id. */
  readonly id: string;
  readonly ofWorkers: Pick<Platform, 'recovered' | 'liveJobs'>;
  /** That of the worker. */
  platform?: Platform;
}

/**
 * Runs jobs in functions: on Vercel, Netlify, Supabase, or any other host with a `waitUntil`. Route `/leasehold/*` to `jobs.fetch`,
 * set `CRON_SECRET`, and let a scheduler call `/leasehold/cron` (docs/run/deploy-serverless.md). A dev server needs neither.
 *
 * @throws {LeaseholdError} `config_invalid` if `maxDuration` is missing, or not a whole number of seconds
 * @example
 * export const jobs = leasehold({ jobs: [sendWelcome] });
 * app.all('/leasehold/*', (c) => jobs.fetch(c.req.raw));
 */
export function leasehold<const List extends readonly Job[]>(
  options: ServerlessOptions<List>,
): ServerlessJobs<List> {
  return createServerlessJobs(options);
}

/** @param ofFramework the `waitUntil` of a framework, which also works on a server, and throws outside of a request */
export function createServerlessJobs<const List extends readonly Job[]>(
  options: ServerlessOptions<List>,
  ofFramework?: Platform['waitUntil'],
): ServerlessJobs<List> {
  const { env } = process;
  const host = detectHost();
  const isDev = host === undefined && isDevServer();
  const seconds = checkCount('maxDuration', options.maxDuration, 86_400) ?? host?.seconds;
  if (options.waitUntil !== undefined && seconds === undefined) {
    const message =
      "is required with waitUntil: set it to your host's function timeout, in seconds";
    throw settingError('maxDuration', message);
  }
  // A process begins jobs only in the first half of its life.
  const usable =
    seconds === undefined || host?.startedAt === undefined ? seconds : Math.floor(seconds / 2);
  if (usable !== undefined && usable <= OVERHEAD_SECONDS)
    throw settingError('maxDuration', 'is too short for any job. Give the function at least 12 s');
  if (options.url && !/^https?:$/.test(URL.parse(options.url)?.protocol ?? ''))
    throw settingError('url', 'must be a URL such as https://www.example.com, or false');
  const toCron = (path = '/leasehold'): string => `${parseMount(path)?.api ?? ''}/cron`;
  const functions = createFunctionHost({
    name: options.name,
    getApps: () => apps,
    deps: () => getDeps(),
    log: guardLogger(options.logger, createJsonLogger()),
    waitUntil:
      options.waitUntil ??
      (ofFramework
        ? (task) => accepts(ofFramework, task) || host?.waitUntil(task)
        : host?.waitUntil),
    isInRequest: () =>
      host
        ? host.isInRequest() || accepts(ofFramework)
        : accepts(ofFramework ?? options.waitUntil) || hasClient(),
    getLifetime: () => {
      const start = host?.startedAt ?? webClock.now();
      return { start, deadline: host?.getDeadline?.() || start + (seconds ?? Infinity) * 1000 };
    },
    getUrl: () => {
      const url = options.url === false ? false : options.url || host?.getUrl();
      return url && `${url.replace(/\/$/, '')}${toCron(options.path)}`;
    },
    secret: env['CRON_SECRET'] || getDevToken(env),
    headers: host?.headers ?? {},
    queue:
      host?.name === 'vercel'
        ? options.use?.find((part) => part.messageQueue)?.messageQueue
        : undefined,
    sweeps: env['VERCEL_ENV'] === 'production',
  });

  const own: App = { ...functions.receiver, fetch: (request) => jobs.fetch(request) };
  const isTest = env['NODE_ENV'] === 'test' && host === undefined;
  const apps: Apps<App> = joinApps(
    options,
    { key: 'serverless', routesBy: ['name', 'path'], isTest },
    own,
  );

  const key = Symbol.for(`leasehold.v1.instance ${options.name} ${toCron(options.path)}`);
  const shared: Shared = ((globalThis as Record<symbol, Shared | undefined>)[key] ??= {
    id: webIds.uuidv7().slice(-8),
    ofWorkers: { recovered: { last: 0, others: 0 }, liveJobs: new Map() },
  });
  const isFunction = host !== undefined || (options.waitUntil !== undefined && !isDev);
  const instance = `${host?.name ?? 'function'}/${shared.id}`;
  const name = isFunction && { workerName: getWorkerName(instance, options, env) };
  const { jobs, getDeps } = createNodeJobs<List>(options, {
    apps,
    options: ['waitUntil', 'maxDuration', 'url'],
    isDev,
    isInRequest: functions.isInRequest,
    getSettings: () => ({
      timeLimit:
        usable !== undefined && !isDev
          ? { name: 'its function', maxTimeoutSeconds: usable - OVERHEAD_SECONDS }
          : undefined,
      environment: host ? host.getEnvironment() : isFunction ? 'production' : undefined,
      databaseUrl: host?.databaseUrl,
    }),
    platform: (...args) =>
      shared.platform ?? { ...functions.platform(...args), ...name, ...shared.ofWorkers },
    serve: (request, path) => {
      const { pathname } = new URL(request.url);
      // The cron keeps its usual address when the apps move to paths below it.
      if (pathname === toCron(path) || pathname === toCron()) return functions.serveCron(request);
      const app = apps.byPath(pathname);
      return app === own ? undefined : app?.fetch(request);
    },
  });
  return {
    ...jobs,
    queueRoute: { POST: functions.serveQueue },
    start: async (startOptions) => {
      if (isFunction || isBuild()) return { stop: async () => undefined };
      const running = await jobs.start(startOptions);
      if (!isDev) shared.platform = (await getDeps()).platform;
      return running;
    },
  };
}

function accepts(
  waitUntil?: Platform['waitUntil'],
  task: Promise<unknown> = Promise.resolve(),
): boolean {
  let isAccepted = waitUntil !== undefined;
  callUnawaited(
    () => waitUntil?.(task),
    () => (isAccepted = false),
  );
  return isAccepted;
}

/**
 * Returns whether a client is connected to a server of this process. Plain Node and Next's Pages Router give a request no
 * context, so only this tells them from a script. A diagnostics channel would miss the request that imports the app.
 */
function hasClient(): boolean {
  const node = process as { _getActiveHandles?(): { server?: unknown }[] };
  return node['_getActiveHandles']?.().some(({ server }) => server) ?? false;
}
