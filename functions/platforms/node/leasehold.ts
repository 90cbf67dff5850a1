/** `leasehold()` for a process that stays alive. It can add jobs and serve the board at once. `start.ts` runs its worker. */
import { hostname } from 'node:os';

import type { DispatchDeps, Platform } from '../../../shared/dispatch/platform.ts';
import { createFeedHub } from '../../../shared/history/feed.ts';
import type { Job } from '../../../shared/jobs/define-job.ts';
import type { TimeLimit } from '../../../shared/jobs/registry.ts';
import type { Config } from '../../../shared/lib/config.ts';
import { milliseconds } from '../../../shared/lib/time.ts';
import { AT_ROOT, mountedRequest, parseMount } from '../../http/mount.ts';
import type { Jobs } from '../../jobs.ts';
import { createCore, getWorkerName, lazy } from '../../leasehold.ts';
import type { Runtime } from '../../leasehold.ts';
import type { LeaseholdOptions } from '../../options.ts';
import { nodeOutbound } from './outbound.ts';
import { openPool } from './pg.ts';
import type { PgPool } from './pg.ts';
import { detach, startWorker } from './start.ts';
import type { ProcessWorker, Running, StartOptions } from './start.ts';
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
