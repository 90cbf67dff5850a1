/**
 * Adding a job.
 *
 * An app calls `jobs.enqueue(job, payload, options)`. `createNewJob` checks the payload and converts the options (options.ts).
 * Another service calls `POST /v1/jobs` (shared/api/jobs.ts), whose body has the SQL names already. Both get a `NewJob`.
 *
 * `leasehold.enqueue_batch` stores the jobs, and returns an `EnqueuedJob` for each. This file calls it in a transaction of its
 * own, and transaction.ts in the app's transaction. After the commit, `afterCommit` starts workers for the rows. The app gets an
 * `Enqueued`.
 *
 * The caller creates the id of a job, which makes the call idempotent: it can be retried after a lost response.
 */
import { toEventError } from '../database/errors.ts';
import { errorWithState } from '../database/adapters.ts';
import type { TxOption } from '../database/adapters.ts';
import { inSchema } from '../database/in-schema.ts';
import { checkKnownOptions, LeaseholdError } from '../lib/errors.ts';
import type { Sql } from '../lib/ports.ts';
import { toJobsJson } from './batch.ts';
import { PermanentError } from './errors.ts';
import { checkRequest } from './new-job.ts';
import type { EnqueueOptions, NewJob, Priority } from './options.ts';

/** The actor in the log for everything that the app's own code does. */
export const APP = { actor: 'app' };

/** The result of adding a job. */
export interface Enqueued<J = unknown> {
  readonly id: string;
  /** `created`: the job is new. `exists`: this same job was added before. `duplicate`: another job has the same `uniqueKey` or `dedupKey`, and `id` is that job's id. */
  readonly outcome: 'created' | 'exists' | 'duplicate';
  readonly runAt: Date;
  /** @hidden Only a type, for `jobs.result`. */
  readonly '~job'?: J;
}

/**
 * Jobs without a payload need no argument. `any` takes that branch too, so it says `Input` and not `undefined`. Otherwise jobs
 * from another copy of the package would not be assignable.
 */
export type PayloadArgs<Input, Options = EnqueueOptions> = [Input] extends [undefined]
  ? [payload?: Input, options?: Options & NoTimeout]
  : [payload: Input, options?: Options & NoTimeout];

/** Other libraries accept a timeout when you add a job. This type makes the compiler's error say where to set it in Leasehold. */
interface NoTimeout {
  /** @deprecated You can't set a timeout when you add a job. Set it in `defineJob`. */
  readonly timeout?: 'Set `timeout` in defineJob. To drop a job that starts too late, use `expiresIn`';
}

export type JobInput<J> = J extends { readonly '~input'?: infer Input } ? Input : never;

/** What the `run` of a job returns, before it is stored. */
export type Returned<J> = J extends { readonly '~run'?: (...args: never) => infer Value }
  ? unknown extends Awaited<Value>
    ? unknown
    : Awaited<Value>
  : unknown;

/** Adds one job, or a list. It has no overloads, so that a type error points at the invalid field of a payload. */
export type Enqueue = <const J extends AnyJob | readonly JobRequest[]>(
  job: J,
  ...args: [J] extends [AnyJob]
    ? PayloadArgs<JobInput<J>, EnqueueOptions & TxOption>
    : [options?: TxOption]
) => Promise<EnqueueResult<J>>;

/** `Enqueue` as a step of the running job. */
export type EnqueueAsStep = <const J extends AnyJob | readonly JobRequest[]>(
  name: string,
  job: J,
  ...args: [J] extends [AnyJob] ? PayloadArgs<JobInput<J>> : []
) => Promise<EnqueueResult<J>>;

/** For a list, one result per job, in the same order. */
type EnqueueResult<J> = J extends readonly unknown[]
  ? { -readonly [At in keyof J]: J[At] extends JobRequest<infer One> ? Enqueued<One> : never }
  : Enqueued<J>;

/** A job with its payload, ready to be added. */
export interface JobRequest<J = unknown, Undone = never> {
  /** @hidden Only a type: see `Undo`. */
  readonly '~undoes'?: (whatTheUndoNeeds: Undone) => void;
  /** @hidden Only a type, for `jobs.result`. */
  readonly '~job'?: J;
  /** @hidden Its definition. */
  readonly '~options': object;
  /** @hidden For `checkRequest`. */
  readonly '~args': readonly [payload: unknown, options: EnqueueOptions];
}

/** The part of a job definition that `enqueue` needs. */
export interface AnyJob {
  job(...args: never): JobRequest;
}

/** Checks the arguments of `enqueue` for one job or a list, without `tx`, and returns the jobs for the database. */
export async function createNewJobs(
  what: unknown,
  payload: unknown,
  options: object,
): Promise<NewJob[]> {
  if (!Array.isArray(what)) return [await createNewJob(what as AnyJob, [payload, options])];
  checkList(what, '~args', options);
  return await Promise.all(what.map((request: JobRequest) => checkRequest(request)));
}

export function checkList(
  list: readonly unknown[],
  mark: '~args' | '~event',
  options: object,
): void {
  // With `tx` in place of `{ tx }`, or under another name, the jobs would silently survive a rollback.
  checkKnownOptions('a list', options, ['tx']);
  if (!list.every((entry) => mark in Object(entry)))
    throw new LeaseholdError(
      'invalid_request',
      'Write a list as enqueue([mail.job(payload)]) or publish([paid.event(data)]).',
    );
}

/** Returns the payload and the options among the arguments after `what`. A list has only options. */
export function splitArgs(what: unknown, args: readonly unknown[]): [unknown, TxOption] {
  return Array.isArray(what) ? [undefined, args[0] ?? {}] : [args[0], args[1] ?? {}];
}

/** Checks the arguments of `enqueue`, and returns the job for the database. */
export async function createNewJob(job: AnyJob, args: readonly unknown[]): Promise<NewJob> {
  const problem = findProblem(job, args[1] ?? {});
  if (problem !== undefined) throw new LeaseholdError('invalid_request', problem);
  return await checkRequest(job.job(...(args as never)));
}

/** Mistakes in JavaScript that the database would never see, because JSON drops them. */
function findProblem(job: AnyJob, options: EnqueueOptions): string | undefined {
  if (job === undefined)
    return 'The job is undefined. Check its import, or restart your dev server.';
  if (typeof job?.job !== 'function')
    return 'enqueue takes the result of defineJob. For an event, use publish.';
  for (const [name, value] of Object.entries(options)) {
    if (/^(?:trx|transaction|db)$/.test(name))
      return `Pass a transaction as "tx", not as "${name}".`;
    if (typeof value === 'function')
      return `"${name}" is a function. Pass its value here, or move it to defineJob.`;
  }
  const { debounce } = options;
  if (!debounce) return undefined;
  const { key, wait, maxWait: _, ...others } = debounce;
  if (typeof key === 'string' && wait && Object.keys(others).length === 0) return undefined;
  return `Write "debounce" like this: { key: 'a string', wait: '5 s', maxWait: '1 min' }.`;
}

export function toEnqueued<J>({ job_id, outcome, run_at }: EnqueuedJob): Enqueued<J> {
  return { id: job_id, outcome, runAt: run_at };
}

/** The row of `leasehold.enqueue_batch` for one job. */
export type EnqueuedJob<Time = Date> = {
  readonly job_id: string;
  readonly outcome: Enqueued['outcome'];
  readonly queue: string;
  readonly type: string;
  readonly priority: Priority;
  readonly max_attempts: number;
  /** When it is first due. */
  readonly run_at: Time;
  readonly created_at: Time;
  /** Not a column: see `withExpiries`. */
  readonly expires_at?: Date;
};

/**
 * Adds one job. Safe to repeat with the same job id.
 *
 * @throws {LeaseholdError} `invalid_request` naming the rule; `job_id_conflict` when the id belongs to another job
 */
export async function enqueue(
  sql: Sql,
  { job, actor }: { readonly job: NewJob; readonly actor: string },
): Promise<EnqueuedJob> {
  const [added] = await enqueueBatch(sql, { jobs: [job], actor }).catch((error: unknown) => {
    throw withoutListPath(error);
  });
  if (added === undefined)
    throw new LeaseholdError('internal_error', 'The enqueue returned no row.');
  return added;
}

/** The SQL function takes a list, so its errors say `jobs[0]`. Remove that, because this caller sent a single job. */
function withoutListPath(error: unknown): unknown {
  if (!(error instanceof LeaseholdError) || error.problems.length === 0) return error;
  const problems = error.problems.map(({ path, message }) => ({
    path: path.replace(/^jobs\[0\]\./, ''),
    message,
  }));
  return new LeaseholdError(error.code, error.message.replace(/^jobs\[0\]\./, ''), {
    problems,
    cause: error,
  });
}

/**
 * Adds 1 to 100,000 jobs, all or none, in one round trip. The rows have the order of the jobs. Safe to repeat with the same ids.
 *
 * It does not use `callSql`, because it reads times as ISO text: the pool may be the app's, with any `DateStyle`.
 *
 * @throws {LeaseholdError} `invalid_request` naming the job and the rule; `job_id_conflict` when an id belongs to another job
 */
export async function enqueueBatch(
  sql: Sql,
  { jobs, actor }: { readonly jobs: readonly NewJob[]; readonly actor: string },
): Promise<EnqueuedJob[]> {
  const values = [toJobsJson(jobs), actor];
  if (jobs.length < GROUPED_FROM) {
    const rows = await sql.query<EnqueuedJob<string>>(UNGROUPED, values);
    return withExpiries(jobs, rows.map(parseTimes));
  }
  const groups = await sql.query<EnqueuedGroup>(GROUPED, values);
  return withExpiries(jobs, readGroups(groups));
}

/** Adds to the rows of these jobs when they expire, so that `afterCommit` can set a wake-up for that. */
export function withExpiries(jobs: readonly NewJob[], rows: readonly EnqueuedJob[]): EnqueuedJob[] {
  return rows.map((row, at) => {
    const seconds = row.outcome !== 'duplicate' && jobs[at]?.expires_in_seconds;
    return seconds ? { ...row, expires_at: new Date(row.run_at.getTime() + seconds * 1000) } : row;
  });
}

const CALL = 'leasehold.enqueue_batch($1::jsonb, $2::text)';

/** Times are ISO text, so that the app's `DateStyle` and the parsers of its driver do not matter. */
const toIso = (time: string) => `(to_json(${time} at time zone 'UTC') #>> '{}') || 'Z' as ${time}`;
export const UNGROUPED = `select job_id, outcome, queue, type, priority, max_attempts, ${toIso('run_at')}, ${toIso('created_at')} from ${CALL}`;

/**
 * In a large batch, most rows differ only in id and times, and parsing them takes a fifth of the whole time. So we group them
 * by the other columns, which also lets 100,000 fit into a response of Neon. For a small batch, planning this statement would
 * cost more than it saves.
 */
const GROUPED_FROM = 20;
const toMs = (time: string) =>
  `(date_part('epoch', date_bin('1 millisecond', ${time}, 'epoch')) * 1000)::bigint`;
export const GROUPED = `select outcome, queue, type, priority, max_attempts,
  json_agg(json_build_array(ordinality - 1, job_id, ${toMs('run_at')}, ${toMs('created_at')})) as jobs
  from ${CALL} with ordinality group by 1, 2, 3, 4, 5`;

export type EnqueuedGroup = Omit<EnqueuedJob, 'job_id' | 'run_at' | 'created_at'> & {
  jobs: [index: number, id: string, runAt: number, createdAt: number][];
};

/** Reads the rows of `GROUPED`, in the order of the jobs. */
export function readGroups(groups: readonly EnqueuedGroup[]): EnqueuedJob[] {
  const added: EnqueuedJob[] = [];
  for (const { jobs, ...same } of groups) {
    for (const [index, job_id, runAt, createdAt] of jobs)
      added[index] = { ...same, job_id, run_at: new Date(runAt), created_at: new Date(createdAt) };
  }
  return added;
}

/** Reads a row of `UNGROUPED`. */
export function parseTimes(row: EnqueuedJob<string>): EnqueuedJob {
  return { ...row, run_at: new Date(row.run_at), created_at: new Date(row.created_at) };
}

/** SQLSTATEs for a missing schema, function and table. */
const MISSING = ['3F000', '42883', '42P01'];

/** Replaces the database's error when the tables of Leasehold are missing or old, so that the message says what to do. */
export async function explainMissingTables<Value>(
  writing: PromiseLike<Value>,
  { schema }: Pick<Sql, 'schema'>,
): Promise<Value> {
  try {
    return await writing;
  } catch (error) {
    if (!isMissing(error, schema)) throwEnqueueError(toOwnError(error));
    throw new LeaseholdError(
      'schema_mismatch',
      inSchema(
        'This database has no Leasehold tables, or old ones. Run: npx leasehold migrate',
        schema,
      ),
      { cause: error },
    );
  }
}

/** A job that adds its own dedup key (`leasehold.dedup_problem`) would do so in each attempt, so that error is permanent. */
export function throwEnqueueError(error: unknown): never {
  if (error instanceof LeaseholdError && error.message.includes('dedup_key: the running job'))
    throw new PermanentError(error.message, { code: error.code });
  throw error;
}

/** In the app's transaction, our SQL errors come from the app's driver. Converts them to the errors that our driver throws. */
function toOwnError(error: unknown): unknown {
  const invalid = errorWithState(error, 'LH001');
  const found = (invalid ?? errorWithState(error, 'LH002')) as Error | undefined;
  if (found === undefined || error instanceof LeaseholdError) return error;
  const code = invalid === undefined ? 'job_id_conflict' : 'invalid_request';
  // Knex puts the statement in front of the message.
  const message = found.message.replace(/^select .*? - /s, '');
  const own = new LeaseholdError(code, message, { cause: error });
  return message.startsWith('jobs[') ? own : toEventError(own);
}

function isMissing(error: unknown, schema = 'leasehold'): boolean {
  if (error instanceof LeaseholdError) return MISSING.includes(error.sqlState ?? '');
  // The app's own tables can be missing too, so the message must name ours.
  return MISSING.some((state) =>
    new RegExp(`\\b${schema}${state === '3F000' ? '\\b' : '\\.'}`).test(
      (errorWithState(error, state) as Error | undefined)?.message ?? '',
    ),
  );
}
