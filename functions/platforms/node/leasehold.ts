/**
 * `leasehold()` for a long-running process. It can add jobs and serve the dashboard at once. `start` adds a worker
 * (`functions/app/resident.ts`). A process without one can hand its wake-ups to another (`wake-url.ts`).
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { hostname } from 'node:os';

import type { DispatchDeps, Platform } from '../../../shared/dispatch/platform.ts';
import type { Job } from '../../../shared/handlers/define-job.ts';
import type { TimeLimit } from '../../../shared/handlers/registry.ts';
import type { Config } from '../../../shared/lib/config.ts';
import { errorFields, nameApp } from '../../../shared/lib/errors.ts';
import { joinApps } from '../../app/apps.ts';
import type { Apps } from '../../app/apps.ts';
import { AT_ROOT, parseMount } from '../../http/mount.ts';
import type { Jobs } from '../../app/jobs.ts';
import { createCore, getWorkerName, isDevelopment, lazy } from '../../app/leasehold.ts';
import type { Runtime } from '../../app/leasehold.ts';
import type { LeaseholdOptions } from '../../app/options.ts';
import { createIdlePlatform, createResident } from '../../app/resident.ts';
import type { Running, StartOptions } from '../../app/resident.ts';
import { isBuild, rejectWriteInBuild } from './build.ts';
import { createHandler } from './handler.ts';
import type { NodeHandler } from './handler.ts';
import { nodeOutbound } from './outbound.ts';
import { openDatabase } from './pg.ts';
import type { ChooseDatabase, PgPool } from './pg.ts';
import { isWatchScript } from './watch-script.ts';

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
  return createNodeJobs(options).jobs;
}

export interface NodeOptions<
  List extends readonly Job[] = readonly Job[],
> extends LeaseholdOptions<List> {
  /**
   * A `pg` Pool, a function that picks a URL from the environment variables, or `neonOverHttp` from `leasehold/neon`, which opens no
   * connection. Default: a new pool for `process.env.DATABASE_URL`.
   */
  readonly database?: PgPool | ChooseDatabase;
  /**
   * Where the jobs run: the URL of Leasehold in a worker process or on another host, such as `http://worker:3000/leasehold`. If this
   * process hasn't called `start`, it requests that URL after each commit to wake the worker. Both processes need the same
   * `LEASEHOLD_AUTH_SECRET`.
   */
  readonly wakeUrl?: string | undefined;
}

export interface NodeJobs<List extends readonly Job[] = readonly Job[]> extends Jobs<List> {
  /**
   * Runs jobs in this process until `stop`. Without it, this process only adds jobs, and others run them. If the database is
   * unreachable, it resolves within 5 s and keeps trying. A second call returns the same worker. During `next build`, it does nothing.
   *
   * @throws {LeaseholdError} `config_invalid` for an invalid option, `schema_mismatch` if the database is not migrated. In a package
   *   script named `dev` that runs without `leasehold dev`, it logs the error instead, and starts no worker.
   */
  start(options?: StartOptions): Promise<Running>;
  /** Serves the dashboard and the HTTP API: a handler for web-standard requests under `path`. */
  fetch(this: void, request: Request): Promise<Response>;
  /**
   * Serves the dashboard and the HTTP API in Express, Fastify and `node:http`. It works behind a body parser, and under any path at
   * which Express mounts it. Requests for other paths go on to your app.
   *
   * @example app.use('/leasehold', jobs.handler); // Express
   * @example app.addHook('onRequest', jobs.handler); // Fastify
   */
  readonly handler: NodeHandler;
}

/** A host that runs Node, but may freeze or end the process. */
interface NodeHost {
  readonly apps: Apps<unknown>;
  /** The names of its own options. */
  readonly options: readonly string[];
  /** Whether a dev server runs the app. A request then starts a worker without `start`. */
  readonly isDev: boolean;
  isInRequest(): boolean;
  /** Called once, on first use. */
  getSettings(): {
    readonly timeLimit: TimeLimit | undefined;
    /** Both count only if the variables name none. */
    readonly environment: string | undefined;
    readonly databaseUrl: string | undefined;
  };
  /** Replaces parts of the platform for the current invocation, unless a worker runs. */
  platform(config: Config, hasRequest: boolean): Partial<Platform>;
  /** Serves the host's own routes below `path`. */
  serve(request: Request, path: string): Promise<Response> | undefined;
}

/** Runs a function in the context in which Leasehold was imported. So it sees no `AsyncLocalStorage` of a request. */
const detach = AsyncLocalStorage.snapshot();

const loadWakeUrl = () => import('./wake-url.ts');

/** Returns whether a dev server runs this process. A test may want several workers in one. */
export function isDevServer(): boolean {
  const { env, execArgv } = process;
  const mode = env['NODE_ENV'];
  return (
    mode === 'development' || execArgv.includes('--hot') || (mode !== 'test' && isDevelopment(env))
  );
}

/** The app's script for development, without `leasehold dev`. It must keep working for a colleague who has no tables for jobs yet. */
function isPlainDevScript(env: NodeJS.ProcessEnv): boolean {
  const watches = isWatchScript(env['npm_lifecycle_script']) && env['NODE_ENV'] !== 'production';
  return (watches || /\bdev\b/.test(env['npm_lifecycle_event'] ?? '')) && !env['LEASEHOLD_DEV'];
}

/** Creates what `leasehold()` returns in Node, and `getDeps` for a host that has more ways in. */
export function createNodeJobs<const List extends readonly Job[]>(
  options: NodeOptions<List>,
  host?: NodeHost,
): { readonly jobs: NodeJobs<List>; readonly getDeps: () => Promise<DispatchDeps> } {
  const { path = '/leasehold', wakeUrl } = options;
  const isDev = host?.isDev ?? isDevServer();
  // Each app has its own worker and handler, so only a hot reload looks for one by its name.
  const routesBy = isDev ? (['name'] as const) : [];
  const isTest = process.env['NODE_ENV'] === 'test' && !isDev;
  const core = createCore(options, {
    apps: host?.apps ?? joinApps(options, { key: 'node', routesBy, isTest }, undefined),
    // Also at the root, a proxy may have ended TLS. So a process can never insist on https.
    mount: parseMount(path) ?? AT_ROOT,
    options: ['database', 'wakeUrl', ...(host?.options ?? [])],
    getInvocation: async (purpose) => {
      rejectWriteInBuild(purpose);
      const { runtime, idle } = await getProcess();
      if (isBuild()) return { runtime, platform: idle };
      const hasRequest = typeof purpose !== 'string';
      // The first polls of this worker find the job that the current request adds. `leasehold dev` has asked for a worker.
      const needsWorker =
        host?.isDev === true &&
        !wakeUrl &&
        (hasRequest || isDevelopment(process.env) || host.isInRequest());
      if (needsWorker) resident.startSoon();
      const parts =
        resident.getWorker()?.platform ??
        (needsWorker ? {} : host?.platform(runtime.config, hasRequest));
      return { runtime, platform: { ...idle, ...parts } };
    },
  });
  const getProcess = lazy(async (): Promise<{ runtime: Runtime; idle: Platform }> => {
    const { timeLimit, environment, databaseUrl } = host?.getSettings() ?? {};
    const env = { ...process.env, DATABASE_URL: process.env['DATABASE_URL'] || databaseUrl };
    const runtime = core.createRuntime({
      env: process.env,
      sql: await openDatabase(options.database, env, core.log, { isShared: isDev }),
      outbound: nodeOutbound,
      timeLimit,
      defaultEnvironment: environment ?? 'development', // as is usual without NODE_ENV
    });
    const workerName = getWorkerName(`${hostname()}/${process.pid}`, options, process.env);
    const idle: Platform = {
      ...createIdlePlatform(runtime, workerName, () => resident.getWorker()?.pollsOften !== true),
      sharesPromises: true,
      detach,
      ...(wakeUrl && {
        forward: (await loadWakeUrl()).createForward(wakeUrl, runtime.config, runtime.ports.log),
      }),
    };
    return { runtime, idle };
  });
  const resident = createResident(options, {
    isDev,
    log: core.log,
    defer: (run) => setImmediate(run),
    getIdleDeps: () => getProcess().then(({ runtime, idle }) => runtime.createDeps(idle)),
  });

  const serve = async (request: Request, at: string): Promise<Response> => {
    if (
      wakeUrl &&
      resident.getWorker() === undefined &&
      request.headers.has((await loadWakeUrl()).FORWARDED)
    )
      return new Response('This process runs no jobs.', { status: 503 });
    return await (host?.serve(request, at) ?? core.serve(request, at, parseMount(at)));
  };
  return {
    getDeps: core.getDeps,
    jobs: {
      ...core.jobs,
      start: async (given) => {
        try {
          if (!isBuild()) return await resident.start(given);
        } catch (error) {
          if (!isPlainDevScript(process.env)) throw nameApp(error, options.name);
          const advice =
            'Your app is running without a worker. To run jobs, use: npx leasehold dev -- <your command>';
          core.log.error('start_failed', { ...errorFields(error), advice });
        }
        return { stop: async () => undefined };
      },
      fetch: (request) => serve(request, path),
      handler: createHandler(serve, path),
    },
  };
}
