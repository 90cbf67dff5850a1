import { callRow, callValue } from '../shared/database/call-sql.ts';
import type { NeonHttp, Transactional } from '../shared/database/transaction.ts';
import { afterCommit } from '../shared/dispatch/dispatcher.ts';
import type { DispatchDeps } from '../shared/dispatch/platform.ts';
import type { Job } from '../shared/jobs/define-job.ts';
import { createNewJob, enqueue, enqueueBatch, toEnqueued } from '../shared/jobs/enqueue.ts';
import type { Enqueue, Enqueued, JobRequest } from '../shared/jobs/enqueue.ts';
import { toJobStatus } from '../shared/jobs/job-status.ts';
import type { CancelOutcome, JobStatus } from '../shared/jobs/job-status.ts';
import { checkStorable } from '../shared/jobs/payload.ts';
import type { Job as JobDocument } from '../shared/jobs/schemas.ts';
import {
  APP,
  explainMissingTables,
  isInCallback,
  runTransaction,
  runTransactionList,
} from '../shared/jobs/transaction.ts';
import type {
  EventRequest,
  InTransaction,
  ListResults,
  Start,
} from '../shared/jobs/transaction.ts';
import { errorFields } from '../shared/lib/errors.ts';
import { safeText } from '../shared/lib/json.ts';
import { MAX_REASON_CHARS } from '../shared/lib/limits.ts';
import { isUuid } from '../shared/lib/names.ts';
import type { NewEvent } from '../shared/outbox/events.ts';
import type { SignalOutcome } from '../shared/steps/steps.ts';

/** Adds jobs and follows them. */
export interface Jobs<List extends readonly Job[] = readonly Job[]> {
  /** @internal Only a type, for `createClient<typeof jobs>()`. */
  readonly '~jobs'?: List;
  /**
   * Adds one job. It starts at once, or at its time.
   *
   * @throws {LeaseholdError} `invalid_request` when the payload does not fit its schema; then nothing was added
   */
  readonly enqueue: Enqueue;
  /** Adds up to 1,000 jobs in one round trip: all of them or none. The result has the same order. */
  enqueueAll(jobs: readonly JobRequest[]): Promise<Enqueued[]>;
  /**
   * Runs your transaction. Jobs that you add with `enqueue` exist only if it commits, and start by themselves. The same holds
   * for events that you `publish` (docs/guides/send-events.md).
   *
   * @param db a `pg` Pool, or the client of postgres, Drizzle, Kysely or Prisma
   * @throws what `run` throws, or a {LeaseholdError} `database_error` if the transaction has failed or ended while `run` went on
   * @example
   * await jobs.transaction(db, async (tx, enqueue) => {
   *   await tx.insert(orders).values(order);
   *   await enqueue(sendWelcome, { to: order.email });
   * });
   */
  transaction<Db, Value>(db: Db & Transactional<Db>, run: InTransaction<Db, Value>): Promise<Value>;
  /**
   * Runs your queries and adds jobs in one transaction, for Neon over HTTP.
   *
   * @param sql the function that `neon()` returns, or Drizzle on it
   * @example
   * const [rows, job] = await jobs.batch(sql, [sql`insert into …`, sendWelcome.job({ to })]);
   */
  batch<const Queries extends readonly unknown[]>(
    sql: NeonHttp,
    queries: Queries,
  ): Promise<ListResults<Queries>>;
  /** An event with its data, for `batch`. */
  event(event: NewEvent): EventRequest;
  /** Reads a job with its state, attempts and result. Undefined: there is no such job. */
  get(id: string): Promise<JobStatus | undefined>;
  /** Cancels a job. A running one is asked to stop. */
  cancel(id: string, options?: { readonly reason?: string }): Promise<CancelOutcome>;
  /**
   * Sends a signal for `waitFor`. `woken`: the job continues now. `kept`: a later wait will find the signal. `ended` and
   * `not_found`: nothing was stored.
   *
   * @param to the id of the job, or its queue and dedup key
   * @param payload JSON of up to 64 KiB
   * @param options.id a UUID. If you send a signal again with the same id, nothing changes
   * @example await jobs.sendSignal({ queue: fulfilOrder.queue, dedupKey: order.id }, 'accepted', { by: 'ada' });
   */
  sendSignal(
    to: string | { readonly queue: string; readonly dedupKey: string },
    name: string,
    payload?: unknown,
    options?: { readonly id?: string },
  ): Promise<SignalOutcome>;
  /** Starts all work that is due. Call it after the commit when you add jobs by plain SQL. */
  wake(): Promise<void>;
}

export interface JobsPorts {
  /** Checks the settings. So wrong ones fail before anything is written. */
  deps(): Promise<DispatchDeps>;
  /** Waits for the wake-ups, on platforms that stop the process with the answer. */
  settled?(): Promise<void>;
}

/** Creates what `leasehold()` returns on every platform. */
export function createJobs<List extends readonly Job[]>(ports: JobsPorts): Jobs<List> {
  const { deps, settled } = ports;
  let hasWarned = false;
  /** Adding a job beside a transaction is usually a mistake, but it can be deliberate. So it only warns. */
  const depsToEnqueue = async (): Promise<DispatchDeps> => {
    const isInside = isInCallback();
    const ready = await deps();
    if (isInside && !hasWarned) {
      hasWarned = true;
      ready.log.warn('enqueue_outside_transaction', {
        advice:
          'This job exists even if the transaction around it rolls back. Use the enqueue of the callback: (tx, enqueue) => enqueue(job).',
      });
    }
    return ready;
  };
  const enqueueAll = async (requests: readonly JobRequest[]): Promise<Enqueued[]> => {
    const ready = await depsToEnqueue();
    const jobs = await Promise.all(requests.map((request) => request['~newJob']()));
    if (jobs.length === 0) return [];
    const added = await explainMissingTables(enqueueBatch(ready.sql, { jobs, ...APP }));
    await starterOf(ports, ready)({ added });
    return added.map(toEnqueued);
  };
  return {
    enqueueAll,
    enqueue: async (job, ...args) => {
      const ready = await depsToEnqueue();
      const newJob = await createNewJob(job, args);
      const added = await explainMissingTables(enqueue(ready.sql, { job: newJob, ...APP }));
      await starterOf(ports, ready)({ added: [added] });
      return toEnqueued(added);
    },
    transaction: async (db, run) => await runTransaction(db, run, starterOf(ports, await deps())),
    batch: async (sql, queries) =>
      await runTransactionList(sql, queries, starterOf(ports, await deps())),
    event: (event) => ({ '~event': event }),
    get: async (id) => {
      if (!isUuid(id)) return undefined;
      const job = await callValue<'get_job', JobDocument | null>((await deps()).sql, 'get_job', {
        job_id: id,
      });
      return job === null ? undefined : toJobStatus(job);
    },
    cancel: async (id, { reason } = {}) => {
      if (!isUuid(id)) return 'not_found';
      const ready = await deps();
      const args = { job_id: id, ...APP, reason: safeText(reason, MAX_REASON_CHARS) };
      const outcome = await callValue<'cancel', CancelOutcome>(ready.sql, 'cancel', args);
      // Its parent, or the next job of its ordering key, may start now.
      await starterOf(ports, ready)(outcome === 'cancelled' ? { dispatch: true } : {});
      return outcome;
    },
    sendSignal: async (to, name, payload, { id } = {}) => {
      if (typeof to === 'string' && !isUuid(to)) return 'not_found';
      checkStorable({ id, to, name, payload });
      const ready = await deps();
      const input = {
        name,
        payload: JSON.stringify(payload),
        signal_id: id ?? ready.ids.uuidv7(),
        ...APP,
      };
      const sent: { outcome: SignalOutcome; queue: string } = await (typeof to === 'string'
        ? callRow(ready.sql, 'signal', { ...input, job_id: to })
        : callRow(ready.sql, 'signal_by_key', {
            ...input,
            queue: to.queue,
            dedup_key: to.dedupKey,
          }));
      await starterOf(ports, ready)({ queues: sent.outcome === 'woken' ? [sent.queue] : [] });
      return sent.outcome;
    },
    wake: async () => {
      const ready = await deps();
      ready.feed.changed();
      afterCommit(ready, { dispatch: true });
      await settled?.();
    },
  };
}

/**
 * Returns the function that starts what a commit has added. It never throws: the jobs exist now, and if a wake-up gets lost,
 * they start a little later.
 */
export function starterOf({ settled }: Pick<JobsPorts, 'settled'>, ready: DispatchDeps): Start {
  return async (changed) => {
    try {
      ready.feed.changed();
      afterCommit(ready, changed);
      await settled?.();
    } catch (error) {
      ready.log.warn('wake_failed', { reason: 'error', ...errorFields(error) });
    }
  };
}
