/** What each write of `jobs.*` goes through: its connection or transaction, and the wake-up after it. */
import type { TxOption } from '../../shared/database/adapters.ts';
import type { DispatchDeps } from '../../shared/dispatch/platform.ts';
import { afterCommit, reportUnserved } from '../../shared/dispatch/wake-ups.ts';
import { reportUnlisted } from '../../shared/handlers/registry.ts';
import type { EnqueueTogether } from '../../shared/jobs/enqueue-together.ts';
import { currentHandler } from '../../shared/jobs/current-handler.ts';
import type { Place } from '../../shared/jobs/place.ts';
import type { Chain } from '../../shared/jobs/middleware.ts';
import { IN_A_LIST, OWN_TRANSACTIONS, withoutTx } from '../../shared/jobs/tx.ts';
import type { Fence, OwnTransaction } from '../../shared/jobs/tx.ts';
import { errorFields, invalid } from '../../shared/lib/errors.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import type { Start, TransactionHooks } from '../../shared/transaction/transaction.ts';

export interface JobsPorts {
  /**
   * Returns the dependencies for a call. Validates the settings first, so that a misconfigured app fails before it writes
   * anything. While a framework is building the app, only reads are allowed.
   */
  deps(purpose?: 'read'): Promise<DispatchDeps>;
  /** Returns true if this process has other apps, in which case a caller could pass us another app's transaction by mistake. */
  hasOthers?(): boolean;
  /** Waits until pending wake-ups have been sent. Set on platforms that freeze the process once it has responded. */
  flush?(): Promise<void>;
}

/**
 * Returns the dependencies for a call that may cancel or replace a job. It first tells the database which job types have an
 * `onCancel` hook. Otherwise the database would cancel the job without enqueuing its hook.
 */
export async function depsToWrite(ports: JobsPorts): Promise<DispatchDeps> {
  const deps = await ports.deps();
  await deps.declared?.applyOnCancel?.(deps);
  return deps;
}

/** The connection that a call writes to, and the function that wakes workers afterward. */
export interface Writer {
  readonly deps: DispatchDeps;
  readonly sql: Sql;
  readonly start: Start;
  readonly own?: OwnTransaction | undefined;
  readonly isInTransaction?: boolean;
  /** Combines concurrent enqueues into one statement. Not set in a transaction, or on a host that doesn't batch. */
  readonly together?: EnqueueTogether | undefined;
}

/**
 * Runs a write in the caller's transaction if `options.tx` is set, or in a separate transaction otherwise. `run` receives the
 * options without `tx`.
 *
 * @param lease the lease of the running job that makes the call. A write without `tx` outlasts an outage for as long as it does
 */
export function write<Value>(
  ports: JobsPorts,
  options: TxOption | undefined,
  payload: unknown,
  run: (writer: Writer, options: never) => Promise<Value>,
  lease = currentHandler.get()?.lease,
): Promise<Value> {
  const tx = options?.tx;
  const own = OWN_TRANSACTIONS.get(tx as object);
  const isInAList = (): boolean => IN_A_LIST.has(call);
  const call: Promise<Value> = (async () => {
    const rest = withoutTx(options, payload) as never;
    const deps = await (tx ? ports.deps() : depsToWrite(ports));
    if (isInAList()) throw invalid('This call was put into a list of queries, so it did nothing.');
    const start = createStart(ports, deps);
    if (!tx) {
      const sql = lease?.outlastOutages(deps.sql) ?? deps.sql;
      return await run({ deps, sql, start, together: deps.platform.enqueueTogether }, rest);
    }
    const { useAppTransaction } = await import('../../shared/dispatch/app-transaction.ts');
    const writer = await useAppTransaction(deps, tx, start, !!ports.flush, own);
    await (await createDatabaseCheck(ports, deps))?.inTransaction(tx);
    return await run({ ...writer, deps, own, isInTransaction: true }, rest);
  })();
  return own ? own.track(call) : call;
}

/**
 * Creates a check that a transaction belongs to this app's database. The check costs an extra statement, so it is skipped if the
 * process has only one app.
 */
export async function createDatabaseCheck(ports: JobsPorts, deps: DispatchDeps) {
  if (!ports.hasOthers?.()) return undefined;
  return (await import('../../shared/transaction/same-database.ts')).checkSameDatabase(deps);
}

/**
 * Returns the app's enqueue middleware. When a running job is enqueuing other jobs, pass its id as `added_by`, so that each new
 * job records which job added it.
 */
export function getChain(
  { enqueueHooks }: DispatchDeps,
  added_by?: string,
  place?: Place,
): Chain | undefined {
  const chain = place ? { hooks: undefined, ...enqueueHooks, place } : enqueueHooks;
  return added_by
    ? {
        ...chain,
        hooks: chain?.hooks,
        stamp: (job) => ({ ...(chain?.stamp?.(job) ?? job), added_by }),
      }
    : chain;
}

/** @param fence set for `finish` and `ctx.transaction`, which wait for the database in their own way */
export function createHooks(ports: JobsPorts, deps: DispatchDeps, fence?: Fence): TransactionHooks {
  const lease = currentHandler.get()?.lease;
  return {
    start: createStart(ports, deps),
    enqueueHooks: getChain(deps, fence?.jobId, fence),
    fence,
    jobs: deps.handlers.jobs,
    poolLimit: deps,
    watch: deps,
    schema: deps.sql.schema,
    appTransactions: fence ? undefined : lease?.appTransactions,
    outlast: lease && !fence ? { ...deps, getUntil: () => lease.getRetryDeadline() } : undefined,
  };
}

/**
 * Returns a function that wakes workers for the jobs that a commit added. That function never throws, because the jobs are
 * already stored and a lost wake-up only delays them a little.
 */
export function createStart({ flush }: Pick<JobsPorts, 'flush'>, deps: DispatchDeps): Start {
  return async (changed) => {
    try {
      reportUnlisted(deps, changed.added ?? []);
      // A signal or a retry takes only an id, so the app may not list the job that it makes due.
      if (!deps.platform.forward) reportUnserved(deps, changed.queues ?? []);
      deps.feed.changed();
      currentHandler.exit(() => afterCommit(deps, changed));
      await flush?.();
    } catch (error) {
      deps.log.warn('wake_failed', { reason: 'error', ...errorFields(error) });
    }
  };
}
