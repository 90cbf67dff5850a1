/**
 * `jobs.*`: what an app calls to add jobs and to follow them. It is the same on every platform.
 *
 * Each method calls SQL directly, not the HTTP API. After a commit, it starts the work that has become due (`createStart`).
 *
 * `extendContext` gives a running job the same abilities: `ctx.enqueue`, `ctx.publish`, `ctx.transaction` and `ctx.finish`.
 */
import type { ActionContext } from '../../shared/actions/context.ts';
import type {
  AnswerOutcome,
  DeleteOutcome,
  RerunOutcome,
  RescheduleOutcome,
  RetryOutcome,
} from '../../shared/actions/jobs.ts';
import type { WatchedJob } from '../../shared/client/watch.ts';
import { isList } from '../../shared/database/adapters.ts';
import type {
  NeonHttp,
  Transactional,
  TransactionOptions,
  TxOption,
} from '../../shared/database/adapters.ts';
import type { DispatchDeps } from '../../shared/dispatch/platform.ts';
import type { RunDueOptions, RunDueResult } from '../../shared/dispatch/run-due.ts';
import { afterCommit, armDuringEnqueue } from '../../shared/dispatch/wake-ups.ts';
import type { AttemptControl, Env, Hooks } from '../../shared/handlers/context.ts';
import type { Job } from '../../shared/handlers/define-job.ts';
import { reportUnlisted } from '../../shared/handlers/registry.ts';
import { unlessCancelled } from '../../shared/jobs/cancel-guard.ts';
import { currentHandler } from '../../shared/jobs/current-handler.ts';
import type { JobRef } from '../../shared/jobs/keys.ts';
import type { Publish } from '../../shared/jobs/define-event.ts';
import {
  APP,
  createNewJobs,
  enqueue,
  enqueueBatch,
  explainMissingTables,
  splitArgs,
  toEnqueued,
} from '../../shared/jobs/enqueue.ts';
import type { Enqueue } from '../../shared/jobs/enqueue.ts';
import { JobStopped } from '../../shared/jobs/errors.ts';
import type {
  CancelOptions,
  CancelOutcome,
  JobDetails,
  JobResult,
  ResultOptions,
  SingleResult,
} from '../../shared/jobs/job-status.ts';
import { addThrough } from '../../shared/jobs/middleware.ts';
import type { Chain } from '../../shared/jobs/middleware.ts';
import type { NewJob } from '../../shared/jobs/options.ts';
import { OWN_TRANSACTIONS, withoutTx } from '../../shared/jobs/tx.ts';
import type { OwnTransaction } from '../../shared/jobs/tx.ts';
import { checkKnownOptions, errorFields } from '../../shared/lib/errors.ts';
import type { JsonValue } from '../../shared/lib/json.ts';
import { MAX_CONCURRENCY } from '../../shared/lib/limits.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import { checkCount } from '../../shared/lib/settings.ts';
import type { Duration } from '../../shared/lib/time.ts';
import type { WatchToken } from '../../shared/output/tokens.ts';
import { deleteQuery, upsertQuery } from '../../shared/schedules/queries.ts';
import type { SignalOutcome, StepOptions } from '../../shared/steps/types.ts';
import type {
  InTransaction,
  ListResults,
  Start,
  TransactionHooks,
  Work,
} from '../../shared/transaction/transaction.ts';
import type {
  ChangeJobs,
  Limits,
  ListJobs,
  NoTxOption,
  Queues,
  ReasonOption,
  RescheduleOptions,
  RetryOptions,
  Schedules,
  StoredPayload,
} from './action-types.ts';
import type * as Actions from './actions.ts';

/** Adds jobs and follows them. */
export interface Jobs<List extends readonly Job[] = readonly Job[]> extends JobsApi {
  /** @hidden Only a type, for `createClient<typeof jobs>()`. */
  readonly '~jobs'?: List;
}

/** It has no type parameter, because an editor would print all jobs of the app in the hover of each call. */
export interface JobsApi {
  /**
   * Adds one job, or a list of up to 100,000. A list is added atomically. With `{ tx }`, the jobs commit with your open transaction.
   *
   * @throws {LeaseholdError} `invalid_request` when a payload does not match its schema, or a list has more than 32 MiB of JSON (10 MiB
   *   with Neon over HTTP). In that case, nothing is added
   * @example await jobs.enqueue(sendWelcome, { to }, { delay: '10 min' });
   * @example await jobs.enqueue(users.map(({ email }) => sendWelcome.job({ to: email })), { tx });
   */
  readonly enqueue: Enqueue;
  /**
   * Publishes an event or a list of events, and atomically adds a job for each listener (docs/guides/events.md). The size limits of
   * `enqueue` apply.
   *
   * @throws {LeaseholdError} `invalid_request` when the data does not match the schema of the event or of a listener. In that case,
   *   nothing is added
   * @example await jobs.publish(userSignedUp, { email });
   * @example await jobs.publish(users.map(({ email }) => userSignedUp.event({ email })), { tx });
   */
  readonly publish: Publish;
  /** @internal For the transactions of `leasehold/inbox`. */
  readonly '~hooks': () => Promise<TransactionHooks>;
  /**
   * Runs your queries and adds jobs in one transaction, for Neon over HTTP. You get one result per entry.
   *
   * @param sql the function that `neon()` returns, or a Drizzle client built on it
   * @param options passed to Neon's `transaction`, such as `isolationLevel`
   * @example
   * const [rows, job] = await jobs.transaction(sql, [sql`insert into …`, sendWelcome.job({ to })]);
   */
  transaction<const Queries extends readonly unknown[]>(
    sql: NeonHttp,
    queries: Queries,
    options?: object,
  ): Promise<ListResults<Queries>>;
  /**
   * Runs your callback in a transaction. Jobs that you add with `{ tx }` exist only if it commits, and then start automatically. Inside
   * the callback, a Leasehold write without `tx` throws. With Neon over HTTP, pass a list of queries and jobs instead of a callback.
   *
   * @param db a `pg` Pool, or the client of postgres, Drizzle, Kysely, Prisma, Knex, TypeORM, Sequelize or MikroORM
   * @param options passed to your database library, such as an isolation level or a timeout
   * @throws what `run` throws, or a {LeaseholdError} `database_error` if the transaction failed or ended before `run` returned;
   *   `database_unavailable` if the pool has no free connection for 15 seconds
   * @example
   * await jobs.transaction(db, async (tx) => {
   *   await tx.insert(orders).values(order);
   *   await jobs.enqueue(sendWelcome, { to: order.email }, { tx });
   * });
   */
  transaction<Db, Value>(
    db: Db & Transactional<Db>,
    run: InTransaction<Db, Value>,
    options?: TransactionOptions<Db>,
  ): Promise<Value>;
  /** Reads a job by its id or key, with its state, payload and results. Returns undefined if there is no such job. */
  get<J = unknown>(job: JobRef<J>): Promise<JobDetails<JobResult<J>, StoredPayload<J>> | undefined>;
  get<J extends Job>(
    definition: J,
    id: string,
  ): Promise<JobDetails<JobResult<J>, StoredPayload<J>> | undefined>;
  /**
   * Waits for a job to finish, and returns its result (docs/guides/results.md). If a newer job replaces it, you get the newer job's
   * result.
   *
   * @param job the return value of `enqueue`, an id or a key. To get a typed result for an id, pass the definition first. A `dedupKey`
   *   identifies a job only until it ends, so use a `uniqueKey` here
   * @throws {JobFailedError} if the job is dead, was cancelled, has expired or needs a person
   * @throws {ResultTimeoutError} if `timeout` passes first. The job itself continues
   * @throws {LeaseholdError} `not_found` if there is no such job
   * @example const { url } = await jobs.result(await jobs.enqueue(buildReport, { month }), { timeout: '20 s' });
   */
  result<J = unknown>(job: JobRef<J>, options?: ResultOptions): Promise<JobResult<J>>;
  result<J extends Job>(definition: J, id: string, options?: ResultOptions): Promise<JobResult<J>>;
  /**
   * Creates a token that lets a browser follow this job's state, progress, streams and result with `useJob` or `watch`. Check first that
   * the user may see the job (docs/guides/progress-and-streaming.md).
   *
   * @param job the return value of `enqueue`, an id or a key
   * @param options.expiresIn up to 1 day. Default: `'15 min'`
   * @throws {LeaseholdError} `config_invalid` without `LEASEHOLD_AUTH_SECRET`; `not_found` if there is no such job. If you pass the
   *   return value of `enqueue`, the job isn't looked up, so you can create the token before the transaction commits
   * @example return Response.json(await jobs.watchToken(await jobs.enqueue(assistant, { question })));
   */
  watchToken<J = unknown>(
    job: JobRef<J>,
    options?: { readonly expiresIn?: Duration },
  ): Promise<WatchToken<J>>;
  /**
   * Follows a job on your server until it succeeds, is cancelled or dies. It yields the same updates as `watch` in a browser, and reads
   * the database up to ten times per second. Once the first read has succeeded, it keeps retrying through a database outage.
   *
   * @param options.signal ends the iteration, but not the job
   * @throws {LeaseholdError} `not_found` if there is no such job, or a database error
   * @example for await (const { text } of jobs.watch(id)) await updateMessage(text);
   */
  watch<J = unknown>(
    job: JobRef<J>,
    options?: { readonly signal?: AbortSignal | undefined },
  ): AsyncGenerator<WatchedJob<JobResult<J>>, void>;
  /**
   * Cancels one job, a list, or all jobs that match a filter, along with their descendants (docs/guides/cancel-jobs.md). A running job's
   * `ctx.signal` fires by its next heartbeat: within a third of its `lease`, so 10 seconds by default. A handler that ignores the signal
   * keeps running. To cancel dead jobs, pass `state: 'dead'`.
   *
   * If the job was replaced, its replacement is cancelled. With `{ tx }`, a job that has already started keeps running until you commit,
   * and may finish first.
   *
   * @throws {LeaseholdError} `invalid_request` for an empty filter, or an undefined field; `not_found` for an unknown queue
   * @example const { outcome } = await jobs.cancel({ job: sendReminder, dedupKey: booking.id }, { unlessStarted: true });
   * @example const { count } = await jobs.cancel({ where: { tag: `import:${id}` } }, { reason: 'The wrong file.' });
   */
  readonly cancel: ChangeJobs<CancelOptions & TxOption, CancelOutcome>;
  /**
   * Sends a signal to a job's `ctx.waitFor`. The outcome is `woken` if the job continues now, or `buffered` if the signal is kept for a
   * later wait. With `ended` or `not_found`, nothing was stored.
   *
   * @param payload up to 1 MiB as JSON. Dates and the other types of `Stored` are preserved
   * @param options.id a UUID. If you send a signal again with the same id, nothing changes
   * @example await jobs.sendSignal({ job: fulfilOrder, dedupKey: order.id }, 'accepted', { by: 'ada' });
   */
  sendSignal(
    job: JobRef,
    name: string,
    payload?: unknown,
    options?: { readonly id?: string } & TxOption,
  ): Promise<SingleResult<SignalOutcome>>;
  /**
   * Answers a job's `ctx.askPerson` question, as a person would on the dashboard (docs/guides/human-in-the-loop.md). It is safe to
   * repeat.
   *
   * @param job the job that asked, or the question's own job. `jobs.list(definition, { state: 'escalated' })` finds jobs that asked
   * @param name the name that was passed to `askPerson`. Inside a loop, `<loop>/<iteration>/<name>`
   * @param options.by who answers, for the handler and the history. Default: `'app'`
   * @throws {LeaseholdError} `invalid_request` if the answer isn't one of the `choices`, or is larger than 64 KiB
   * @example await jobs.answer(id, 'approve', 'yes', { by: user.email });
   */
  answer(
    job: JobRef,
    name: string,
    answer: JsonValue,
    options?: { readonly by?: string } & NoTxOption,
  ): Promise<SingleResult<AnswerOutcome>>;
  /**
   * Lists jobs one page at a time, newest first. Pass a definition to get typed payloads.
   *
   * If you pass a definition or a type, `state: 'escalated'` finds every job that needs a person, including those `waiting` in
   * `askPerson`.
   *
   * @throws {LeaseholdError} `invalid_request` for an unknown or undefined field of the filter
   * @example const { jobs: failed, nextCursor } = await jobs.list(sendMail, { state: 'dead', tag: mailing.id });
   */
  readonly list: ListJobs;
  /**
   * Retries a dead or escalated job, a list, or the dead jobs that match a filter. Each gets all its attempts again.
   *
   * A failed step runs again only if the handler called no other step or wait after the error. This keeps the job on the branch it took.
   */
  readonly retry: ChangeJobs<RetryOptions, RetryOutcome>;
  /**
   * Starts a dead or escalated job over as a new job, and returns the new `id`.
   *
   * The new job starts from the first step, with new idempotency keys. It has the same payload and options, and takes over the dedup,
   * unique and ordering keys. The old job ends as replaced, without running `onCancel`. Calling this again returns the same new job.
   *
   * @example if ((await jobs.retry(id)).outcome === 'error_handled') await jobs.rerun(id);
   */
  rerun(job: JobRef, options?: ReasonOption): Promise<SingleResult<RerunOutcome>>;
  /**
   * Deletes finished or dead jobs and their history. Pass one job, a list or a filter (docs/guides/personal-data.md).
   *
   * Their descendants and their `onDead` and `onCancel` jobs are deleted too, and their unique keys can be used again. `count` includes
   * only the jobs that you selected. `results` also lists any descendants that were kept.
   *
   * @throws {LeaseholdError} `invalid_request` for an empty filter, or an undefined field
   * @example const { count, results: kept } = await jobs.delete({ where: { tag: `user:${id}` } }, { reason: 'Erasure request 17.' });
   */
  readonly delete: ChangeJobs<ReasonOption, DeleteOutcome>;
  /** Changes the start time or the priority of a pending job. */
  reschedule(
    job: JobRef,
    options: RescheduleOptions & TxOption,
  ): Promise<SingleResult<RescheduleOutcome>>;
  /** Reads, counts, configures and pauses queues. */
  readonly queues: Queues;
  /** Creates, reads, pauses and deletes schedules, such as one per customer (docs/guides/manage-jobs-in-code.md). */
  readonly schedules: Schedules;
  /** Reads and overrides a limit for individual keys, for example to match a customer's plan (docs/guides/manage-jobs-in-code.md). */
  readonly limits: Limits;
  /** Starts all work that is due. Call it after the commit when you add jobs by plain SQL. */
  wake(): Promise<void>;
  /**
   * Runs all due jobs in this process, including those that become due in the meantime, and then returns. Use it in scripts, in tests or
   * with your own scheduler. It doesn't throw when a job fails.
   *
   * @throws {LeaseholdError} if the database fails, is not migrated, or belongs to another environment
   * @example const { succeeded, failed, nextRunAt } = await jobs.runDue({ stopAfter: '50 s' });
   */
  runDue(options?: RunDueOptions): Promise<RunDueResult>;
}

interface JobsPorts {
  /** Checks the settings, so that wrong ones fail before anything is written. During a framework's build, only reads are allowed. */
  deps(purpose?: 'read'): Promise<DispatchDeps>;
  /** Whether this process has another app, whose transactions could be passed to this one by mistake. */
  hasOthers?(): boolean;
  /** Waits for the wake-ups, on platforms that stop the process with the response. */
  flush?(): Promise<void>;
}

const loadTokens = () => import('../../shared/output/tokens.ts');
const loadTransaction = () => import('../../shared/transaction/transaction.ts');
const loadCommit = () => import('../../shared/transaction/commit.ts');
const loadResult = () => import('../../shared/jobs/result.ts');

/** Creates what `leasehold()` returns on every platform. */
export function createJobs<List extends readonly Job[]>(ports: JobsPorts): Jobs<List> {
  const adders = createAdders(ports);
  const unlessReplayed =
    (verb: keyof typeof adders) =>
    (...args: unknown[]) =>
      (currentHandler.get()?.check?.(verb, args) ??
        Reflect.apply(adders[verb], undefined, args)) as never;
  return {
    ...createManagement(ports),
    enqueue: unlessReplayed('enqueue'),
    publish: unlessReplayed('publish'),
    transaction: async (db: unknown, work: Work, options?: unknown) => {
      const deps = await depsToWrite(ports);
      const hooks = { ...createHooks(ports, deps), options };
      const check = await createDatabaseCheck(ports, deps);
      if (isList(work)) await check?.overHttp(db as NeonHttp);
      const { runTransaction, runTransactionList } = await loadTransaction();
      return (await (isList(work)
        ? runTransactionList(db as NeonHttp, work, hooks)
        : runTransaction(db, (tx) => work(tx), hooks, check?.beforeCommit))) as never;
    },
    '~hooks': async () => createHooks(ports, await depsToWrite(ports)),
    get: async (...args: unknown[]) =>
      (await (await loadResult()).getDetails(await ports.deps('read'), args)) as never,
    result: async (...args: unknown[]) =>
      (await (await loadResult()).getResult(await ports.deps('read'), args)) as never,
    async *watch(...args) {
      yield* (await import('./watch.ts')).watchJob(await ports.deps('read'), ...args);
    },
    runDue: async (options = {}) => {
      checkKnownOptions('runDue', options, ['concurrency', 'stopAfter']);
      checkCount('concurrency', options.concurrency, MAX_CONCURRENCY);
      const { runDue } = await import('../../shared/dispatch/run-due.ts');
      return await runDue(await ports.deps(), options);
    },
    wake: async () => {
      const deps = await ports.deps();
      deps.feed.changed();
      afterCommit(deps, { dispatch: true });
      await ports.flush?.();
    },
  };
}

/** For calls that may cancel or replace a job. The database adds an `onCancel` job only if it is declared, so declare it first. */
async function depsToWrite(ports: JobsPorts): Promise<DispatchDeps> {
  const deps = await ports.deps();
  await deps.declared?.applyOnCancel?.(deps);
  return deps;
}

/** Where a call writes, and how it starts the work that has become due. */
interface Writer {
  readonly deps: DispatchDeps;
  readonly sql: Sql;
  readonly start: Start;
  readonly own?: OwnTransaction | undefined;
}

/** Runs a write that takes `{ tx }`: in that transaction, or else in one of its own. `run` gets the other options. */
function write<Value>(
  ports: JobsPorts,
  options: TxOption | undefined,
  payload: unknown,
  run: (writer: Writer, options: never) => Promise<Value>,
): Promise<Value> {
  const tx = options?.tx;
  const own = OWN_TRANSACTIONS.get(tx as object);
  const call = async () => {
    const rest = withoutTx(options, payload) as never;
    const deps = await (tx ? ports.deps() : depsToWrite(ports));
    const start = createStart(ports, deps);
    if (!tx) return await run({ deps, sql: deps.sql, start }, rest);
    const { useAppTransaction } = await import('../../shared/dispatch/app-transaction.ts');
    const writer = await useAppTransaction(deps, tx, start, !!ports.flush, own);
    await (await createDatabaseCheck(ports, deps))?.inTransaction(tx);
    return await run({ deps, own, ...writer }, rest);
  };
  return own ? own.track(call()) : call();
}

/** It costs a statement, so the only app of a process goes without. */
async function createDatabaseCheck(ports: JobsPorts, deps: DispatchDeps) {
  if (!ports.hasOthers?.()) return undefined;
  return (await import('../../shared/transaction/same-database.ts')).checkSameDatabase(deps);
}

/** @param guard wraps the database for a running job, so that it adds nothing after its cancel */
function createAdders(
  ports: JobsPorts,
  guard = (sql: Sql) => sql,
  jobId?: string,
): Pick<Jobs, 'enqueue' | 'publish'> {
  const toMethod =
    (add: typeof addJobs | typeof addEvents) =>
    (what: unknown, ...args: unknown[]) => {
      const [payload, given] = splitArgs(what, args);
      return write(ports, given, payload, async (writer, options) => {
        const sql = writer.own?.isFenced ? writer.sql : guard(writer.sql);
        const results = await add(
          { ...writer, sql },
          getChain(writer.deps, jobId),
          what,
          payload,
          options,
        );
        return (Array.isArray(what) ? results : results[0]) as never;
      });
    };
  return { enqueue: toMethod(addJobs), publish: toMethod(addEvents) };
}

/** Returns the app's middleware. With the id of a running job, it also links each new job to that one. */
function getChain({ enqueueHooks: chain }: DispatchDeps, added_by?: string): Chain | undefined {
  return added_by
    ? {
        ...chain,
        hooks: chain?.hooks,
        stamp: (job) => ({ ...(chain?.stamp?.(job) ?? job), added_by }),
      }
    : chain;
}

async function addJobs(
  { deps, sql, start, own }: Writer,
  chain: Chain | undefined,
  what: unknown,
  payload: unknown,
  options: { readonly id?: string },
) {
  const jobs = await createNewJobs(what, payload, options);
  if (jobs.length === 0) return [];
  const { enqueueTogether } = deps.platform;
  // Don't batch with a `tx` or a guard, which belong to one caller, or with the app's own id, which may wait for a lock.
  const addOne = async (job: NewJob) => [
    await (enqueueTogether && sql === deps.sql && options.id === undefined
      ? enqueueTogether(job)
      : enqueue(sql, { job, ...APP })),
  ];
  return await addThrough(chain, jobs, async (all) => {
    const watchdog = own ? undefined : armDuringEnqueue(deps, all);
    const added = await explainMissingTables(
      Array.isArray(what) ? enqueueBatch(sql, { jobs: all, ...APP }) : addOne(all[0] as NewJob),
      sql,
    );
    await start({ added, watchdog });
    return added.map(toEnqueued);
  });
}

async function addEvents(
  { deps, sql, start }: Writer,
  enqueueHooks: Chain | undefined,
  ...args: [unknown, unknown, object]
) {
  const { createPublications } = await import('../../shared/transaction/publish.ts');
  const { publishEvents } = await import('../../shared/transaction/publish-events.ts');
  const events = await createPublications(...args, deps.handlers.jobs);
  return await publishEvents(sql, events, { enqueueHooks, start });
}

/** The calls that do what the dashboard can. Their code loads on first use. */
function createManagement(ports: JobsPorts) {
  type Run<Value> = (actions: typeof Actions, app: ActionContext, options: never) => Promise<Value>;
  const runWith = async <Value>(
    run: Run<Value>,
    { deps, sql, start }: Writer,
    options?: object,
  ) => {
    const context = { ...deps, ...APP, sql, changed: start, isInTransaction: sql !== deps.sql };
    return await explainMissingTables(
      run(await import('./actions.ts'), context, options as never),
      sql,
    );
  };
  const act = async <Value>(run: Run<Value>, purpose: 'read' | undefined, options?: object) => {
    const deps = await ports.deps(purpose);
    return await runWith(run, { deps, sql: deps.sql, start: createStart(ports, deps) }, options);
  };
  const read = <Value>(run: Run<Value>) => act(run, 'read');
  const actAlone = async <Value>(options: object | undefined, run: Run<Value>) =>
    await act(run, undefined, withoutTx(options, undefined, false));
  const actWithTx = <Value>(options: TxOption | undefined, run: Run<Value>, payload?: unknown) =>
    write(ports, options, payload, (writer, rest) => runWith(run, writer, rest));
  const overloaded = (name: 'retry' | 'deleteJobs') => (first: never, options?: object) =>
    actAlone<unknown>(options, (actions, app, rest) => actions[name](app, first, rest));
  return {
    list: ((first: never, options?: object) =>
      read((actions, app) => actions.list(app, first, options))) as Jobs['list'],
    cancel: ((jobs: never, options?: TxOption) =>
      actWithTx(options, (actions, app, rest) =>
        actions.cancel(app, jobs, rest),
      )) as Jobs['cancel'],
    retry: overloaded('retry') as Jobs['retry'],
    delete: overloaded('deleteJobs') as Jobs['delete'],
    rerun: (job, options) =>
      actAlone(options, (actions, app, rest) => actions.rerun(app, job, rest)),
    answer: (job, name, answer, options) =>
      actAlone(options, (actions, app, rest) => actions.answer(app, job, name, answer, rest)),
    reschedule: (job, options) =>
      actWithTx(options, (actions, app, rest) => actions.reschedule(app, job, rest)),
    sendSignal: (job, name, data, options) =>
      actWithTx(
        options,
        (actions, app, rest) => actions.sendSignal(app, job, name, data, rest),
        data,
      ),
    watchToken: async (job, options = {}) => {
      checkKnownOptions('watchToken', options, ['expiresIn']);
      const id = await read((actions, app) => actions.requireId(app, job));
      return await (
        await loadTokens()
      ).createWatchToken(await ports.deps('read'), id, options.expiresIn);
    },
    queues: {
      get: (queue) => read((actions, app) => actions.getQueue(app, queue)),
      list: (options) => read((actions, app) => actions.listQueues(app, options)),
      configure: (queue, options) =>
        actAlone(options, (actions, app, rest) => actions.configureQueue(app, queue, rest)),
      pause: (queue, options) =>
        actAlone(options, (actions, app, rest) => actions.setQueuePaused(app, true, queue, rest)),
      resume: (queue, options) =>
        actAlone(options, (actions, app, rest) => actions.setQueuePaused(app, false, queue, rest)),
      count: (queue) => read((actions, app) => actions.countJobs(app, queue)),
    },
    schedules: {
      upsert: (name, job, options) =>
        actWithTx(options, (actions, app, rest) => actions.upsertSchedule(app, name, job, rest)),
      get: (name) => read((actions, app) => actions.getSchedule(app, name)),
      list: (options) => read((actions, app) => actions.listSchedules(app, options)),
      pause: (name, options) =>
        actWithTx(options, (actions, app, rest) =>
          actions.setSchedulePaused(app, true, name, rest),
        ),
      resume: (name, options) =>
        actWithTx(options, (actions, app, rest) =>
          actions.setSchedulePaused(app, false, name, rest),
        ),
      delete: (name, options) =>
        actWithTx(options, (actions, app, rest) => actions.deleteSchedule(app, name, rest)),
      upsertQuery,
      deleteQuery,
    },
    limits: {
      set: (key, values, options) =>
        actWithTx(options, (actions, app, rest) => actions.setLimit(app, key, values, rest)),
      reset: (key, options) =>
        actWithTx(options, (actions, app, rest) => actions.resetLimit(app, key, rest)),
      get: (key) => read((actions, app) => actions.getLimit(app, key)),
      list: (limit, options) => read((actions, app) => actions.listLimitKeys(app, limit, options)),
    },
  } satisfies Partial<Jobs>;
}

function createHooks(ports: JobsPorts, deps: DispatchDeps, jobId?: string): TransactionHooks {
  return {
    start: createStart(ports, deps),
    enqueueHooks: getChain(deps, jobId),
    jobs: deps.handlers.jobs,
    poolLimit: deps,
    watch: deps,
    schema: deps.sql.schema,
  };
}

/**
 * Returns the function that starts what a commit has added. It never throws: the jobs exist now, and if a wake-up gets lost,
 * they start a little later.
 */
function createStart({ flush }: Pick<JobsPorts, 'flush'>, deps: DispatchDeps): Start {
  return async (changed) => {
    try {
      reportUnlisted(deps, changed.added ?? []);
      deps.feed.changed();
      currentHandler.exit(() => afterCommit(deps, changed));
      await flush?.();
    } catch (error) {
      deps.log.warn('wake_failed', { reason: 'error', ...errorFields(error) });
    }
  };
}

interface App extends JobsPorts {
  readonly env: Env;
}

/** Returns how the app takes part in the attempts of its jobs. */
export function createJobHooks(app: App): Pick<Hooks, 'extendContext' | 'createSignalUrl'> {
  return {
    extendContext: extendContext(app),
    createSignalUrl: async (...args) =>
      await (await loadTokens()).createSignalUrl(await app.deps(), ...args),
  };
}

/** Adds to the context of a job what comes from the app around it. */
function extendContext(app: App): NonNullable<Hooks['extendContext']> {
  const { schedules } = createManagement(app);
  const toHolder = async (attempt: AttemptControl, timeLeftMs: () => number, options: unknown) => {
    const ports = await app.deps();
    // A job waits for a full pool without a limit, while heartbeats keep its lease. If it failed, its work would run again.
    const hooks = {
      ...createHooks(app, ports, attempt.lease.jobId),
      poolLimit: undefined,
      options,
    };
    return { ...attempt, timeLeftMs, ports, hooks };
  };
  const createGuarded = ({ lease, onCancel }: AttemptControl) =>
    createAdders(
      app,
      (sql) =>
        unlessCancelled(sql, lease.jobId, () => {
          onCancel();
          throw new JobStopped('cancelled');
        }),
      lease.jobId,
    );
  // This runs for every job. No spread: V8 adds each field after one in a slow way.
  return (context, attempt) => ({
    env: app.env,
    schedules,
    enqueue: (job, ...args) =>
      attempt.hold(createGuarded(attempt).enqueue(job, ...args), 'enqueue'),
    publish: (event, ...args) =>
      attempt.hold(createGuarded(attempt).publish(event, ...args), 'publish'),
    transaction: (
      name: string,
      db: unknown,
      work: Work,
      { transaction, ...options }: StepOptions<unknown, never> & { transaction?: unknown } = {},
    ) =>
      context.step(
        name,
        async (step) => {
          const { commitStep } = await loadCommit();
          const holder = await toHolder(attempt, context.timeLeftMs, transaction);
          return await commitStep(holder, db, work, step.name);
        },
        { ...options, '~commits': true },
      ),
    finish: (db: unknown, work: Work, third?: unknown, ofList?: unknown) =>
      attempt.hold(
        loadCommit().then(async ({ finish }) => {
          const [result, options] = isList(work) ? [third, ofList] : [undefined, third];
          const holder = await toHolder(attempt, context.timeLeftMs, options);
          return await finish(holder, db, work, result);
        }),
        'finish',
      ),
  });
}
