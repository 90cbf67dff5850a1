import type { Backoff } from '../jobs/backoff.ts';
import type { EventDefinition, EventInput, EventOutput } from '../jobs/define-event.ts';
import type { DefinedOptions } from '../jobs/defined-options.ts';
import type { JobRequest, PayloadArgs } from '../jobs/enqueue.ts';
import { defined } from '../lib/collections.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { StandardSchema } from '../lib/standard-schema.ts';
import type { Duration } from '../lib/time.ts';
import type { Stored } from '../lib/values.ts';
import type { Find, HandlerJob, JobContext, RunBatch, UndoJob } from './context.ts';
import type { OnCancel, OnDead } from './on-end.ts';

/** Raise it when a copy of an earlier version could no longer add or run a `Job` of this one. */
export const JOB_FORMAT = 1;

/**
 * The function that does the work. Its result is stored if it is JSON of at most 256 KiB.
 *
 * A job keeps the type of its result as `() => Result`. So the compiler reads the function's body only
 * when someone asks for the result (`JobResult`), and a job may use `jobs` or add itself without referring to itself.
 */
// oxlint-disable-next-line typescript/no-explicit-any -- with any other type, the compiler would read the body at once
export type Run<Output, Result = any, Seen = HandlerJob<Output>> = (
  job: Seen,
  context: JobContext,
) => Result | PromiseLike<Result>;

/** Producers rely on the result that a job has promised, so other code for it must return the same. */
type Implementation<Output, Handler, Undone> = Handler extends () => infer Result
  ? [Awaited<Result>] extends [void]
    ? RunAs<JobFor<Output, Undone>>
    : Run<Output, Awaited<Result>, JobFor<Output, Undone>>
  : RunAs<JobFor<Output, Undone>>;

type RunAs<Seen> = Run<unknown, AnyValue, Seen>;

type JobFor<Output, Undone> = unknown extends Undone ? HandlerJob<Output> : UndoJob<Undone, Output>;

/** The result type when the compiler has not seen a `find`. It reads options in order, so this text puts the fix into its error message. */
type NoFind = 'Write `find` before `run`';

/** `any` and `never` would pass a plain `extends`. */
type IfFind<Found, Then, Else> = 0 extends 1 & Found
  ? Then
  : [Found, NoFind] extends [NoFind, Found]
    ? Else
    : Then;

/** The stored result of a step, derived from the return type of its `find`. */
type StepResult<Found> = unknown extends Found
  ? Found
  : [NonNullable<Found>] extends [never]
    ? unknown
    : Stored<NonNullable<Found>>;

type RunWith<Output, Found> = RunAs<
  NoInfer<IfFind<Found, UndoJob<StepResult<Found>, Output>, HandlerJob<Output>>>
>;

type ResultOf<Handler> = Handler extends (...args: never) => infer Value ? Value : AnyValue;

export interface JobOptions<
  Type extends string,
  Input,
  Output,
  Handler = Run<Output>,
  On extends EventDefinition = EventDefinition,
  Found = unknown,
> extends DefinedOptions<Output> {
  /** A name for this kind of job, such as `'email.welcome'`, 1 to 128 characters. It must be unique in the app and must not change, because stored jobs refer to it. */
  readonly type: Type;
  /**
   * Jobs in a queue share its limits and can be paused together. If several job types share a queue, set `concurrency`, `rateLimit`,
   * `backoff`, `keyConcurrency` and `keyAfterDeath` in `leasehold({ queues })` instead of here. Default: a separate queue, named after
   * the type.
   */
  readonly queue?: string;
  /** Validates the payload. Use zod, valibot, arktype or any other Standard Schema library. Default: the schema of the events in `on`, or no payload. */
  readonly schema?: StandardSchema<Input, Output>;
  /** How long one attempt may run. A value above the platform's time limit is capped, with a warning. Default: the queue's setting, 15 minutes; 25 s on Cloudflare. */
  readonly timeout?: Duration;
  /** Stops stuck attempts. If the handler doesn't call `progress` with a new value for this long, its lease is no longer renewed, and the attempt is stopped when the lease expires. Default: no such limit. */
  readonly progressEvery?: Duration;
  /** How long a job stays reserved if its worker crashes. A live worker renews the lease, so a job may run longer than this. Default: the queue's setting, 30 s. */
  readonly lease?: Duration;
  /** The payload versions that this code understands. New jobs get the highest one. A job with any other version waits for a worker that understands it. Default: `[1]`. */
  readonly schemaVersions?: readonly number[];
  /** How many jobs in the queue may run at once across all workers, 1 to 10,000. For a limit per customer, see `fairShare`. Default: no limit. */
  readonly concurrency?: number;
  /** How many jobs in the queue may start per period, such as `{ units: 100, per: '1 min' }`. Default: no limit. */
  readonly rateLimit?: RateLimit;
  /** How many jobs of one `fairShare` tenant or `orderingKey` may run at the same time, 1 to 100. Default: 1, in strict order; 10 with `fairShare`. */
  readonly keyConcurrency?: number;
  /** Whether a dead job holds up later jobs with the same `orderingKey` (`'block'`), or lets them run (`'continue'`). Default: `'block'`; `'continue'` with `fairShare`. */
  readonly keyAfterDeath?: 'block' | 'continue';
  /** The delay before a retry, for all jobs in the queue: a fixed duration, or `{ initial, max, factor, jitter }`. Default: starts at 30 s and doubles up to 1 hour, with full jitter. */
  readonly backoff?: Backoff;
  /** Reports a job as late if it is still unfinished this long after it first became due. The job still runs. Default: a job is late after waiting 4 minutes for a free slot. */
  readonly sla?: Duration;
  /** Raises a critical alert when no job of this type has succeeded for this long, even if none was added. Allow time for the job to run, such as `'25 h'` for a daily job. Default: none. */
  readonly expectSuccessEvery?: Duration;
  /** Adds the job whenever one of these events is published, with its data as the payload (docs/guides/events.md). */
  readonly on?: [EventInput<On>] extends [NoInfer<Input>]
    ? readonly On[]
    : 'The event data does not match the `schema` of this job';
  /** Adds the job on a cron schedule (minute, hour, day of the month, month, weekday). For options, write `{ pattern, payload, overlap: 'skip' }`. For several schedules, pass a list. */
  readonly cron?: Cron<NoInfer<Input>> | readonly Cron<NoInfer<Input>>[];
  /** IANA time zone of `cron`, such as `'Europe/Oslo'`. Default: `'UTC'`. */
  readonly timeZone?: string;
  /** The handler that does the work. If one app adds the job and another runs it, leave this out and call `implement` in the app that runs it. */
  readonly run?: Handler;
  /**
   * For a job that undoes a step: finds out whether the step took effect, if that is unknown. `run` receives the return value as
   * `undoes.result`, and is skipped if the value is null, undefined, false or `[]`. Default: a person decides.
   */
  readonly find?: Find<NoInfer<Output>, Found>;
  /** Use this instead of `run` to handle many due jobs in one call. */
  readonly runBatch?: RunBatch<Output>;
  /** Runs as a separate job whenever a job of this type fails for good, even after a crash. To remove the hook from an app that has no `name`, deploy once with `null`. */
  readonly onDead?: OnDead<Output> | null;
  /** Runs as a separate job whenever a job of this type is cancelled, expires or is replaced. It receives the reason. */
  readonly onCancel?: OnCancel<Output> | null;
  /** The most jobs that a worker takes at once, 1 to 100. 1 turns batches off. If job types share a queue, the smallest value applies. Default: 50 with `runBatch`, else 100. */
  readonly batchSize?: number;
  /**
   * If true, no API token can add, copy, edit or claim jobs in this queue, so the handler can trust the payload. Default: false.
   */
  readonly internal?: boolean;
}

/** How many jobs may start per period. Unlike the `rate` in `defineLimit`, it has no `burst`: all the jobs of a period may start at once. */
export interface RateLimit {
  /** 1 to 10,000. Each start of a job is one unit. */
  readonly units: number;
  /** 100 ms to 1 day, such as `'1 min'`. */
  readonly per: Duration;
}

/** One schedule of a job. The pattern alone is enough if the job needs no payload. */
export type Cron<Input> = [Input] extends [undefined]
  ? string | CronOptions<Input>
  : PatternAndPayload<Input>;

export interface PatternAndPayload<Input> extends CronOptions<Input> {
  readonly payload: Input;
}

export interface CronOptions<Input> {
  /** Minute, hour, day of the month, month, weekday: `'0 3 * * *'`. */
  readonly pattern: string;
  /** The payload of each job. */
  readonly payload?: Input;
  /** IANA time zone. Default: `timeZone` of the job. */
  readonly timeZone?: string;
  /** With `'skip'`, a scheduled run is skipped if the schedule's previous job is still unfinished. Default: `'allow'`. */
  readonly overlap?: 'allow' | 'skip';
  /** The schedule's name, unique in the app. Default: the job's type, with a number added for later entries in the list, as in `'report:2'`. */
  readonly name?: string;
}

/** What `defineJob` was called with. The worker runs a job from this. */
// oxlint-disable-next-line typescript/no-explicit-any -- a queue may hold jobs with any payload
export type JobDefinition = JobOptions<string, any, any>;

// oxlint-disable-next-line typescript/no-explicit-any -- a list may hold jobs with any payload
type AnyValue = any;

/** A job definition: the shape of its payload, and the code that runs it. */
export interface Job<
  Type extends string = string,
  Input = AnyValue,
  Output = AnyValue,
  Handler = unknown,
  Undone = AnyValue,
> {
  readonly type: Type;
  readonly queue: string;
  /** Pairs this job with a payload, without adding it yet. Pass the result in a list to `enqueue`, `transaction` or `spawn`, or as a step's `undo`. */
  job(...args: PayloadArgs<Input>): JobRequest<Job<Type, Input, Output, Handler>, Undone>;
  /**
   * Declares the result type of a job that has no `run`, for apps that import only its definition. The compiler checks the `run` that
   * you pass to `implement` against this type, but doesn't check a `runBatch`. Nothing is checked at run time.
   *
   * @example defineJob({ type: 'report.build', schema }).returns<{ url: string }>()
   */
  returns<Result>(): Job<Type, Input, Output, () => Result, Undone>;
  /**
   * For an undo job without `find`: declares the result type of the steps that it undoes. This becomes the type of `undoes.result` in
   * `implement`. Nothing is checked at run time.
   *
   * @example defineJob({ type: 'refund' }).undoes<Charge>().implement(({ undoes }) => bank.refund(undoes.result.id))
   */
  undoes<Result>(): Job<Type, Input, Output, Handler, Result>;
  /** Returns this definition with a handler attached. */
  implement<Own extends Implementation<Output, Handler, Undone>>(
    run: Own,
    more?: Pick<JobOptions<Type, Input, Output>, 'onDead' | 'onCancel'> & {
      readonly find?: Find<Output, Undone>;
    },
  ): Job<Type, Input, Output, () => ResultOf<Own>, Undone>;
  // Keep the two signatures apart. With one, the jobs of two copies of the package don't fit each other's types.
  /** Returns this definition with a batch handler attached, which runs many jobs at once. */
  implement(
    run: { readonly runBatch: RunBatch<Output> },
    more?: Pick<JobOptions<Type, Input, Output>, 'onDead' | 'onCancel'>,
  ): Job<Type, Input, Output, Run<Output>>;
  /** @hidden Only a type. */
  readonly '~input'?: Input;
  /** @hidden Only a type. */
  readonly '~run'?: Handler;
  /** @hidden See `JOB_FORMAT`. */
  readonly '~format': number;
  /** @hidden */
  readonly '~options': JobOptions<Type, Input, Output>;
}

/**
 * Defines a kind of job. List it in `leasehold({ jobs })`, and add jobs with `jobs.enqueue`. By default, a failing job gets 15
 * attempts with exponential backoff. The definition doesn't depend on a platform, so apps, workers and tests can all import it.
 *
 * @example
 * export const sendWelcome = defineJob({
 *   type: 'email.welcome',
 *   schema: z.object({ to: z.email() }),
 *   run: (job, { env, signal }) => sendMail(env.MAIL_KEY, job.payload.to, { signal }),
 * });
 */
export function defineJob<
  const Type extends string,
  On extends EventDefinition = never,
  Input = [On] extends [never] ? undefined : EventInput<On>,
  Output = [On] extends [never] ? Input : EventOutput<On>,
  Handler = unknown,
  Found = NoFind,
>(
  // As a constraint of `Handler`, `RunWith` would be resolved before the compiler has read `find`.
  definition: JobOptions<Type, Input, Output, Handler & RunWith<Output, Found>, On, Found>,
): Job<Type, Input, Output, () => ResultOf<Handler>, IfFind<Found, StepResult<Found>, unknown>> {
  const options = withEventSchema(definition as JobDefinition) as JobOptions<Type, Input, Output>;
  const { type, queue = type } = options;
  return {
    '~format': JOB_FORMAT,
    type,
    queue,
    job: (...[payload, enqueueOptions = {}]) => ({
      '~options': options,
      '~args': [payload, enqueueOptions],
    }),
    returns: () => defineJob(definition) as never,
    undoes: () => defineJob(definition) as never,
    implement: (run: object, more?: object) => {
      const { run: _run, runBatch: _runBatch, ...rest } = definition;
      return defineJob({
        ...rest,
        ...more,
        ...(typeof run === 'function' ? { run: run as Run<Output> } : run),
      }) as never;
    },
    '~options': options,
  };
}

/** A job without a schema takes that of its events. With several, it could not tell which one a stored payload belongs to. */
function withEventSchema(definition: JobDefinition): JobDefinition {
  const { type, on = [], schema } = definition;
  const schemas = new Set(Array.from(on, (event) => event['~options'].schema));
  if (schema !== undefined || schemas.size === 0) return definition;
  if (schemas.size === 1) return { ...definition, ...defined({ schema: [...schemas][0] }) };
  const message = `The job "${type}" needs a schema, because its events have different schemas.`;
  throw new LeaseholdError('config_invalid', message);
}
