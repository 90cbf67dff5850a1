/**
 * Runs a transaction for Neon over HTTP, which is a list of queries sent in one request.
 *
 * An entry is one of the app's queries, a job, an event, or a `ListQuery` such as a cancel. We cut
 * the list into *parts*, each with its statements and a function that reads their results. Jobs
 * that follow each other form one part, and so do events, so they cost what `enqueue([…])` does.
 * Nothing changes its place, because one of the app's queries may set the role, or depend on an
 * entry.
 */
import { measureList, readJson, selectJson, sendList, toQuery } from '../database/adapters.ts';
import type { NeonHttp, Statement } from '../database/adapters.ts';
import { classifyError, HTTP_ERROR, unwrapError } from '../database/errors.ts';
import type { AppQuery } from '../database/libraries/index.ts';
import { checkInParts, measureJson, TooLarge } from '../jobs/batch.ts';
import { mergeChanges } from '../jobs/changed.ts';
import type { Changed } from '../jobs/changed.ts';
import { currentHandler } from '../jobs/current-handler.ts';
import type { EventRequest, Published } from '../jobs/define-event.ts';
import { explainMissingTables, toEnqueued, withWakeHints } from '../jobs/enqueue.ts';
import type { Enqueued, JobRequest } from '../jobs/enqueue.ts';
import { PermanentError } from '../jobs/errors.ts';
import { addThrough } from '../jobs/middleware.ts';
import { checkRequest } from '../jobs/new-job.ts';
import type { NewJob } from '../jobs/options.ts';
import type { OwnTransaction } from '../jobs/tx.ts';
import { invalid, LeaseholdError } from '../lib/errors.ts';
import { readEnqueued, toEnqueueStatement } from './pack-jobs.ts';
import { publishQuery, readPublished, toHooked } from './publish-events.ts';
import type { Publication } from './publish.ts';
import { explainDenial } from './rights.ts';
import type { Start, TransactionHooks } from './transaction.ts';
import { isOutageOfApp, watchAppStatement } from './watch.ts';

/** Neon's limit for one request. */
const MAX_REQUEST_BYTES = 64 * 1024 * 1024;

/**
 * A change for a list of queries, such as the result of `jobs.cancelQuery`. Nothing happens until
 * the list runs, and the list then returns a `Result` in its place.
 */
export interface ListQuery<Result = unknown> {
  /** @hidden Validates the arguments and builds the statements. */
  readonly '~query': (afterCommit: OwnTransaction['afterCommit']) => Promise<PreparedQuery<Result>>;
}

/** The result of `jobs.schedules.upsertQuery` or `deleteQuery`. */
export type ScheduleQuery = ListQuery;

export interface PreparedQuery<Result = unknown> {
  readonly statements: readonly Statement[];
  readonly schema: string | undefined;
  /** Call this after the commit, with the result of the last statement. */
  readonly read: (last: unknown) => Promise<Result>;
  readonly throwIfRejected: (error: unknown) => Promise<void>;
}

/** The entries of a list of queries. A promise isn't one, because its call has already begun. */
export type ListEntries<Queries extends readonly unknown[]> = {
  readonly [Index in keyof Queries]: NoPromise<Queries[Index]>;
};

type NoPromise<Entry> = Entry extends AppQuery
  ? Entry
  : Entry extends PromiseLike<unknown>
    ? 'A promise is not part of the transaction: use job.job(), event.event(), or a method such as jobs.cancelQuery()'
    : Entry;

/** The results of a list of queries, in the same order as the queries. */
export type ListResults<Queries extends readonly unknown[]> = {
  -readonly [Index in keyof Queries]: EntryResult<Queries[Index]>;
};

type EntryResult<Entry> =
  Entry extends JobRequest<infer J>
    ? Enqueued<J>
    : Entry extends EventRequest
      ? Published
      : Entry extends ListQuery<infer Result>
        ? Result
        : Awaited<Entry>;

/** Entries of the list that have been validated. Exactly one field is set. */
interface Checked {
  readonly jobs?: NewJob[];
  readonly events?: Publication[];
  readonly prepared?: PreparedQuery;
  readonly query?: unknown;
}

interface Part {
  /** Our statements. If there are none, the part is one of the app's queries. */
  readonly statements: readonly Statement[];
  /** Takes the result of the part's last query, and returns one result for each of its entries. */
  readonly read: (last: unknown) => Promise<unknown[]> | unknown[];
}

/**
 * Sends the caller's queries and our statements in one transaction, and starts the jobs after the
 * commit.
 *
 * @param last our statements to append to the transaction
 * @throws {LeaseholdError} `invalid_request` if the list has a promise or is too large. In a job,
 * that is a `PermanentError`
 */
export async function runTransactionList<const Queries extends readonly unknown[]>(
  sql: NeonHttp,
  queries: Queries,
  hooks: TransactionHooks,
  last: readonly Statement[] = [],
): Promise<ListResults<Queries>> {
  checkNoPromise(queries, hooks);
  // A query belongs to the app that built it, which may use another schema.
  const apps = new Map<object, { start: Start; changes: Changed[] }>();
  const afterCommit: OwnTransaction['afterCommit'] = (start, changed, app) => {
    if (!apps.has(app)) apps.set(app, { start, changes: [] });
    apps.get(app)?.changes.push(changed);
  };
  const checked = await checkRuns(queries, hooks, afterCommit).catch((error: unknown) => {
    throw error instanceof TooLarge ? refuse(hooks, error.message) : error;
  });
  const jobs = checked.flatMap((run) => run.jobs ?? run.events?.flatMap(toHooked) ?? []);
  return await addThrough(hooks.enqueueHooks, jobs, async (hooked) => {
    const changed = (change: Changed): void => afterCommit(hooks.start, change, hooks);
    const parts = toParts(checked, hooked, hooks, changed);
    const results = await send(sql, checked, parts, hooks, last);
    let end = 0;
    const values = await Promise.all(
      parts.map(async ({ statements, read }) => {
        end += Math.max(statements.length, 1);
        return await read(results[end - 1]);
      }),
    );
    for (const { start, changes } of apps.values()) await start(mergeChanges(changes));
    return values.flat() as ListResults<Queries>;
  });
}

export function checkNoPromise(
  queries: readonly unknown[],
  hooks: Pick<TransactionHooks, 'fence'>,
): void {
  const at = queries.findIndex((query) => query instanceof Promise);
  if (at < 0) return;
  throw refuse(
    hooks,
    `The list has a promise at index ${at}, which cannot be part of its transaction. Nothing in the list was sent. Use mail.job(payload), paid.event(data), or a method that ends in "Query", such as jobs.cancelQuery(id). Pass your own queries without await, then or execute.`,
  );
}

/** A job would build the same list again, so it isn't retried. */
function refuse({ fence }: Pick<TransactionHooks, 'fence'>, message: string): Error {
  return (fence ?? currentHandler.get())
    ? new PermanentError(message, { code: 'invalid_request' })
    : invalid(message);
}

/** Validates the entries in order, and stops as soon as their jobs and events are too large. */
async function checkRuns(
  queries: readonly unknown[],
  hooks: TransactionHooks,
  afterCommit: OwnTransaction['afterCommit'],
): Promise<Checked[]> {
  let total = 0;
  const count = (chars: number): number => {
    if ((total += chars) <= MAX_REQUEST_BYTES) return chars;
    throw tooLarge(hooks, 'its jobs and events have more than the 64 MiB that Neon accepts');
  };
  const checked: Checked[] = [];
  for (const run of toRuns(queries)) {
    const [query] = run;
    if (isJob(query)) {
      const measure = (job: NewJob) => count(measureJson(job));
      checked.push({ jobs: await checkInParts(run as JobRequest[], checkRequest, measure) });
    } else if (isEvent(query)) {
      const { createPublication, measurePublication } = await import('./publish.ts');
      const create = (event: EventRequest) => createPublication(event, hooks.jobs);
      const measure = (event: Publication) => count(measurePublication(event));
      checked.push({
        events: await checkInParts(run as EventRequest[], create, measure, 'events'),
      });
    } else
      checked.push(
        isListQuery(query) ? { prepared: await query['~query'](afterCommit) } : { query },
      );
  }
  return checked;
}

/** Joins jobs that follow each other, and events that do. Any other entry is a run by itself. */
function toRuns(queries: readonly unknown[]): unknown[][] {
  const runs: unknown[][] = [];
  for (const query of queries) {
    const run = runs.at(-1);
    if (run && [isJob, isEvent].some((is) => is(query) && is(run[0]))) run.push(query);
    else runs.push([query]);
  }
  return runs;
}

function tooLarge(hooks: TransactionHooks, size: string): Error {
  return refuse(
    hooks,
    `The list is too large for one request: ${size}. Nothing was saved. Split it into several transactions.`,
  );
}

/**
 * @param hooked the jobs of all runs, and `toHooked` of their events, after the app's middleware
 */
function toParts(
  runs: readonly Checked[],
  hooked: readonly NewJob[],
  hooks: TransactionHooks,
  changed: (change: Changed) => void,
): Part[] {
  let end = 0;
  const take = (count: number) => hooked.slice(end, (end += count));
  try {
    return runs.map(({ jobs, events, prepared }): Part => {
      if (jobs) return addJobs(take(jobs.length), changed);
      if (events) return addEvents(events, take(events.flatMap(toHooked).length), changed);
      const read = async (last: unknown) => [prepared ? await prepared.read(last) : last];
      return { statements: prepared?.statements ?? [], read };
    });
  } catch (error) {
    // Building a statement only checks its size.
    throw error instanceof LeaseholdError ? refuse(hooks, error.message) : error;
  }
}

function addJobs(jobs: readonly NewJob[], changed: (change: Changed) => void): Part {
  return {
    statements: [toEnqueueStatement(jobs)],
    read: (result) => {
      const added = withWakeHints(jobs, readEnqueued(jobs, result));
      changed({ added });
      return added.map(toEnqueued);
    },
  };
}

function addEvents(
  events: readonly Publication[],
  hooked: readonly NewJob[],
  changed: (change: Changed) => void,
): Part {
  return {
    statements: [selectJson(...publishQuery(events, hooked))],
    read: (result) => {
      const { added, queues, results } = readPublished(events, readJson(result));
      const relay = events.some(({ outbox }) => outbox);
      changed({ added, queues, relay, dispatch: events.some(({ keyed }) => keyed) });
      return results;
    },
  };
}

/** @param parts one for each of the `runs` */
async function send(
  sql: NeonHttp,
  runs: readonly Checked[],
  parts: readonly Part[],
  hooks: TransactionHooks,
  last: readonly Statement[],
): Promise<unknown[]> {
  const { start, options, schema, watch, onCutOff, signal } = hooks;
  const list = runs.flatMap((run, at) =>
    'query' in run
      ? [run.query]
      : (parts[at]?.statements ?? []).map((one) =>
          toQuery(sql, one, (run.prepared ?? hooks).schema),
        ),
  );
  list.push(...last.map((statement) => toQuery(sql, statement, schema)));
  const bytes = measureList(sql, list);
  if (bytes > MAX_REQUEST_BYTES)
    throw tooLarge(hooks, `it has ${Math.ceil(bytes / 2 ** 20)} MiB, and Neon accepts 64 MiB`);
  const ours = parts.flatMap(({ statements }) => statements);
  // A list commits by itself once it is sent, so this is the last moment to stop it.
  signal?.throwIfAborted();
  const sending = explainMissingTables(sendList(sql, list, options), { schema }).catch(
    async (error: unknown) => {
      await runs.find(({ prepared }) => prepared)?.prepared?.throwIfRejected(error);
      // A proxy in front of the database may have a lower limit.
      if (isTooLarge(error)) throw tooLarge(hooks, 'the server answered with status 413');
      const { fault, sqlState } = classifyError(
        error instanceof LeaseholdError ? error.cause : error,
      );
      if (fault === 'connection') onCutOff?.();
      else if (sqlState) throw explainDenial(error, [...ours, ...last], schema);
      // Postgres didn't reject the transaction, so it may still have committed. Run the dispatcher
      // just in case.
      const relay = runs.some(({ events }) => events?.some(({ outbox }) => outbox));
      if (ours.length > 0) await start({ dispatch: true, relay });
      throw error;
    },
  );
  return await watchAppStatement(watch, ours[0]?.text ?? '', sending, isOutageOfApp);
}

function isTooLarge(error: unknown): boolean {
  return unwrapError(error).some((one) => HTTP_ERROR.exec((one as Error).message)?.[1] === '413');
}

export function isJob(query: unknown): query is JobRequest {
  return typeof query === 'object' && query !== null && '~args' in query;
}

export function isEvent(query: unknown): query is EventRequest {
  return typeof query === 'object' && query !== null && '~event' in query;
}

function isListQuery(query: unknown): query is ListQuery {
  return typeof query === 'object' && query !== null && '~query' in query;
}
