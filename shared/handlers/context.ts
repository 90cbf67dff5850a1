/**
 * The two arguments of a handler, `run(job, context)`, as types. `shared/worker/context.ts` creates them.
 *
 * The context has three parts: `AttemptContext` comes from the worker, `Steps` from `shared/steps/`, and the rest from the app.
 */
import type { NeonHttp, Transactional, TransactionOptions } from '../database/adapters.ts';
import type { Publish, PublishAsStep } from '../jobs/define-event.ts';
import type { Enqueue, EnqueueAsStep } from '../jobs/enqueue.ts';
import type { Chain, EnqueueMiddleware } from '../jobs/middleware.ts';
import type { HeldLease } from '../leases/held-lease.ts';
import type { LocalLease } from '../leases/lease.ts';
import type { Heartbeat, Lease } from '../leases/store.ts';
import type { JsonObject } from '../lib/json.ts';
import type { Clock, Logger } from '../lib/ports.ts';
import type { Limit } from '../jobs/define-limit.ts';
import type { IfStorable, Stored } from '../lib/values.ts';
import type { JobLog, Stream } from '../output/writer.ts';
import type { ScheduleWriter } from '../schedules/write.ts';
import type { SignalUrlPort, StepOptions, Steps, Undoes } from '../steps/types.ts';
import type { Listener } from '../transaction/publish.ts';
import type { InTransaction } from '../transaction/transaction.ts';
import type { GuardedFetch } from './guarded-fetch.ts';

/** The job that is passed to a handler. */
export interface HandlerJob<Payload> {
  readonly id: string;
  readonly queue: string;
  readonly type: string;
  readonly payload: Payload;
  /** The headers with which the job was added, including `traceparent` if there was one. */
  readonly headers: JsonObject;
  /** Version of the payload's schema, as set when the job was added. */
  readonly schemaVersion: number;
  /** The number of this attempt, starting at 1. */
  readonly attempt: number;
  readonly maxAttempts: number;
  readonly createdAt: Date;
  /** The time that this run was scheduled for, even if it started late. Only set if a schedule added the job. */
  readonly scheduledAt?: Date;
  /** The step to undo. Only set if the job runs as a step's `undo`. With `find` or `.undoes<Result>()`, it is always set and its result is typed. */
  readonly undoes?: Undoes<Untyped<UndoCure>>;
  /** The event that started the job, if any. */
  readonly event?: { readonly type: string; readonly id: string };
}

/** Like `unknown`, this value needs a cast. If you use it without one, the compiler's error shows the fix. */
interface Untyped<_Cure> {}
type UndoCure = 'Write `find` before `run`, or defineJob({ type }).undoes<Result>().implement(run)';

/** The job that is passed to an undo's handler. */
export interface UndoJob<Result, Payload = unknown> extends Omit<HandlerJob<Payload>, 'undoes'> {
  readonly undoes: Undoes<unknown extends Result ? Result & Untyped<UndoCure> : Result>;
}

/** Finds out whether a step took effect. If it did, return the step's result, or true for a step without a result. If it didn't, return null or undefined. */
export type Find<Payload = unknown, Result = unknown> = (
  job: { readonly payload: Payload; readonly undoes: Omit<Undoes, 'result'> },
  context: FindContext,
) => Result | null | undefined | PromiseLike<Result | null | undefined>;

/** The context that is passed to `find`. Because `find` runs inside a step, it can't call steps itself. */
export type FindContext = Pick<JobContext, 'env' | 'fetch' | 'signal' | 'log'>;

/** The part of the context that every worker has, including pull workers. */
export interface AttemptContext {
  /**
   * Fires when the handler should stop: the job was cancelled, the attempt timed out, the lease was lost, or the process is shutting
   * down. A cancel arrives within a third of the `lease`, so 10 seconds by default. The signal also fires once the job has been
   * suspended at a wait for `suspendGrace`. `signal.reason` is a `JobStopped` that tells you why.
   *
   * Pass it to every call that you await. If you keep going after it fires, another worker may do the same work.
   */
  readonly signal: AbortSignal;
  /**
   * Reports progress as a fraction from 0 to 1, a message of up to 200 characters, or both. Any other number is treated as a message.
   * The last argument may be a plain JSON object of up to 4 KiB, which watchers receive as `progress.data`. Progress appears on the
   * dashboard, and you can show it to your users (docs/guides/progress-and-streaming.md). Call it as often as you like. If the job sets
   * `progressEvery`, report a new value at least that often, or the attempt is stopped.
   *
   * @throws {LeaseholdError} `invalid_request` if the object is too large or isn't JSON
   * @example ctx.progress(done / total, `${done} of ${total} rows`);
   * @example ctx.progress(done / total, { imported, skipped });
   */
  readonly progress: (
    fractionTextOrData: number | string | object,
    textOrData?: string | object,
    data?: object,
  ) => void;
  /** Sends output to anyone watching the job, such as the next word of an answer. */
  readonly stream: Stream;
  /** The job's id, which is the same in every attempt. Pass it to services that accept an idempotency key. */
  readonly idempotencyKey: string;
  /** A number that increases each time a worker takes the job. Have your own storage reject a lower number than it has seen, so that an old attempt can't overwrite newer data. */
  readonly fencingToken: string;
  /** The note of the person who sent the job back to its queue (docs/guides/human-in-the-loop.md); null if there is none. */
  readonly note: string | null;
  /** The job's lease, for use in your own SQL. To commit your changes and complete the job in one transaction, use `finish`. */
  readonly lease: Lease;
  /**
   * Like the global `fetch`, but safe for untrusted URLs, such as one in the payload. It never reaches private networks, follows no
   * redirects, and stops when `signal` fires. To allow private hosts or `http://`, pass a third argument.
   *
   * @example await ctx.fetch(job.payload.url, { method: 'POST' }, { allowedHosts: ['hooks.example.com'] });
   */
  readonly fetch: GuardedFetch;
  /**
   * Registers a cleanup function that runs when this attempt ends, whatever the outcome. Use it instead of `finally`, which doesn't run
   * when the handler stops at a wait or a failed step. Cleanups run in reverse order and get 5 seconds in total. If one throws, the
   * error is only logged, as `defer_failed`.
   *
   * @example
   * const client = await pool.connect();
   * ctx.defer(() => client.release());
   */
  readonly defer: (cleanUp: () => unknown) => void;
  /** Returns the milliseconds left until the attempt times out and `signal` fires. */
  readonly timeLeftMs: () => number;
  /** @internal The worker's clock, for the handlers that Leasehold itself provides. */
  readonly '~clock': Clock;
  /**
   * Each line goes to the job's page on the dashboard, up to 1 MiB per job, and to your app's logger with the job's id, queue, type and
   * attempt. Watchers, such as `useJob`, never see the log. Do not log secrets.
   *
   * @example ctx.log.info('Imported the file', { rows: 120 });
   */
  readonly log: JobLog;
}

declare global {
  /** `wrangler types` adds the bindings of an app here, so `context.env` has their types without an import. */
  namespace Cloudflare {
    interface Env {}
  }
}

/** Bindings and variables of the app. On Workers the type comes from `wrangler types`; elsewhere it is a record of strings. */
export type Env = [keyof Cloudflare.Env] extends [never]
  ? Readonly<Record<string, string | undefined>>
  : Cloudflare.Env;

/** The context (`ctx`) that a handler receives as its second argument. */
export interface JobContext extends AttemptContext, Steps<JobContext> {
  /** The bindings and variables of your app. */
  readonly env: Env;
  /**
   * Adds another job, or a list. If you pass a name first, the call is a step and adds up to 10,000 jobs exactly once. Without a name,
   * each retry adds the jobs again. A handler that uses steps must pass a name, except inside a step or with the `tx` of `finish`. Once
   * this job is cancelled, the call adds nothing.
   *
   * @example await ctx.enqueue('welcome', sendMail, { to });
   */
  readonly enqueue: EnqueueAsStep & Enqueue;
  /**
   * Publishes an event or a list of events, and adds a job for each listener. As with `enqueue`, pass a name first to make it a step.
   *
   * @example await ctx.publish('paid', orderPaid, { orderId });
   */
  readonly publish: PublishAsStep & Publish;
  /** Creates, changes and deletes schedules, as `jobs.schedules` does. */
  readonly schedules: ScheduleWriter;
  /**
   * A step that commits together with your queries, for Neon over HTTP. It has no result.
   *
   * @example await ctx.transaction('book', sql, [sql`insert into bookings (order_id) values (${orderId})`]);
   */
  transaction(
    name: string,
    sql: NeonHttp,
    queries: readonly unknown[],
    options?: { readonly transaction?: object },
  ): Promise<void>;
  /**
   * A step that commits together with your changes, so they are saved exactly once. The job continues afterwards. With Neon over
   * HTTP, pass a list of queries in place of the callback.
   *
   * @param db a `pg` Pool, or the client of any library that `jobs.transaction` takes
   * @example await ctx.transaction('book', db, async (tx) => void (await tx.insert(bookings).values({ orderId })));
   */
  transaction<Db, Result, Output = Stored<Result>>(
    name: string & IfStorable<Result>,
    db: Db & Transactional<Db>,
    run: InTransaction<Db, Result>,
    options?: Omit<StepOptions<NoInfer<Result>, Output>, 'check' | 'provisional' | 'settleTime'> & {
      /** Goes to your library, such as its isolation level or time-out: see `finish`. */
      readonly transaction?: TransactionOptions<Db>;
    },
  ): Promise<NoInfer<Output>>;
  /**
   * Commits your queries and completes the job in one transaction, for Neon over HTTP. Call it last.
   *
   * @param result the result of the job
   * @example await finish(sql, [sql`insert into receipts (order_id) values (${orderId})`]);
   */
  finish<Result = void>(
    sql: NeonHttp,
    queries: readonly unknown[],
    result?: Result,
    options?: object,
  ): Promise<Result>;
  /**
   * Commits your changes and completes the job in one transaction, so the changes are never saved twice. Call it last, because the job
   * is done afterwards. Your callback's return value becomes the job's result; return it from `run` too, so that the result is typed. If
   * another worker has taken over the job, your changes are rolled back. With Neon over HTTP, pass a list of queries instead of the
   * callback, followed by the result.
   *
   * @param db a `pg` Pool, or the client of any library that `jobs.transaction` takes
   * @param options passed to your database library, such as an isolation level or a timeout. Above `read committed`, the callback runs
   *   again after a serialization failure, and must end within 80% of the job's `lease`
   * @example return await finish(db, async (tx) => await tx.insert(receipts).values({ orderId }).returning());
   */
  finish<Db, Result>(
    db: Db & Transactional<Db>,
    run: InTransaction<Db, Result>,
    options?: TransactionOptions<Db>,
  ): Promise<Result>;
}

/** The forms of `enqueue` and `publish` that don't run as steps. */
export interface EnqueueAndPublish {
  /** Adds another job, or a list. */
  readonly enqueue: Enqueue;
  /** Publishes an event, or a list. */
  readonly publish: Publish;
}

/** One of the jobs passed to `runBatch`. The first outcome that you give it is final, and is saved immediately. */
export interface BatchJob<Payload> extends HandlerJob<Payload> {
  /** This job's own context, with its `signal`, `log` and `finish`. It has no steps, because suspending one job would stop the whole batch. */
  readonly context: Omit<
    JobContext,
    keyof Steps<unknown> | keyof EnqueueAndPublish | 'transaction'
  > &
    EnqueueAndPublish;
  /** This job succeeds with this result, even if `runBatch` throws later. */
  succeed(result?: unknown): void;
  /** This job ends as if its `run` had thrown the error. `PermanentError`, `Snooze` and the others work too. */
  fail(error: unknown): void;
}

/** The context of the whole batch. `signal` fires when every unfinished job in the batch must stop, and `progress` applies to all of them. */
export type BatchContext = EnqueueAndPublish &
  Pick<JobContext, 'env' | 'signal' | 'progress' | 'timeLeftMs'>;

/** Handles many jobs in one call. Any job that you haven't given an outcome succeeds if this function returns, and fails if it throws. */
export type RunBatch<Output> = (
  jobs: readonly BatchJob<Output>[],
  context: BatchContext,
  // oxlint-disable-next-line typescript/no-explicit-any -- an inferred result would make jobs that call `jobs.enqueue` refer to themselves
) => any;

/**
 * Called with everything that a job throws, so that an error tracker can show it. The call comes after the attempt is stored,
 * and is awaited for up to 5 seconds.
 *
 * @example onError: (error, job) => (job.willRetry ? console.warn(error) : alert(error))
 */
export type OnError = (
  error: unknown,
  job: Pick<HandlerJob<unknown>, 'id' | 'type' | 'queue' | 'attempt' | 'maxAttempts'> & {
    /** False: the job is dead, needs a person, or was cancelled. */
    readonly willRetry: boolean;
  },
) => void;

/**
 * Middleware for the `use` option. The first entry in the list is the outermost, so it starts first and finishes last.
 *
 * @example
 * const tenants: Middleware = {
 *   enqueue: (job, next) => {
 *     job.headers['tenant'] = tenant.getStore();
 *     return next();
 *   },
 *   run: (job, ctx, next) => tenant.run(job.headers['tenant'], next),
 * };
 */
export interface Middleware extends EnqueueMiddleware {
  /**
   * Wraps each attempt. `next` validates the payload and calls the handler; if you never call it, the attempt fails. It rejects only if
   * the attempt failed, and catching that error doesn't undo the failure. If you throw before `next`, or after the handler failed
   * outside a step, your error is treated as the handler's. Otherwise it is only logged. After `next`, you have up to 5 seconds.
   *
   * @param job has the stored payload, which isn't validated yet
   */
  run?(job: HandlerJob<unknown>, ctx: MiddlewareContext, next: () => Promise<AttemptEnd>): unknown;
  /**
   * Translates an error from a step or a handler before it is stored. Return a replacement, or nothing to keep the original. It isn't
   * called for Leasehold's own errors, such as `PermanentError`. If the hook itself fails, the original error is kept.
   *
   * @param where `step` is undefined outside of steps. The job's payload is as it was stored
   * @example mapError: (error) => (isRateLimit(error) ? new RetryAfter('5 min') : undefined)
   */
  mapError?(
    error: unknown,
    where: { readonly job: HandlerJob<unknown>; readonly step: string | undefined },
  ): Error | void | Promise<Error | void>;
}

/** The context that is passed to a `run` hook. A pull worker has no `env`. */
export type MiddlewareContext = Pick<AttemptContext, 'signal' | 'log' | 'timeLeftMs'> & {
  readonly env: Env | undefined;
  /**
   * Stores the attempt's outcome, and returns whether the job will run again. If a hook throws after this call, its error is only
   * logged.
   *
   * @throws {LeaseholdError} `config_invalid` if `next` has not ended yet
   * @example await next().catch(async (error) => { if (!(await ctx.willRetry())) alert(error); });
   */
  readonly willRetry: () => Promise<boolean>;
};

/** How an attempt ended, if it didn't fail. */
export type AttemptEnd =
  | { readonly outcome: 'returned'; readonly result: unknown }
  /** The job continues later: it sleeps, snoozes, pauses, or waits for a signal, its children or a person. */
  | { readonly outcome: 'waiting' }
  /** The job was cancelled, its lease was lost, or the process is shutting down. */
  | { readonly outcome: 'stopped' };

/** What the app adds to the context of a job. */
type AppContext = Omit<
  JobContext,
  keyof AttemptContext | keyof Steps<unknown> | keyof EnqueueAndPublish
> &
  EnqueueAndPublish;

/** How the app takes part in each attempt. Pull workers have only `runHooks` and `errorHooks`. */
export interface Hooks {
  /**
   * Called before the handler, and before each iteration of a loop.
   */
  readonly extendContext?: (
    context: Pick<JobContext, 'step' | 'timeLeftMs'>,
    attempt: AttemptControl,
  ) => AppContext;
  /** Gets what handlers write to their log. Default: the worker's own. */
  readonly handlerLog?: Logger | undefined;
  readonly createSignalUrl?: SignalUrlPort | undefined;
  readonly onError?: OnError | undefined;
  readonly errorHooks?: readonly Middleware[] | undefined;
  readonly runHooks?: readonly Middleware[] | undefined;
  /** All jobs of the app, for a named `publish`. */
  readonly listeners?: readonly Listener[] | undefined;
  /** The limits that the app declares. */
  readonly limits?: readonly Limit[] | undefined;
  /** For the steps that add jobs. */
  readonly enqueueHooks?: Chain | undefined;
}

/** What the app's part of a context needs of the attempt. */
export interface AttemptControl {
  readonly lease: HeldLease;
  readonly local: LocalLease;
  /** Sends one heartbeat now. */
  readonly heartbeat: (signal: AbortSignal) => Promise<Heartbeat>;
  /**
   * Stores the job's output. Call it before a step or the end of the job commits in another way. With `isEnd`, it first waits
   * until the job may end: see `shared/steps/branch-guard.ts`. It throws if the handler may have stopped on its signal.
   */
  readonly flush: (isEnd?: true) => Promise<void> | undefined;
  /** Call it before a commit that cannot wait for `flush`, so that the output is marked as truncated. */
  readonly skipOutput: () => void;
  /** Stops the attempt, because the database has said that the job was cancelled. */
  readonly onCancel: () => void;
  /** Keeps the job from being suspended for a wait beside this work, and says which function has begun it. */
  readonly hold: <Value>(work: Promise<Value>, effect: string) => Promise<Value>;
}
