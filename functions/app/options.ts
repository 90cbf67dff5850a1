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
  /** The limits that these jobs and their steps take, from `defineLimit`. */
  readonly limits?: readonly Limit[];
  /** The settings of the queues of these jobs, by name. What you leave out keeps its value. */
  readonly queues?: Readonly<Record<string, QueueOptions>>;
  /**
   * Settings for all of this app's own queues: those whose jobs it runs, and those in `queues`. A definition and `queues` win over
   * them. They don't apply to built-in queues, such as the one for alerts.
   */
  readonly defaults?: QueueOptions;
  /**
   * How many handlers run at the same time in all processes together, per database, 1 to 10,000. Claims enforce it, and run one
   * after another for that. Default: no exact limit. The dispatcher then launches up to 100 workers, and producers add their own.
   */
  readonly maxConcurrency?: number;
  /**
   * How many jobs one invocation runs one after another, 1 to 100. It takes none after its first second, so that other queues
   * get a slot too. Default: 1 on Cloudflare and Lambda.
   */
  readonly jobsPerInvocation?: number;
  /**
   * How long an invocation stays after a job has stopped for a wait or a failed step, without a slot, up to 25 s. If code outside of
   * steps goes on within this time, the job resumes. Default: 3 s; 1 s on Lambda and other function hosts that bill this time.
   */
  readonly suspendGrace?: Duration;
  /**
   * How many days the outbox keeps the payload of a published event and the event itself, and the inbox its id. Give all apps
   * of one database the same numbers. Default: `{ payloadDays: 30, eventDays: 90, inboxDays: 90 }`.
   */
  readonly eventRetention?: EventRetention;
  /**
   * Names this app in the database, and among the apps of one deployment. Without a name, deleted limits and the schedules of
   * deleted jobs stay, and are logged. If apps with different names implement the same job type, the second one runs no jobs.
   */
  readonly name?: string;
  /**
   * The Postgres schema of this app, as given to `leasehold migrate --schema`. Apps with different schemas share no jobs, queues
   * or limits. 2 to 50 of a-z, 0-9 and _, and no reserved word. Default: `leasehold`.
   */
  readonly schema?: string | undefined;
  /**
   * The version of your app. It stands in the name of each worker, so the history shows which code ran a job. Default: the
   * commit that Vercel, Render, Railway or Heroku name, the revision on Cloud Run, or under `npm start` that of package.json.
   */
  readonly version?: string | undefined;
  /**
   * Names this deployment, such as `production` or `staging`. In a database of another environment, such as a copy, the app
   * runs no jobs and publishes no events. Default: `LEASEHOLD_ENVIRONMENT`, or what the host's variables say.
   */
  readonly environment?: string | undefined;
  /** The path of the dashboard and of the HTTP API. Default: `/leasehold`. */
  readonly path?: `/${string}`;
  /**
   * Lets people and services use the dashboard and the HTTP API: return who it is and what they may do, or nothing. Without it,
   * only bearer tokens count, and only if `LEASEHOLD_AUTH_SECRET` is set.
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
   * Called with everything that a job throws, also when it will be tried again: see `job.willRetry`. For your error tracker. Without it,
   * `leasehold dev` shows the error in your terminal.
   */
  readonly onError?: OnError;
  /** Called when a problem begins, such as a failing queue, when it becomes critical, and when it is over. It is retried, and is also called if the database fails. */
  readonly onAlert?: OnAlert;
  /** Your own logger: pino, winston or `console`. It gets all events. Default: only problems, as lines of JSON on the console. */
  readonly logger?: Logger;
  /**
   * Your middleware, outermost first, and optional parts, each from a sub-path of its own: `apiDocs` from `leasehold/api-docs`, `mcp`, `metrics`, `nats`, `relay` and `tracing`.
   * On Lambda also the parts from `leasehold/aws-…`.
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
      'takes only objects, such as { enqueue, run } or relay({ url, secrets })',
    );
  if ((options.use ?? []).filter((part) => part.createPublisher).length > 1)
    throw settingError(
      'use',
      'has more than one target for events: keep only one of relay, nats, sns, eventBridge and changeDataCapture',
    );
  const { watchOrigins: origins = [] } = options;
  if (!Array.isArray(origins) || origins.some((one: string) => !/^\w+:\/\/[^/*A-Z]+$/.test(one)))
    throw settingError('watchOrigins', "takes a list such as ['https://app.example.com']");
  if (options.onAlert && typeof options.onAlert !== 'function')
    throw settingError('onAlert', 'must be a function');
  const known = [...Object.keys(NAMES), ...ofHost];
  const path = Object.keys(options).find((name) => !known.includes(name));
  if (path === undefined) return;
  throw settingError(path, `is no option of this leasehold(): use ${known.join(', ')}`);
}

/** Limits under a misspelt name would limit nothing. @throws {LeaseholdError} `config_invalid` */
export function checkQueueNames({ jobs, queues = {} }: LeaseholdOptions): void {
  const used = jobs.map(({ queue }) => queue);
  const name = Object.keys(queues).find((one) => !used.includes(one));
  if (name === undefined) return;
  const advice = didYouMean(name, used) || ' Add its job, if need be without `run`.';
  throw new LeaseholdError(
    'config_invalid',
    `No job uses the queue "${name}" of "queues".${advice}`,
  );
}
