/**
 * Next.js runs in three ways:
 *
 * - On Vercel, it is a function (`function-host.ts`). So is any other deployment that has not called `start`.
 * - On a server, `start` runs a worker. Next.js loads the app's modules several times, and all copies use that one worker.
 * - Under `next dev`, each edit loads a new copy. The newest one starts a worker by itself, and stops the old one.
 */
import { after } from 'next/server';

import type { Platform } from '../../../shared/dispatch/platform.ts';
import type { Job } from '../../../shared/jobs/define-job.ts';
import { errorFields } from '../../../shared/lib/errors.ts';
import { webClock, webIds } from '../../../shared/lib/web-ports.ts';
import type { RecoveredJobs } from '../../../shared/worker/worker.ts';
import { parseMount } from '../../http/mount.ts';
import { checkCount, getWorkerName } from '../../leasehold.ts';
import { createJsonLogger, guardLogger } from '../../logger.ts';
import { createNodeJobs } from '../node/leasehold.ts';
import type { NodeJobs, NodeOptions, Running, StartOptions } from '../node/leasehold.ts';
import { createFunctionHost } from './function-host.ts';

type RouteHandler = (request: Request) => Promise<Response>;

export interface NextOptions<
  List extends readonly Job[] = readonly Job[],
> extends NodeOptions<List> {
  /**
   * How many seconds the routes of Leasehold may run, if you have changed their `maxDuration`. A job's `timeout` must be at least
   * 5 s shorter. Default on Vercel: 300.
   */
  readonly maxDuration?: number;
  /**
   * Where the app reaches itself, such as `https://www.example.com`, with its `basePath`. Leasehold sends `CRON_SECRET` there.
   * Default on Vercel: the production domain, or the branch's URL in a preview.
   */
  readonly url?: string | undefined;
}

export interface NextJobs<List extends readonly Job[] = readonly Job[]> extends NodeJobs<List> {
  /** The exports of `app/leasehold/[[...path]]/route.ts`: the board, the HTTP API and `/leasehold/cron`. */
  readonly route: Readonly<Record<'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE', RouteHandler>>;
  /** The export of `app/leasehold/queue/route.ts`, which Vercel Queues call. It responds with 404 without `vercelQueues`. */
  readonly queueRoute: { readonly POST: RouteHandler };
}

/** What all copies of the app in this process share. */
interface Shared {
  /** Instances on Vercel may have the same host name and process id. */
  readonly id: string;
  readonly recovered: RecoveredJobs;
  options?: StartOptions | undefined;
  running?: Promise<Running>;
  platform?: Platform;
}

const VERCEL_SECONDS = 300;
/** An invocation needs this long for its start, its claim and its report. */
const OVERHEAD_SECONDS = 5;

/**
 * Runs jobs in a Next.js app. On your own server, call `jobs.start()` in `instrumentation.ts`. On Vercel, set `CRON_SECRET`, and
 * add `vercelQueues` or a cron; there, `start` does nothing. `next dev` needs none of this.
 *
 * @throws {LeaseholdError} `config_invalid` if `maxDuration` is not a whole number of seconds
 * @example
 * export const jobs = leasehold({ jobs: [sendWelcome] }); // lib/jobs.ts
 * export const { GET, POST, PUT, PATCH, DELETE } = jobs.route; // app/leasehold/[[...path]]/route.ts
 */
export function leasehold<const List extends readonly Job[]>(
  options: NextOptions<List>,
): NextJobs<List> {
  const { env } = process;
  const isDev = env['NODE_ENV'] === 'development';
  // `vercel env pull` brings most variables of Vercel to a laptop, but not this one.
  const isVercel = !isDev && Boolean(env['VERCEL_REGION']);
  const isProduction = env['VERCEL_ENV'] === 'production';
  const seconds =
    checkCount('maxDuration', options.maxDuration, 86_400) ??
    (isVercel ? VERCEL_SECONDS : Infinity);
  const cron = `${parseMount(options.path ?? '/leasehold')?.api ?? ''}/cron`;
  const domain = isProduction
    ? env['VERCEL_PROJECT_PRODUCTION_URL']
    : env['VERCEL_BRANCH_URL'] || env['VERCEL_URL'];
  const url = options.url || (isVercel && domain ? `https://${domain}` : undefined);
  const bypass = env['VERCEL_AUTOMATION_BYPASS_SECRET'];
  const log = guardLogger(options.logger, createJsonLogger(webClock));
  const host = createFunctionHost({
    deps: () => deps(),
    log,
    waitUntil,
    deadline: () => getVercelDeadline() || webClock.now() + seconds * 1000,
    url: url && `${url.replace(/\/$/, '')}${cron}`,
    secret: env['CRON_SECRET'],
    headers: bypass ? { 'x-vercel-protection-bypass': bypass } : {},
    queue: isVercel ? options.use?.find((part) => part.messageQueue)?.messageQueue : undefined,
    sweeps: isProduction,
  });

  const global = globalThis as Record<symbol, Shared | undefined>;
  const shared = (global[Symbol.for(`leasehold ${options.name} ${cron}`)] ??= {
    id: webIds.uuidv7().slice(-8),
    recovered: { last: 0, others: 0 },
  });
  const name = isVercel && { workerName: getWorkerName(`vercel/${shared.id}`, options, env) };
  let hasStarted = false;
  const start: NodeJobs['start'] = async (startOptions = shared.options) => {
    if (isVercel) return { stop: async () => undefined };
    if (isDev && !hasStarted) {
      shared.running?.then((old) => old.stop({ timeout: '15 min' })).catch(() => undefined);
    }
    hasStarted = true;
    shared.options = startOptions;
    const running = await (shared.running = jobs.start(startOptions));
    shared.platform = (await deps()).platform;
    return running;
  };
  const { deps, ...jobs } = createNodeJobs<List>(options, {
    timeLimit:
      seconds < Infinity && !isDev
        ? { name: 'its function', maxTimeoutSeconds: seconds - OVERHEAD_SECONDS }
        : undefined,
    platform: (config) => {
      if (!isDev || options.wakeUrl)
        return (
          shared.platform ?? { ...host.platform(config), ...name, recovered: shared.recovered }
        );
      if (hasStarted) return shared.platform ?? {};
      // Its first polls find the job that this request adds.
      start().catch((error: unknown) => {
        hasStarted = false;
        log.error('start_failed', errorFields(error));
      });
      return {};
    },
  });
  const handle: RouteHandler = (request) =>
    new URL(request.url).pathname === cron ? host.serveCron(request) : jobs.fetch(request);
  return {
    ...jobs,
    start,
    route: { GET: handle, POST: handle, PUT: handle, PATCH: handle, DELETE: handle },
    queueRoute: { POST: host.serveQueue },
  };
}

function waitUntil(task: Promise<unknown>): void {
  try {
    after(task);
  } catch {
    // There is no request, as in a script. That process stays alive anyway.
  }
}

/** Reads what `getDeadline` of `@vercel/functions` reads, so that apps need not install it. NaN: the host tells none. */
function getVercelDeadline(): number {
  const global = globalThis as Record<
    symbol,
    { get?(): { deadline?: string } | undefined } | undefined
  >;
  return Date.parse(global[Symbol.for('@vercel/request-context')]?.get?.()?.deadline ?? '');
}
