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

/** The job, as its handler gets it. */
export interface HandlerJob<Payload> {
  readonly id: string;
  readonly queue: string;
  readonly type: string;
  readonly payload: Payload;
  /** The headers with which the job was added, including `traceparent` if there was one. */
  readonly headers: JsonObject;
  /** Version of the payload's schema, as set when the job was added. */
  readonly schemaVersion: number;
  /** Number of this attempt, from 1. */
  readonly attempt: number;
  readonly maxAttempts: number;
  readonly createdAt: Date;
  /** Only if a schedule has added the job: the time that it stands for, however late it runs. */
  readonly scheduledAt?: Date;
  /** Only if the job is the `undo` of a step. With a `find` or `.undoes<Result>()`, it is always there, and has a typed result. */
  readonly undoes?: Undoes<Untyped<UndoCure>>;
  /** Only if an event has started the job. */
  readonly event?: { readonly type: string; readonly id: string };
}

/** A value that needs a cast, as `unknown` does. The compiler prints the cure when code uses it without one. */
interface Untyped<_Cure> {}
type UndoCure = 'Write `find` before `run`, or defineJob({ type }).undoes<Result>().implement(run)';

/** An undo, as its handler gets it. */
export interface UndoJob<Result, Payload = unknown> extends Omit<HandlerJob<Payload>, 'undoes'> {
  readonly undoes: Undoes<unknown extends Result ? Result & Untyped<UndoCure> : Result>;
}

/** Looks up the effect of a step. Returns its result, true if it has none, or null or undefined if it has not happened. */
export type Find<Payload = unknown, Result = unknown> = (
  job: { readonly payload: Payload; readonly undoes: Omit<Undoes, 'result'> },
  context: FindContext,
) => Result | null | undefined | PromiseLike<Result | null | undefined>;

/** What a `find` may use. It runs inside a step, so it has no steps of its own. */
export type FindContext = Pick<JobContext, 'env' | 'fetch' | 'signal' | 'log'>;

/** The part of the context that every worker has, also a pull worker. */
export interface AttemptContext {
  /**
   * Fires when the lease is lost, the time is up, the process stops, the job was cancelled, or `suspendGrace` after the
   * attempt has ended for a wait. Its reason is a `JobStopped` that says which.
   * Pass it to every call that you wait for: if you go on after it fires, another worker may do the same work.
   */
  readonly signal: AbortSignal;
  /**
   * Says how far the job is: a fraction from 0 to 1, a text of up to 200 characters, or both. Any other number counts as a text.
   * The last argument may be an object of up to 4 KiB as plain JSON, which watchers get as `progress.data`.
   * The dashboard shows it, and so can the user who waits (docs/guides/progress-and-streaming.md). Call it as often as you like.
   * A job with `progressEvery` must call it with a new value that often, or the attempt ends.
   *
   * @throws {LeaseholdError} `invalid_request` if the object is too large, or no JSON
   * @example ctx.progress(done / total, `${done} of ${total} rows`);
   * @example ctx.progress(done / total, { imported, skipped });
   */
  readonly progress: (
    fractionTextOrData: number | string | object,
    textOrData?: string | object,
    data?: object,
  ) => void;
  /** Sends something to those who watch the job, such as the next word of an answer. */
  readonly stream: Stream;
  /** The id of the job, so it is the same in every attempt. Pass it to services that accept an idempotency key. */
  readonly idempotencyKey: string;
  /** Grows each time a worker takes the job. Pass it to your own storage, and let that reject a smaller number. */
  readonly fencingToken: string;
  /** The note of the person who sent the job back to its queue (docs/guides/human-in-the-loop.md); null if there is none. */
  readonly note: string | null;
  /** The lease, for your own SQL. To save changes and the end of the job together, use `finish`. */
  readonly lease: Lease;
  /**
   * Like the global `fetch`, but safe for URLs from outside, such as one in the payload. It never reaches private networks,
   * follows no redirects, and stops when `signal` fires. A third argument allows other hosts than public ones, or `http://`.
   *
   * @example await ctx.fetch(job.payload.url, { method: 'POST' }, { allowedHosts: ['hooks.example.com'] });
   */
  readonly fetch: GuardedFetch;
  /**
   * Calls a function at the end of this attempt, however it ends; the last one first. Use it instead of `finally`, which does not run
   * when the handler stops at a wait or a failed step. They get 5 seconds together. An error is only logged, as `defer_failed`.
   *
   * @example
   * const client = await pool.connect();
   * ctx.defer(() => client.release());
   */
  readonly defer: (cleanUp: () => unknown) => void;
  /** Milliseconds until `signal` fires because the time of the attempt is up. */
  readonly timeLeftMs: () => number;
  /** @internal The worker's clock, for the handlers that Leasehold itself provides. */
  readonly '~clock': Clock;
  /**
   * Each line goes to the job's page on the dashboard, up to 1 MiB per job, and to your app's logger with the job's id, queue, type
   * and attempt. Those who watch the job never see it. Do not log secrets.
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

/** Bindings and variables of the app. On Workers the type comes from `wrangler types`; elsewhere it is a record of text. */
export type Env = [keyof Cloudflare.Env] extends [never]
  ? Readonly<Record<string, string | undefined>>
  : Cloudflare.Env;

/** What a job may use while it runs. */
export interface JobContext extends AttemptContext, Steps<JobContext> {
  /** The bindings and variables of your app. */
  readonly env: Env;
  /**
   * Adds another job, or a list. With a name before it, the call is a step, which adds up to 10,000 jobs exactly once. A job with steps
   * needs that name, except inside a step or with the `tx` of `finish`. Without it, each retry adds the job again. A cancelled job adds none.
   *
   * @example await ctx.enqueue('welcome', sendMail, { to });
   */
  readonly enqueue: EnqueueAsStep & Enqueue;
  /**
   * Publishes an event, or a list: adds a job for each listener. With a name before it, the call is a step, as for `enqueue`.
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
   * Saves your queries and the end of the job together, for Neon over HTTP. Do it last.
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
   * Saves your changes and the end of the job together, so no change is ever saved twice. Do it last: afterwards the job is done,
   * and its result is what your callback returned. Return that from `run`, so that the result has its type. If the job belongs to another worker by now, your changes are rolled back.
   * With Neon over HTTP, pass a list of queries in place of the callback, and then the result.
   *
   * @param db a `pg` Pool, or the client of any library that `jobs.transaction` takes
   * @param options go to your library, such as its isolation level or time-out. Above `read committed`, the callback runs again
   * after a serialization failure, and must end within 80% of the job's `lease`
   * @example return await finish(db, async (tx) => await tx.insert(receipts).values({ orderId }).returning());
   */
  finish<Db, Result>(
    db: Db & Transactional<Db>,
    run: InTransaction<Db, Result>,
    options?: TransactionOptions<Db>,
  ): Promise<Result>;
}

/** The forms that need no steps. */
export interface EnqueueAndPublish {
  /** Adds another job, or a list. */
  readonly enqueue: Enqueue;
  /** Publishes an event, or a list. */
  readonly publish: Publish;
}

/** One job, as `runBatch` gets it. Its first outcome counts, and is saved at once. */
export interface BatchJob<Payload> extends HandlerJob<Payload> {
  /** What `run` would get for this job, such as its own `signal`, `log` and `finish`. It has no steps, because one job would stop all others. */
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

/** What the whole batch may use. `signal` fires when all of its jobs without an outcome must stop, and `progress` counts for all of them. */
export type BatchContext = EnqueueAndPublish &
  Pick<JobContext, 'env' | 'signal' | 'progress' | 'timeLeftMs'>;

/** Does the work of many jobs. Jobs without an outcome of their own succeed when it returns, and fail when it throws. */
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
 * An entry of `use`. The first entry is the outermost: it begins first, and ends last.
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
   * Runs around each attempt. `next` checks the payload and calls the handler. It rejects only if the attempt has failed, and
   * catching that error does not save the job. What you throw before `next`, or after a failure outside of steps, counts as the handler's
   * error. Any other error is only logged. If you never call `next`, the attempt fails. After `next`, you have up to 5 seconds.
   *
   * @param job its payload is as it was stored, and not checked yet
   */
  run?(job: HandlerJob<unknown>, ctx: MiddlewareContext, next: () => Promise<AttemptEnd>): unknown;
  /**
   * Classifies what a step or a handler has thrown, before anything is stored. Return the error that counts instead, or nothing
   * to keep it. It never gets Leasehold's own errors, such as a `PermanentError`. If it has a bug, the first error stays.
   *
   * @param where `step` is undefined outside of steps. The job's payload is as it was stored
   * @example mapError: (error) => (isRateLimit(error) ? new RetryAfter('5 min') : undefined)
   */
  mapError?(
    error: unknown,
    where: { readonly job: HandlerJob<unknown>; readonly step: string | undefined },
  ): Error | void | Promise<Error | void>;
}

/** What a `run` hook may use. A pull worker has no `env`. */
export type MiddlewareContext = Pick<AttemptContext, 'signal' | 'log' | 'timeLeftMs'> & {
  readonly env: Env | undefined;
  /**
   * Stores how the attempt has ended, and says whether the job will run again. What a hook throws after this call is only logged.
   *
   * @throws {LeaseholdError} `config_invalid` if `next` has not ended yet
   * @example await next().catch(async (error) => { if (!(await ctx.willRetry())) alert(error); });
   */
  readonly willRetry: () => Promise<boolean>;
};

/** How an attempt ended, if it has not failed. */
export type AttemptEnd =
  | { readonly outcome: 'returned'; readonly result: unknown }
  /** The job continues later: it sleeps, snoozes, pauses, or waits for a signal, its children or a person. */
  | { readonly outcome: 'waiting' }
  /** The job was cancelled, its lease was lost, or the process stops. */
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
