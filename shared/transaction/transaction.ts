/**
 * Adds jobs and events in the app's own transaction, so that Postgres saves them with the app's changes, or not at all.
 *
 * - `runTransaction` opens the transaction, which the callback's writes join with `{ tx }`.
 * - `runTransactionList` does the same for Neon over HTTP, which sends one list of queries.
 *
 * `jobs.transaction` takes either. Both can end with one more statement of ours. `ctx.transaction` saves its step with it, and
 * `ctx.finish` the end of the job. If that statement fails, everything rolls back.
 *
 * Workers see a job only after the commit, so `start` runs then. It also runs when the response to the commit is lost, because
 * the jobs may exist.
 */
import { selectList } from '../database/call-sql.ts';
import {
  checkOpen,
  errorWithState,
  createOpener,
  resultRows,
  sendList,
  toQuery,
} from '../database/adapters.ts';
import type {
  NeonHttp,
  PoolLimit,
  ResultRow,
  Statement,
  Transaction,
  TransactionClient,
} from '../database/adapters.ts';
import { toJobsJson } from '../jobs/batch.ts';
import { mergeChanges } from '../jobs/changed.ts';
import type { Changed } from '../jobs/changed.ts';
import type { EventRequest, Published } from '../jobs/define-event.ts';
import {
  APP,
  ENQUEUED_COLUMNS,
  explainMissingTables,
  toEnqueued,
  withExpiries,
} from '../jobs/enqueue.ts';
import type { Enqueued, EnqueuedJob, JobRequest } from '../jobs/enqueue.ts';
import { addThrough } from '../jobs/middleware.ts';
import type { Chain } from '../jobs/middleware.ts';
import { checkRequest } from '../jobs/new-job.ts';
import { PRIORITIES } from '../jobs/options.ts';
import type { NewJob } from '../jobs/options.ts';
import { OWN_TRANSACTIONS, runCallback } from '../jobs/tx.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { newEventValues } from '../outbox/events.ts';
import type { NewEvent } from '../outbox/events.ts';
import type { ScheduleQuery } from '../schedules/queries.ts';
import type { Listener, Publication } from './publish.ts';
import { explainDenial, forApp } from './rights.ts';

/** The callback of `jobs.transaction`. */
export type InTransaction<Db, Value> = (tx: TransactionClient<Db>) => Promise<Value>;

/** What the caller passes for a transaction: a callback, or a list of queries for Neon over HTTP. */
export type Work = InTransaction<unknown, unknown> | readonly unknown[];

/** Starts what a commit has added. It never throws. */
export type Start = (changed: Changed) => Promise<void>;

/** How the app takes part in a transaction. */
export interface TransactionHooks {
  readonly start: Start;
  readonly schema?: string | undefined;
  readonly enqueueHooks?: Chain | undefined;
  /** Where `publish` looks for listeners. Undefined: the app is not known, so `publish` throws. */
  readonly jobs?: readonly Listener[];
  /** Undefined: the transaction waits for a connection as long as its library does. */
  readonly poolLimit?: PoolLimit | undefined;
  /** For the library that opens the transaction: see `TransactionOptions`. */
  readonly options?: unknown;
  /** See `OwnTransaction`. */
  readonly isFenced?: true;
}

/**
 * Runs the caller's transaction, and starts its jobs after the commit.
 *
 * @param last our own statement at the end of the transaction. It fails if the transaction cannot commit
 */
export async function runTransaction<Db, Value>(
  db: Db,
  run: (tx: TransactionClient<Db>, adapter: Transaction) => Promise<Value>,
  { poolLimit, options, isFenced, schema }: Omit<TransactionHooks, 'start'>,
  last: (adapter: Transaction, value: Value) => Promise<unknown> = checkOpen,
): Promise<Value> {
  // Apps with other schemas can join with `{ tx }`, and each starts its own jobs.
  const apps = new Map<object, { start: Start; changes: Changed[] }>();
  let mayHaveCommitted = false;
  try {
    const open = createOpener(db, poolLimit, options);
    return await open(async (tx, plain) => {
      const adapter = forApp(plain, schema);
      const calls: Promise<unknown>[] = [];
      let isOpen = true;
      OWN_TRANSACTIONS.set(tx as object, {
        isFenced,
        run: async (statement) => {
          // A late call would otherwise use the connection after the rollback, or in its next transaction.
          if (!isOpen) throw hasEnded();
          return await plain.run(statement);
        },
        track: (call) => {
          call.catch(() => undefined);
          calls.push(call);
          return call;
        },
        afterCommit: (start, changed, app) => {
          if (!apps.has(app)) apps.set(app, { start, changes: [] });
          apps.get(app)?.changes.push(changed);
        },
      });
      try {
        const value = await runCallback(() => run(tx, adapter));
        // Not `Promise.all`, because the list can grow while we wait.
        for (const call of calls) await call;
        await last(adapter, value);
        mayHaveCommitted = true;
        return value;
      } finally {
        isOpen = false;
        // The manager of a TypeORM query runner is its own `tx`, also in a later transaction that the app opens.
        if ((tx as unknown) === db) OWN_TRANSACTIONS.delete(tx as object);
      }
    });
  } finally {
    // If the commit itself fails, its response may only be lost. So start the jobs anyway. After a rollback there are none.
    if (mayHaveCommitted)
      for (const { start, changes } of apps.values()) await start(mergeChanges(changes));
  }
}

function hasEnded(): LeaseholdError {
  return new LeaseholdError(
    'invalid_request',
    'This transaction has ended. Await every call inside of the callback.',
  );
}

/** The results of a list of queries, in its order. */
export type ListResults<Queries extends readonly unknown[]> = {
  -readonly [Index in keyof Queries]: Queries[Index] extends JobRequest<infer J>
    ? Enqueued<J>
    : Queries[Index] extends EventRequest
      ? Published
      : Queries[Index] extends ScheduleQuery
        ? undefined
        : Awaited<Queries[Index]>;
};

/**
 * Sends the caller's queries and our statements in one transaction, and starts the jobs after the commit.
 *
 * @param last our own statements at the end of the transaction
 */
export async function runTransactionList<const Queries extends readonly unknown[]>(
  sql: NeonHttp,
  queries: Queries,
  hooks: TransactionHooks,
  last: readonly Statement[] = [],
): Promise<ListResults<Queries>> {
  const events = await Promise.all(
    queries.map(async (query) => (isEvent(query) ? await prepareEvent(query, hooks) : undefined)),
  );
  const perQuery = queries.map(async (query, index) =>
    isJob(query) ? [await checkRequest(query)] : (events[index]?.jobs ?? []),
  );
  const jobs = (await Promise.all(perQuery)).flat();
  return await addThrough(hooks.enqueueHooks, jobs, (all) =>
    sendWithJobs(sql, queries, all, events, hooks, last),
  );
}

/**
 * @param jobs one for each job among the queries and for each listener of their events, in their order
 * @param events at the indexes of their queries
 */
async function sendWithJobs<const Queries extends readonly unknown[]>(
  sql: NeonHttp,
  queries: Queries,
  jobs: readonly NewJob[],
  events: readonly (Publication | undefined)[],
  { start, options, schema }: TransactionHooks,
  last: readonly Statement[],
): Promise<ListResults<Queries>> {
  const left = [...jobs];
  const runAt: Date[] = [];
  const statements = await Promise.all(
    queries.map(async (query, index) => {
      if (isJob(query)) return enqueueStatement(left.splice(0, 1), APP);
      const event = events[index];
      if (event)
        return event.extend(publishStatement(event, left.splice(0, event.jobs.length)), APP.actor);
      if (!isSchedule(query)) return undefined;
      const { statement, changed } = await query['~schedule']();
      runAt.push(...(changed.runAt ?? []));
      return statement;
    }),
  );
  const list = queries.map((query, index) => {
    const statement = statements[index];
    return statement === undefined ? query : toQuery(sql, statement, schema);
  });
  list.push(...last.map((statement) => toQuery(sql, statement, schema)));
  const relay = events.some((event) => event?.outbox !== undefined);
  const dispatch = events.some((event) => event?.keyed);
  const hasWork = relay || dispatch || runAt.length > 0 || jobs.length > 0;
  const results = await explainMissingTables(sendList(sql, list, options), { schema }).catch(
    async (error: unknown) => {
      // Without a response of the database, the list may have committed. So run the dispatcher.
      if (hasWork && !errorWithState(error)) await start({ dispatch: true, relay });
      throw explainDenial(error, [...statements, ...last], schema);
    },
  );
  const added: EnqueuedJob[] = [];
  const values = queries.map((query, index) => {
    const result = results[index];
    if (isSchedule(query)) return undefined;
    const event = events[index];
    if (event) return readPublished(event, result, added);
    if (!isJob(query)) return result;
    const stored = readEnqueued(result);
    added.push(...stored);
    return toEnqueued(only(stored));
  });
  if (hasWork) await start({ added: withExpiries(jobs, added), relay, runAt, dispatch });
  return values as ListResults<Queries>;
}

async function prepareEvent(request: EventRequest, hooks: TransactionHooks): Promise<Publication> {
  return await (await import('./publish.ts')).createPublication(request, hooks.jobs);
}

/** @param jobs those of the event, after the app's middleware */
function publishStatement({ outbox }: Publication, jobs: readonly NewJob[]): Statement {
  const enqueue = jobs.length > 0 ? enqueueStatement(jobs, APP) : undefined;
  if (outbox === undefined) return enqueue ?? { text: 'select 1', values: [] };
  const { text, values } = appendStatement(outbox, APP);
  const event = `e.outcome as appended, e.version from (${text}) e`;
  if (enqueue === undefined) return { text: `select ${event}`, values };
  const shifted = enqueue.text.replaceAll(/\$(\d)/g, (_, at) => `$${values.length + Number(at)}`);
  return { text: `select j.*, ${event}, (${shifted}) j`, values: [...values, ...enqueue.values] };
}

function readPublished(
  { id, jobs, outbox }: Publication,
  result: unknown,
  added: EnqueuedJob[],
): Published {
  const stored = jobs.length > 0 ? withExpiries(jobs, readEnqueued(result)) : [];
  added.push(...stored);
  const published = { id, jobs: stored.map((job) => ({ ...toEnqueued(job), type: job.type })) };
  if (outbox === undefined) return published;
  const columns = [...(jobs.length > 0 ? ENQUEUED_COLUMNS : []), 'appended', 'version'];
  const row = only(resultRows(result, columns));
  const outcome = oneOf(row, 'appended', ['appended', 'exists']);
  return { ...published, outbox: { outcome, version: row.integer('version') } };
}

function isJob(query: unknown): query is JobRequest {
  return typeof query === 'object' && query !== null && '~args' in query;
}

function isSchedule(query: unknown): query is ScheduleQuery {
  return typeof query === 'object' && query !== null && '~schedule' in query;
}

function isEvent(query: unknown): query is EventRequest {
  return typeof query === 'object' && query !== null && '~event' in query;
}

/** @throws {LeaseholdError} `internal_error` when the list is empty */
function only<Item>([item]: readonly Item[]): Item {
  if (item === undefined) {
    throw new LeaseholdError('internal_error', 'The database returned no row for the job.');
  }
  return item;
}

interface Producer {
  /** Who adds the jobs, for the event log; 1 to 200 characters. */
  readonly actor: string;
}

/**
 * Adds 1 to 100,000 jobs in your transaction. Postgres saves the jobs and your changes together, or neither. Workers see the jobs
 * only after the commit, so start them then (`afterCommit`).
 *
 * @throws the error of the driver; the transaction is then aborted. The SQLSTATE is LH001 when a job breaks a rule, and LH002
 * when an id belongs to another job. The message names the job and the rule
 */
export async function enqueueIn(
  transaction: Transaction,
  jobs: readonly NewJob[],
  producer: Producer,
): Promise<EnqueuedJob[]> {
  return withExpiries(jobs, readEnqueued(await transaction.run(enqueueStatement(jobs, producer))));
}

/** Creates only the statement of `enqueueIn`, for a list of queries. Pass the result to `readEnqueued`. */
export function enqueueStatement(jobs: readonly NewJob[], producer: Producer): Statement {
  return {
    text: `select ${selectList(ENQUEUED_COLUMNS)} from leasehold.enqueue_batch($1::text::jsonb, $2::text)`,
    values: [toJobsJson(jobs), producer.actor],
  };
}

/**
 * Reads the result of `enqueueStatement`. It has the order of the jobs.
 *
 * @param result the rows from the driver, or its object with `rows`
 * @throws {LeaseholdError} `database_error` when it is the result of another statement
 */
export function readEnqueued(result: unknown): EnqueuedJob[] {
  return resultRows(result, ENQUEUED_COLUMNS).map((row) => ({
    job_id: row.text('job_id'),
    outcome: oneOf(row, 'outcome', ['created', 'exists', 'duplicate']),
    queue: row.text('queue'),
    type: row.text('type'),
    priority: oneOf(row, 'priority', PRIORITIES),
    max_attempts: row.integer('max_attempts'),
    run_at: row.time('run_at'),
    created_at: row.time('created_at'),
  }));
}

function oneOf<Word extends string>(row: ResultRow, column: string, words: readonly Word[]): Word {
  const text = row.text(column);
  const word = words.find((known) => known === text);
  if (word === undefined) {
    throw new LeaseholdError('database_error', `The database returned an unknown ${column}.`);
  }
  return word;
}

/**
 * Creates the statement that appends one event to the outbox. Other producers of the same aggregate wait until the commit, so
 * that its events stay in order.
 */
export function appendStatement(event: NewEvent, producer: Producer): Statement {
  return {
    text: `select ${selectList(COLUMNS)} from leasehold.append_event($1::text::uuid, $2::text, $3::text, $4::text, $5::text::jsonb, $6::text::bigint, $7::text::int, $8::text::jsonb, $9::text::timestamptz, $10::text, $11::text::int)`,
    values: newEventValues(event, producer.actor),
  };
}

const COLUMNS = ['outcome', 'event_id', 'version', 'created_at'];
