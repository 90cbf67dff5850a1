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

/** The result of a `find` that the compiler has not seen. It reads the options in their order, so its error names this cure. */
type NoFind = 'Write `find` before `run`';

/** `any` and `never` would pass a plain `extends`. */
type IfFind<Found, Then, Else> = 0 extends 1 & Found
  ? Then
  : [Found, NoFind] extends [NoFind, Found]
    ? Else
    : Then;

/** What a step has stored, if its `find` returns this. */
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
  /** Names this kind of job in the whole app, for ever: `'email.welcome'`. 1 to 128 characters. */
  readonly type: Type;
  /** Jobs of one queue share its limits and can be paused together. If types share a queue, set its `concurrency`, `rateLimit`, `backoff`, `keyConcurrency` and `keyAfterDeath` in `queues`, and not here. Default: a queue of its own, with the name of the type. */
  readonly queue?: string;
  /** Checks the payload: a schema of zod, valibot, arktype or another library with Standard Schema. Default: that of the events in `on`, or no payload. */
  readonly schema?: StandardSchema<Input, Output>;
  /** The longest time of one attempt. Above the limit of the platform, it is capped with a warning. Default: the setting of the queue, 15 minutes; 25 s on Cloudflare. */
  readonly timeout?: Duration;
  /** If an attempt has not called `progress` with a new value for this long, its lease is no longer renewed. It is stopped when that ends. Default: no such limit. */
  readonly progressEvery?: Duration;
  /** How long a job stays taken when its function dies. Default: the setting of the queue, 30 s. */
  readonly lease?: Duration;
  /** Versions of the payload that this code understands. New jobs get the highest. Jobs with another one wait for other code. Default: `[1]`. */
  readonly schemaVersions?: readonly number[];
  /** How many jobs of its queue may run at the same time, 1 to 10,000. Default: no limit. */
  readonly concurrency?: number;
  /** How many jobs of its queue may start within a time: `{ units: 100, per: '1 min' }`. Default: no limit. */
  readonly rateLimit?: RateLimit;
  /** How many jobs of one `fairShare` tenant or `orderingKey` may run at the same time, 1 to 100. Default: 1, in strict order; 10 with `fairShare`. */
  readonly keyConcurrency?: number;
  /** Whether the next jobs of an `orderingKey` wait for a dead job (`'block'`), or run (`'continue'`). Default: `'block'`; `'continue'` with `fairShare`. */
  readonly keyAfterDeath?: 'block' | 'continue';
  /** The pause before a retry, for all jobs of its queue: a fixed duration, or `{ initial, max, factor, jitter }`. Default: 30 s, 1 hour, doubling, and full jitter. */
  readonly backoff?: Backoff;
  /** A job is reported as late if it has not ended this long after it was first due. It still runs. Default: it is late after 4 minutes without a slot. */
  readonly sla?: Duration;
  /** Raises a critical alert when no job of this type has succeeded for this long, also if none was added. Leave room for the run: `'25 h'` for a daily job. Default: none. */
  readonly expectSuccessEvery?: Duration;
  /** Adds the job whenever one of these events is published, with its data as the payload (docs/guides/events.md). */
  readonly on?: [EventInput<On>] extends [NoInfer<Input>]
    ? readonly On[]
    : 'The data of an event does not fit the `schema` of this job';
  /** Adds the job at these times: minute, hour, day of the month, month, weekday. With options: `{ pattern, payload, overlap: 'skip' }`. May be a list. */
  readonly cron?: Cron<NoInfer<Input>> | readonly Cron<NoInfer<Input>>[];
  /** IANA time zone of `cron`, such as `'Europe/Oslo'`. Default: `'UTC'`. */
  readonly timeZone?: string;
  /** Does the work. Leave it out where jobs are only added, and use `implement` where they run. */
  readonly run?: Handler;
  /** For an undo: looks up a step whose outcome is unknown. `run` gets what it returns as `undoes.result`, and is skipped for null, undefined, false or `[]`. Default: a person decides. */
  readonly find?: Find<NoInfer<Output>, Found>;
  /** Instead of `run`: does the work of many due jobs in one call. */
  readonly runBatch?: RunBatch<Output>;
  /** Runs as a job of its own each time a job of this type dies, also by a crash. `null` removes it in an app without a `name`. */
  readonly onDead?: OnDead<Output> | null;
  /** The same for each job of this type that is cancelled, expires or is replaced. It gets the reason. */
  readonly onCancel?: OnCancel<Output> | null;
  /** The most jobs that a worker takes at once, 1 to 100. 1 turns batches off. The smallest value in a queue counts. Default: 50 with `runBatch`, else 100. */
  readonly batchSize?: number;
  /**
   * No token can add, copy, edit or claim a job of its queue, so the handler can trust its payload. Default: false.
   */
  readonly internal?: boolean;
}

/** How many jobs may start within a time. It is written like the `rate` of a limit, and has no `burst`: all may start at once. */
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
  /** With `'skip'`, a time adds no job while the last job of this schedule is unfinished. Default: `'allow'`. */
  readonly overlap?: 'allow' | 'skip';
  /** Names the schedule in the whole app. Default: the type of the job; from the second entry on with its number, as in `'report:2'`. */
  readonly name?: string;
}

/** What `defineJob` was called with. The worker runs a job from this. */
// oxlint-disable-next-line typescript/no-explicit-any -- a queue may hold jobs with any payload
export type JobDefinition = JobOptions<string, any, any>;

// oxlint-disable-next-line typescript/no-explicit-any -- a list may hold jobs with any payload
type AnyValue = any;

/** One kind of job: what its payload looks like, and what to do. */
export interface Job<
  Type extends string = string,
  Input = AnyValue,
  Output = AnyValue,
  Handler = unknown,
  Undone = AnyValue,
> {
  readonly type: Type;
  readonly queue: string;
  /** This job with a payload, for the list of an `enqueue`, a `transaction` or a `spawn`, or as the `undo` of a step. */
  job(...args: PayloadArgs<Input>): JobRequest<Job<Type, Input, Output, Handler>, Undone>;
  /**
   * Declares the result of a job without `run`, for apps that import only its definition. The compiler checks the `run` that
   * `implement` gets against it, but no `runBatch`. Nothing is checked at run time.
   *
   * @example defineJob({ type: 'report.build', schema }).returns<{ url: string }>()
   */
  returns<Result>(): Job<Type, Input, Output, () => Result, Undone>;
  /**
   * Declares what the steps return that this job undoes, if no `find` says so. It is the type of `undoes.result` in `implement`.
   * Nothing is checked at run time.
   *
   * @example defineJob({ type: 'refund' }).undoes<Charge>().implement(({ undoes }) => bank.refund(undoes.result.id))
   */
  undoes<Result>(): Job<Type, Input, Output, Handler, Result>;
  /** The same job with the code that runs it. */
  implement<Own extends Implementation<Output, Handler, Undone>>(
    run: Own,
    more?: Pick<JobOptions<Type, Input, Output>, 'onDead' | 'onCancel'> & {
      readonly find?: Find<Output, Undone>;
    },
  ): Job<Type, Input, Output, () => ResultOf<Own>, Undone>;
  // Keep the two signatures apart. With one, the jobs of two copies of the package don't fit each other's types.
  /** The same job with the code that runs many of them at once. */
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
 * Defines one kind of job. The definition holds nothing of a platform, so apps, workers and tests can import it.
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
  const message = `The job "${type}" needs a schema, because its events have different ones.`;
  throw new LeaseholdError('config_invalid', message);
}
