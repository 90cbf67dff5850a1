/**
 * The part of `leasehold()` that all platforms share, and the only place where the ports are put together. There are three
 * lifetimes:
 *
 * 1. The **core** exists from the app's import on. It has only the options, because a build has no database, and a Worker has no
 *    variables yet.
 * 2. The **runtime** exists once per process or isolate, from the first call on. It has the settings, the database and the handlers.
 * 3. The **platform** (`shared/dispatch/platform.ts`) exists per invocation. It has the deadline, and the ways to launch workers
 *    and to set the timer.
 *
 * `functions/platforms/<host>/leasehold.ts` calls `createCore`, creates the runtime on first use, and a platform for each
 * invocation. It passes the host's events on: requests to `serve`, tasks to `runTask`, and its timer to `wake` or `tick`.
 */
import { watchWrites } from '../../shared/alerts/watch-writes.ts';
import { Waits } from '../../shared/api/operation.ts';
import type { SqlPorts } from '../../shared/database/driver.ts';
import type { SchemaGate } from '../../shared/database/schema.ts';
import { checkSchemaName, withSchema } from '../../shared/database/in-schema.ts';
import { createDeclared } from '../../shared/dispatch/declarations.ts';
import { hashCode } from '../../shared/lib/hash.ts';
import { createDispatchState } from '../../shared/dispatch/platform.ts';
import type { Declared, DispatchDeps, Platform } from '../../shared/dispatch/platform.ts';
import type { Env, Hooks, OnError } from '../../shared/handlers/context.ts';
import { defineJob } from '../../shared/handlers/define-job.ts';
import type { Job } from '../../shared/handlers/define-job.ts';
import { checkFormat, createRegistry, testJob } from '../../shared/handlers/registry.ts';
import type { JobRegistry, TimeLimit } from '../../shared/handlers/registry.ts';
import type { LiveFeed } from '../../shared/history/log.ts';
import { currentHandler, pickEnqueueHooks } from '../../shared/jobs/current-handler.ts';
import { pickChain } from '../../shared/jobs/middleware.ts';
import type { Chain } from '../../shared/jobs/middleware.ts';
import type { NewJob } from '../../shared/jobs/options.ts';
import { defined } from '../../shared/lib/collections.ts';
import { parseConfig, parseOptions } from '../../shared/lib/config.ts';
import type { Config } from '../../shared/lib/config.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { guardLogger } from '../../shared/lib/guard-logger.ts';
import { isLoopback } from '../../shared/lib/http.ts';
import { MAX_OWNER_CHARS } from '../../shared/lib/limits.ts';
import { ALERT_TYPE } from '../../shared/lib/names.ts';
import type { Logger, Outbound, Sql } from '../../shared/lib/ports.ts';
import type { Variables } from '../../shared/lib/settings.ts';
import { unchecked } from '../../shared/lib/standard-schema.ts';
import { webClock, webIds, webOutbound, webRandom, webTimer } from '../../shared/lib/web-ports.ts';
import { checkListed } from '../../shared/limits/declare.ts';
import { createIsolateMetrics } from '../../shared/metrics/metrics.ts';
import type { MetricsSource } from '../../shared/metrics/metrics.ts';
import { nameErrors, SIGNAL_PATH, toAppUrl } from './apps.ts';
import type { Apps } from './apps.ts';
import { mountedRequest, parseMount, toAddress } from '../http/mount.ts';
import type { Mount } from '../http/mount.ts';
import { createJobHooks, createJobs } from './jobs.ts';
import type { Jobs } from './jobs.ts';
import { createJsonLogger, createTerminalLogger } from './logger.ts';
import { checkOptionNames, checkQueueNames } from './options.ts';
import type { LeaseholdOptions } from './options.ts';

/** The runtime of this process, and what the host gives the current invocation. */
export interface Invocation {
  readonly runtime: Runtime;
  readonly platform: Platform;
}

/** `leasehold/pglite` replaces the host of an app's jobs through this key. Undefined gives them their host back. */
export const REPLACE_HOST = Symbol.for('leasehold.v1.replaceHost');
export type ReplaceHost = (
  create?: (createRuntime: Core<Job[]>['createRuntime']) => Invocation,
) => void;

/** What an invocation is needed for: a call that only reads, any other call, or a request to the dashboard or the API. */
export type Purpose = 'read' | 'write' | Request;

/** What a platform's `leasehold()` tells the core. */
interface Host {
  getInvocation(purpose: Purpose): Promise<Invocation>;
  /** Undefined: this app is the only one. */
  readonly apps?: Apps<unknown>;
  /** The names of the options that only this platform has. */
  readonly options: readonly string[];
  /** Where the app serves the dashboard and the API. Undefined: Leasehold is a service of its own. */
  readonly mount: Mount | undefined;
  /** Writes the log if the app has no logger. Default: lines of JSON on the console. */
  readonly defaultLogger?: Logger;
  /** Waits for background tasks, on a host that freezes the process after the response. */
  readonly flush?: () => Promise<void>;
}

/** What a platform knows only when the first call arrives. */
interface RuntimeOptions {
  readonly env: Env;
  readonly sql: Sql;
  /** Sends the requests of handlers and of the relay. Default: `fetch`. */
  readonly outbound?: Outbound;
  readonly timeLimit?: TimeLimit | undefined;
  /** The environment if no option or variable names one. Default: `production`. */
  readonly defaultEnvironment?: string;
  /** Lowers the settings to what the host allows. */
  readonly limitConfig?: (config: Config) => Config;
}

/**
 * What lives as long as a process or isolate. It holds no pending promise and no stream, because Workers bind those to one
 * request. All that it remembers may be lost.
 */
export interface Runtime {
  readonly config: Config;
  readonly handlers: JobRegistry;
  readonly declared: Declared;
  /** For the live feed and the metrics, which a platform creates itself. */
  readonly ports: SqlPorts & { readonly sql: Sql; readonly schema: SchemaGate };
  /** Adds the platform of one invocation. The result can add jobs, dispatch and run tasks. */
  createDeps(platform: Platform): DispatchDeps;
  /** Serves one request to the dashboard or the HTTP API. The first one loads their code. */
  serve(request: Request, platform: Platform, mount?: Mount): Promise<Response>;
}

interface Core<List extends readonly Job[]> {
  /** What `leasehold()` returns on every platform. */
  readonly jobs: Jobs<List>;
  readonly log: Logger;
  /**
   * Reads the settings and creates the ports. Call it once, on first use.
   *
   * @throws {LeaseholdError} `config_invalid` with all invalid settings
   */
  createRuntime(options: RuntimeOptions): Runtime;
  /** Returns what the dispatcher needs in the current invocation. */
  getDeps(this: void): Promise<DispatchDeps>;
  /**
   * Serves a request below `path`, and responds with 404 to any other. Never rejects.
   *
   * @param mount only if a framework has mounted Leasehold under another path than that of the options
   */
  serve(request: Request, path: string, mount?: Mount): Promise<Response>;
}

/**
 * Creates the part of `leasehold()` that is the same on every platform. It reads no variable and opens no connection.
 *
 * @throws {LeaseholdError} `config_invalid` for an unknown or wrong option, or a wrong schedule or limit
 */
export function createCore<List extends readonly Job[]>(
  options: LeaseholdOptions<List>,
  host: Host,
): Core<List> {
  const hasOthers = (): boolean => (host.apps?.all().length ?? 1) > 1;
  const getLabel = () => (hasOthers() ? options.name : undefined);
  const log = labelLog(
    guardLogger(options.logger, host.defaultLogger ?? createJsonLogger()),
    getLabel,
  );
  checkOptionNames(options, host.options);
  for (const job of options.jobs) checkFormat(job);
  checkQueueNames(options);
  checkSchemaName(options.schema);
  parseOptions(options);
  const declared = createDeclared(options);
  let replaced: Invocation | undefined;
  const getInvocation = async (purpose: Purpose): Promise<Invocation> =>
    replaced ?? (await host.getInvocation(purpose));
  const getDeps = async (purpose: Purpose = 'write'): Promise<DispatchDeps> => {
    const { runtime, platform } = await getInvocation(purpose);
    return runtime.createDeps(platform);
  };
  const jobsPorts = { deps: getDeps, hasOthers, ...defined({ flush: host.flush }) };
  const replaceHost: ReplaceHost = (create) => void (replaced = create?.(core.createRuntime));
  const jobs = {
    ...nameErrors(createJobs<List>(jobsPorts), options.name),
    [REPLACE_HOST]: replaceHost,
  };
  const [own] = host.apps?.list() ?? [];
  if (own) own.getDeps = () => getDeps('read');
  printDevLink(options, (globalThis as { process?: { env?: Variables } }).process?.env ?? {});
  const core: Core<List> = {
    jobs,
    log,
    getDeps,
    createRuntime: (given) => {
      host.apps?.check(given.env, log);
      printDevLink(options, given.env);
      const hooks = { ...createJobHooks({ ...jobsPorts, env: given.env }), handlerLog: log };
      // Without a logger of the app, show only problems of Leasehold itself. What jobs write is shown in any case.
      const byDefault = isDevelopment(given.env) ? labelLog(createTerminalLogger(), getLabel) : log;
      const ownLog = options.logger === undefined ? { ...byDefault, info: () => undefined } : log;
      return createRuntime(options, {
        ...given,
        declared,
        mount: host.mount,
        apps: host.apps,
        log: ownLog,
        hooks,
        getDeps: () => getDeps('read'),
      });
    },
    serve: async (given, path, mount) => {
      try {
        const moved = host.apps && (await findOldLink(host.apps, given, path));
        const request = mountedRequest(given, path);
        if (moved || !request) return moved ?? new Response('Not found', { status: 404 });
        const { runtime, platform } = await getInvocation(request);
        return await runtime.serve(request, platform, mount);
      } catch (error) {
        const { failureResponse } = await import('../http/problems.ts');
        return failureResponse(error, webIds.uuidv7(), log);
      }
    },
  };
  return core;
}

/** Serves a signal URL whose path belongs to no app any more. At the path of an app, only that app decides. */
async function findOldLink(apps: Apps<unknown>, { url }: Request, path: string) {
  const { pathname } = new URL(url);
  const [end, token] = SIGNAL_PATH.exec(pathname) ?? [];
  const isAt = (app: { path: string }) =>
    pathname === toAddress(`/dashboard${end}`, parseMount(app.path));
  if (token === undefined || [{ path }, ...apps.list()].some(isAt)) return undefined;
  return await (await import('./old-links.ts')).redirectOldLink(apps, token);
}

const PRINTED = new Set<string>();

/** `leasehold dev` prints its link before the app's code runs. So an app at another path prints its own. */
function printDevLink({ name, path = '/leasehold' }: LeaseholdOptions, variables: Variables): void {
  const token = getDevToken(variables);
  const shared = token && URL.parse(String(variables['LEASEHOLD_URL']));
  // The token never leaves this machine.
  if (!shared || !isLoopback(shared.hostname)) return;
  const url = parseMount(path) ? toAppUrl(shared.href, path) : `${shared.origin}/dashboard`;
  if (url === shared.href || PRINTED.has(url)) return;
  PRINTED.add(url);
  // oxlint-disable-next-line no-console -- the app's logger may send its lines elsewhere
  console.log(`· ${name ? `[${name}] ` : ''}the dashboard: ${url}/sign-in?token=${token}`);
}

/** Adds the field `app` to each line. Otherwise the log of several apps would not say whose database is down. */
function labelLog(log: Logger, getName: () => string | undefined): Required<Logger> {
  const write =
    (level: keyof Logger): Logger['info'] =>
    (event, fields) => {
      const app = getName();
      log[level]?.(event, app === undefined ? fields : { app, ...fields });
    };
  return { debug: write('debug'), info: write('info'), warn: write('warn'), error: write('error') };
}

interface CoreParts {
  readonly apps: Apps<unknown> | undefined;
  readonly declared: Declared;
  readonly mount: Mount | undefined;
  readonly log: Logger;
  readonly hooks: Hooks;
  readonly getDeps: () => Promise<DispatchDeps>;
}

function createRuntime(options: LeaseholdOptions, parts: RuntimeOptions & CoreParts): Runtime {
  const { log, declared, hooks, timeLimit, outbound = webOutbound } = parts;
  const { onAlert, limits, use = [] } = options;
  const { sql, writes } = watchWrites(withSchema(parts.sql, options.schema), { ...parts, onAlert });
  const variables: Variables = parts.env;

  const jobs: Job[] = [...options.jobs, testJob];
  if (onAlert)
    jobs.push(
      defineJob({
        type: ALERT_TYPE,
        schema: unchecked(),
        run: async (job, ctx): Promise<void> => {
          await onAlert(await (await loadAlerts()).readAlert(job, forDispatch), ctx);
        },
      }),
    );
  checkTypes(jobs);
  const onError = options.onError ?? (isDevelopment(variables) ? logErrors(log) : undefined);
  const build = hashCode([getWorkerName('', options, variables), options.jobs]);
  const enqueueHooks: Chain = {
    hooks: pickEnqueueHooks(use),
    log,
    stamp: (job) => {
      checkListed(limits, (job as Pick<NewJob, 'limits'>).limits);
      return {
        build,
        app: declared.getApp?.(job as Pick<NewJob, 'type' | 'queue'>),
        added_by: currentHandler.get()?.jobId,
        declared: declared.forJobs?.get(job.queue),
        ...job,
      };
    },
  };
  const middleware = {
    enqueueHooks,
    runHooks: pickChain(use, 'run'),
    errorHooks: pickChain(use, 'mapError'),
  };
  const handlers = createRegistry(
    jobs,
    defined({ timeLimit, onError, limits, listeners: jobs, ...middleware, ...hooks }),
  );
  if (timeLimit) handlers.capTimeouts(timeLimit, log);
  const switches = use.find((part) => part.switches)?.switches;
  const parsed = parseConfig(variables, { ...options, ...switches });
  const isShared = options.name || (isDevelopment(variables) && parsed.url?.endsWith('/leasehold'));
  const url = parsed.url && isShared && options.path && toAppUrl(parsed.url, options.path);
  const wanted = url ? { ...parsed, url } : parsed;
  const config = parts.limitConfig?.(wanted) ?? wanted;
  const named = options.environment || config.environment || getHostEnvironment(variables);

  const schema = { verified: false };
  const ports = { sql, schema, clock: webClock, timer: webTimer, random: webRandom, log };
  const target = use.find((part) => part.createPublisher);
  const publisher = target?.createPublisher?.(parts.env, { ...ports, outbound });
  const forDispatch = {
    ...ports,
    ...defined({
      publisher,
      watchProblems: onAlert && watchProblems,
      devToken: getDevToken(variables),
    }),
    mount: parts.mount,
    writes,
    ids: webIds,
    config,
    handlers,
    declared,
    build,
    enqueueHooks,
    outbound,
    use,
    environment: named || (parts.defaultEnvironment ?? 'production'),
    ...createDispatchState(),
  };
  const toIdentify = ({ access }: Pick<LeaseholdOptions, 'access'>) =>
    access && (async (request: Request) => await access(request, parts.env));
  const forHttp = {
    ...defined({ identify: toIdentify(options), watchOrigins: options.watchOrigins }),
    getOtherApps: () => {
      const [own, ...others] = parts.apps?.list() ?? [];
      // With the same `path`, only the server around the apps knows where it has mounted each.
      return others
        .filter(({ path }) => path !== own?.path)
        .map((app) => ({ ...app, identify: toIdentify(app.options) }));
    },
    waits: new Waits(),
  };
  const ownMetrics = createIsolateMetrics(ports);

  const createDeps = (platform: Platform) => ({
    ...forDispatch,
    platform,
    feed: connectFeed(platform, ownMetrics),
  });
  return {
    config,
    handlers,
    declared,
    ports,
    createDeps,
    serve: async (request, platform, mount = parts.mount) => {
      const { createApp } = await import('../http/app.ts');
      const metrics = platform.metrics ?? ownMetrics;
      const app = createApp({ ...createDeps(platform), ...forHttp, metrics, mount });
      return await app.fetch(request);
    },
  };
}

const loadAlerts = () => import('../../shared/alerts/alerts.ts');

const watchProblems: DispatchDeps['watchProblems'] = async (deps, poll) =>
  (await loadAlerts()).watchProblems(deps, poll);

/** Returns the platform's feed, which also tells this process's metrics of each change. Shared metrics hear of it from the host. */
export function connectFeed({ feed, metrics }: Platform, ownMetrics: MetricsSource): LiveFeed {
  return {
    polls: feed.polls ?? false,
    open: (viewer) => feed.open(viewer),
    changed: () => {
      if (metrics === undefined) void ownMetrics.changed();
      feed.changed();
    },
  };
}

/** Where hosts and npm put the version of an app. */
const VERSION_VARIABLES = [
  'VERCEL_GIT_COMMIT_SHA',
  'RENDER_GIT_COMMIT',
  'RAILWAY_GIT_COMMIT_SHA',
  'HEROKU_SLUG_COMMIT',
  'K_REVISION',
  'npm_package_version',
];

/**
 * Returns the owner of a process's leases, such as `web-1/42@3f9c2ab`.
 *
 * @param instance the host or function, and what tells its processes apart
 */
export function getWorkerName(
  instance: string,
  options: Pick<LeaseholdOptions, 'version'>,
  variables: Variables,
): string {
  const known = [options.version, ...VERSION_VARIABLES.map((name) => variables[name])];
  const version = known.find((one): one is string => typeof one === 'string' && one !== '');
  const name = version
    ? `${instance}@${version.replace(/^([\da-f]{7})[\da-f]{33}$/, '$1')}`
    : instance;
  // With a name that the database rejects, no job would run.
  return name.replaceAll(/[^ -~]/g, '').slice(0, MAX_OWNER_CHARS);
}

/** A laptop comes first, because `vercel env pull` brings it the variables of a deployment. */
function getHostEnvironment(variables: Variables): string | undefined {
  const mode = variables['NODE_ENV'];
  return [
    (mode === 'development' || variables['LEASEHOLD_DEV'] === '1') && 'development',
    variables['VERCEL_TARGET_ENV'],
    variables['VERCEL_ENV'],
    variables['IS_PULL_REQUEST'] === 'true' && 'preview', // Render
    mode,
  ].find((name): name is string => typeof name === 'string' && name !== '');
}

function checkTypes(jobs: readonly Job[]): void {
  const seen = new Set<string>();
  for (const { type } of jobs) {
    if (seen.has(type)) {
      throw new LeaseholdError(
        'config_invalid',
        `Two jobs have the type "${type}". Job types must be unique within an app.`,
        { problems: [{ path: 'jobs', message: `has the type "${type}" twice` }] },
      );
    }
    seen.add(type);
  }
}

/** Returns whether the app runs under `leasehold dev`. */
export function isDevelopment(variables: Variables): boolean {
  const { LEASEHOLD_DEV: isOn, NODE_ENV: mode } = variables;
  return isOn === '1' && mode !== 'production' && hasLocalDatabase(variables);
}

/** Returns the secret with which `leasehold dev` lets the developer in. Headers can't prove that a caller is on this machine. */
export function getDevToken(variables: Variables): string | undefined {
  const { LEASEHOLD_DEV_TOKEN: token } = variables;
  const isUsable = typeof token === 'string' && token.length >= 32 && isDevelopment(variables);
  return isUsable ? token : undefined;
}

/** Defence in depth: if `LEASEHOLD_DEV` is set by mistake in a deployment with a remote database, it grants no access. */
function hasLocalDatabase({ DATABASE_URL: url }: Variables): boolean {
  const host = typeof url === 'string' ? URL.parse(url)?.hostname : undefined;
  return host !== undefined && isLoopback(host);
}

/** Logs the message of each error that a job throws. In production the log has only its code, because it may quote the payload. */
function logErrors(log: Logger): OnError {
  return (error, { type, attempt }) =>
    log.warn('job_threw', { type, attempt, error: String(error) });
}

/**
 * Calls `create` on first use and caches its promise, so that calls which come together share it.
 * After an error, the next call tries again.
 */
export function lazy<Value>(create: () => Promise<Value>): () => Promise<Value> {
  let cached: Promise<Value> | undefined;
  return () =>
    (cached ??= create().catch((error: unknown) => {
      cached = undefined;
      throw error;
    }));
}
