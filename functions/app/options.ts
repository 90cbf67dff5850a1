import type { OnAlert } from '../../shared/alerts/types.ts';
import type { Env, OnError } from '../../shared/handlers/context.ts';
import type { Job } from '../../shared/handlers/define-job.ts';
import type { EventRetention } from '../../shared/lib/config.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import type { Logger } from '../../shared/lib/ports.ts';
import { settingError } from '../../shared/lib/settings.ts';
import { didYouMean } from '../../shared/lib/suggest.ts';
import type { Duration } from '../../shared/lib/time.ts';
import type { Limit } from '../../shared/jobs/define-limit.ts';
import type { QueueOptions } from '../../shared/queues/settings.ts';
import type { Extension } from './extension.ts';
import type { Visitor } from '../http/route.ts';

/** The options of `leasehold()` on every platform. */
export interface LeaseholdOptions<List extends readonly Job[] = readonly Job[]> {
  /** All jobs that this app adds or runs. */
  readonly jobs: List;
  /** The limits from `defineLimit` that these jobs and their steps use. */
  readonly limits?: readonly Limit[];
  /** The settings of the queues of these jobs, by name. Omitted settings keep their current value. */
  readonly queues?: Readonly<Record<string, QueueOptions>>;
  /**
   * Default settings for the queues whose jobs this app runs, and for the queues listed in `queues`. Job definitions and `queues`
   * override them. They don't apply to built-in queues, such as the alert queue.
   */
  readonly defaults?: QueueOptions;
  /**
   * How many handlers may run at once across all processes that share the database, 1 to 10,000. To enforce it, workers have to take
   * turns claiming jobs. Default: no exact limit. If you don't set it, the dispatcher launches up to 100 workers, and code that adds
   * jobs may start more.
   */
  readonly maxConcurrency?: number;
  /**
   * How many jobs one invocation runs one after another, 1 to 100. It takes no new jobs after its first second, so that other queues get
   * a slot too. Default: 1 on Cloudflare and Lambda.
   */
  readonly jobsPerInvocation?: number;
  /**
   * How long an invocation stays alive after a job stops at a wait or a failed step, up to 25 s. It holds no slot during that time. If
   * handler code outside a step continues by then, the job resumes. Default: 3 s; 1 s on Lambda and other hosts that bill for this time.
   */
  readonly suspendGrace?: Duration;
  /**
   * How many days the outbox keeps published events and their payloads, and how many days the inbox remembers event ids. Use the same
   * values in all apps that share a database. Default: `{ payloadDays: 30, eventDays: 90, inboxDays: 90 }`.
   */
  readonly eventRetention?: EventRetention;
  /**
   * Identifies this app in the database and within a deployment. Without a name, Leasehold only logs leftover limits and schedules
   * instead of deleting them when you remove a limit or a job from your code. If two apps with different names implement the same job
   * type, the second app runs no jobs.
   */
  readonly name?: string;
  /**
   * The Postgres schema of this app, as given to `leasehold migrate --schema`. Apps with different schemas share no jobs, queues or
   * limits. Use 2 to 50 characters from a-z, 0-9 and _, and avoid reserved words. Default: `leasehold`.
   */
  readonly schema?: string | undefined;
  /**
   * Your app's version. It is part of each worker's name, so the history shows which code ran a job. Default: the commit on Vercel,
   * Render, Railway or Heroku, the revision on Cloud Run, or the version in package.json under `npm start`.
   */
  readonly version?: string | undefined;
  /**
   * Names this deployment, such as `production` or `staging`. If the database belongs to another environment, as a copy of production
   * does, the app runs no jobs and publishes no events. Default: `LEASEHOLD_ENVIRONMENT`, or what the host's variables say.
   */
  readonly environment?: string | undefined;
  /** The path of the dashboard and of the HTTP API. Default: `/leasehold`. */
  readonly path?: `/${string}`;
  /**
   * Decides who may use the dashboard and the HTTP API. Return the caller's name and scopes, or nothing to grant no access. Without this
   * function, only bearer tokens are accepted, and only if `LEASEHOLD_AUTH_SECRET` is set.
   *
   * @example access: async (request) => ((await isAdmin(request)) ? { name: 'ada', scopes: 'everything' } : undefined)
   */
  readonly access?: (
    request: Request,
    env: Env,
  ) => Visitor | undefined | null | Promise<Visitor | undefined | null>;
  /** Other origins whose pages may use a watch token, such as `https://app.example.com`. Default: only the app's own. */
  readonly watchOrigins?: readonly string[];
  /**
   * Reports errors to your error tracker. It is called for everything that a job throws, even if the job will be retried (see
   * `job.willRetry`). Without it, `leasehold dev` shows the error in your terminal.
   */
  readonly onError?: OnError;
  /** Called when a problem such as a failing queue begins, becomes critical or is resolved. It is also called if the database fails. If it throws, it is retried. */
  readonly onAlert?: OnAlert;
  /** Your own logger: pino, winston or `console`. It gets all events. Default: only problems, as lines of JSON on the console. */
  readonly logger?: Logger;
  /**
   * Your middleware, outermost first, and optional parts: `apiDocs`, `mcp`, `metrics`, `nats`, `relay` and `tracing`. Import each part
   * from its own entry point, such as `leasehold/api-docs`. On Lambda, you can also use the parts from `leasehold/aws-…`.
   *
   * @example use: [mcp, metrics]
   */
  readonly use?: readonly Extension[];
}

const NAMES: Readonly<Record<keyof LeaseholdOptions, true>> = {
  jobs: true,
  limits: true,
  queues: true,
  defaults: true,
  maxConcurrency: true,
  jobsPerInvocation: true,
  suspendGrace: true,
  eventRetention: true,
  name: true,
  schema: true,
  version: true,
  environment: true,
  path: true,
  access: true,
  watchOrigins: true,
  onError: true,
  onAlert: true,
  logger: true,
  use: true,
};

/** In JavaScript, a misspelt option would have no effect. @throws {LeaseholdError} `config_invalid` */
export function checkOptionNames(options: LeaseholdOptions, ofHost: readonly string[]): void {
  // Other frameworks take a function, which would do nothing here.
  if (options.use?.some((part) => typeof part !== 'object' || part === null))
    throw settingError(
      'use',
      'must contain only objects, such as { enqueue, run } or relay({ url, secrets })',
    );
  if ((options.use ?? []).filter((part) => part.createPublisher).length > 1)
    throw settingError(
      'use',
      'has more than one target for events: keep only one of relay, nats, sns, eventBridge and changeDataCapture',
    );
  const { watchOrigins: origins = [] } = options;
  if (!Array.isArray(origins) || origins.some((one: string) => !/^\w+:\/\/[^/*A-Z]+$/.test(one)))
    throw settingError('watchOrigins', "must be a list such as ['https://app.example.com']");
  if (options.onAlert && typeof options.onAlert !== 'function')
    throw settingError('onAlert', 'must be a function');
  const known = [...Object.keys(NAMES), ...ofHost];
  const path = Object.keys(options).find((name) => !known.includes(name));
  if (path === undefined) return;
  throw settingError(path, `is not an option of this leasehold(): use ${known.join(', ')}`);
}

/** Limits under a misspelt name would limit nothing. @throws {LeaseholdError} `config_invalid` */
export function checkQueueNames({ jobs, queues = {} }: LeaseholdOptions): void {
  const used = jobs.map(({ queue }) => queue);
  const name = Object.keys(queues).find((one) => !used.includes(one));
  if (name === undefined) return;
  const advice =
    didYouMean(name, used) || ' Add a job for that queue. The job does not need a `run` function.';
  throw new LeaseholdError(
    'config_invalid',
    `No job uses the queue "${name}" listed in "queues".${advice}`,
  );
}
