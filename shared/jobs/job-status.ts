import type { Duration } from '../lib/time.ts';
import type { Stored } from '../lib/values.ts';
import type { Returned } from './enqueue.ts';
import type { Job } from './schemas.ts';
import type { JobState } from './states.ts';

/** The progress that a handler reported with `ctx.progress`. */
export interface JobProgress {
  /** From 0 to 1. */
  readonly fraction: number | null;
  readonly text: string | null;
  /** The object that was passed to `ctx.progress`, if any, as plain JSON. */
  readonly data?: Readonly<Record<string, unknown>> | undefined;
}

/**
 * The type of a job's stored result: what `run` returns, except that null becomes undefined. It is `unknown` without `run` or
 * `returns`.
 *
 * @example type Report = JobResult<typeof buildReport>;
 */
export type JobResult<J> = NullAsUndefined<Stored<Returned<J>>>;

type NullAsUndefined<Value> = Value extends null ? undefined : Value;

export interface ResultOptions {
  /** How long to wait, up to 1 day. Keep it below the time limit of your function. Default: 30 s. */
  readonly timeout?: Duration;
  /** Stops the waiting, but not the job. */
  readonly signal?: AbortSignal | undefined;
}

/** A job's current status. For more detail, such as every attempt, use `GET /v1/jobs/{id}` in the HTTP API. */
export interface JobStatus<Result = unknown> {
  readonly id: string;
  readonly type: string;
  readonly queue: string;
  /**
   * Before and between its attempts, it is `scheduled`, `queued`, `waiting` or `retrying`. `escalated`: it needs a person.
   * A job in `askPerson` is `waiting`. Its question is an `escalated` job of the type `leasehold.question`, in the same queue.
   */
  readonly state: JobState;
  /** The number of attempts so far, including one that is running. */
  readonly attempts: number;
  /** What `run` returned, in its stored form (see `Stored`). Undefined until the job has succeeded. */
  readonly result: Result | undefined;
  /** The last value of `ctx.progress`. */
  readonly progress: JobProgress | undefined;
  /** Why the last attempt failed, or what it asked a person. Undefined after a success. */
  readonly error: { readonly code: string; readonly message: string } | undefined;
  readonly createdAt: Date;
  /** The earliest time at which the job can start. */
  readonly runAt: Date;
  /** Set while the job, or the named `step`, is waiting for a limit. `runAt` is then the time when the wait began. */
  readonly limit?: { readonly name: string; readonly key: string; readonly step: string | null };
  /** When the job succeeded or was cancelled. Undefined for unfinished and dead jobs. */
  readonly finishedAt: Date | undefined;
}

/** What `get` returns. The `job` of an error is only a `JobStatus`, because apps log errors, and payloads may be private. */
export interface JobDetails<Result = unknown, Payload = unknown> extends JobStatus<Result> {
  /** The payload that the job was added with, with its schema's defaults filled in. */
  readonly payload: Payload;
  readonly tags: readonly string[];
  readonly headers: Job['headers'];
  /** Only for a dead job: whether it is a saga that gave up on purpose and is fully undone. */
  readonly settled?: boolean;
  /** Up to 1,000 undos and pivots of its steps, the oldest first. */
  readonly undos: readonly {
    readonly step: string;
    readonly isPivot: boolean;
    /**
     * An undo is `held` until it is `owed`, or `dropped` by a pivot. `stuck`: its job is dead or needs a person. `not_needed`: the step
     * had not happened. `skipped`: the effect may stand. A pivot is `open` or `passed`, or a person is `asked`.
     */
    readonly state: Job['undos'][number]['state'];
    /** The job of the undo, or the question about the pivot, once there is one. */
    readonly undoJobId: string | undefined;
  }[];
  /** The results of its finished steps, by name. Waits, children and the past iterations of a loop are left out. */
  readonly stepResults: Readonly<Record<string, unknown>>;
  /** The finished steps that are missing from `stepResults`, either because it holds only the newest 1 MiB or because their result could not be stored. */
  readonly omittedSteps: readonly string[];
}

/** What a call such as `cancel` or `retry` did to one job. */
export interface JobOutcome<Outcome> {
  /** The job's id, or undefined if no job has the given key. */
  readonly id: string | undefined;
  readonly outcome: Outcome;
  /** When you cancel a saga: how many undos this starts, including in its descendants. */
  readonly undos?: number | undefined;
  /** The pivot that a cancelled saga has passed. The steps before it are not undone. */
  readonly pivot?: string | undefined;
}

/** The result of a call that changes existing jobs, such as `cancel`, `retry` or `delete`. */
export interface ActionResult<Outcome> {
  /** How many of the selected jobs were changed, not counting descendants. In a dry run, how many jobs match. */
  readonly count: number;
  /** One entry for each job that you passed, in the same order. With a filter, it lists up to 1,000 matching jobs that were not changed. */
  readonly results: readonly JobOutcome<Outcome>[];
  /** When you cancel sagas: the total number of undos that this starts, or would start in a dry run. */
  readonly undos?: number | undefined;
}

/** If you pass a single job, the result also has that job's `outcome` and `id` at the top level. */
export interface SingleResult<Outcome> extends ActionResult<Outcome>, JobOutcome<Outcome> {}

export interface CancelOptions {
  /** Cancels only dead jobs. They end as cancelled, without running `onCancel`. Default: dead jobs are left alone. */
  readonly state?: 'dead';
  /** The reason to record in the history. Up to 1,000 characters. */
  readonly reason?: string;
  /** If the job is running or has recorded a step or a wait, neither it nor its descendants are cancelled. Default: false. */
  readonly unlessStarted?: boolean;
  /** Skips any undos that haven't started, so the effects of their steps remain. Requires a `reason`. Default: false. */
  readonly skipUndos?: boolean;
}

/**
 * - `cancelled`: the job has ended. It was pending or waiting for a person, or the person who held it cancelled it.
 * - `cancel_requested`: the job is running, and finds out at its next write or heartbeat (within 10 seconds by default). The job then
 *   ends as cancelled, even if the worker reports success. With `{ tx }`, you also get this outcome for a job that has started, has a
 *   parent or `cancelOn`, or needs a person.
 * - `descendants_cancelled`: the job had ended, but some of its descendants had not.
 * - `already_ended`: the job had succeeded, was cancelled or is dead. To give up a dead job, pass `state: 'dead'`.
 * - `not_dead`: you passed `state: 'dead'`, but the job isn't dead.
 * - `already_started`: you passed `unlessStarted`, and the job had already started.
 */
export type CancelOutcome =
  | 'cancelled'
  | 'cancel_requested'
  | 'descendants_cancelled'
  | 'already_ended'
  | 'already_started'
  | 'not_dead'
  | 'not_found';

/**
 * Whether an object names a job by its `id` alone. Other fields are allowed only in what we have returned: a whole job, an ended
 * child, or the result of a write. Anywhere else, as in `{ id, tag }`, they read like conditions, which nothing would check.
 */
export function isIdRef(ref: object): ref is { readonly id: string } {
  const isJob =
    ('queue' in ref && ('createdAt' in ref || 'created_at' in ref)) ||
    ('result' in ref && 'error' in ref);
  const allowed = isJob
    ? /^(?!(where|tag|search|from|until|job|uniqueKey|debounceKey)$)/
    : 'outcome' in ref
      ? /^(id|outcome|runAt|type|count|results|undos|pivot)$/
      : /^id$/;
  return (
    typeof (ref as JobStatus).id === 'string' &&
    Object.keys(ref).every((name) => allowed.test(name))
  );
}

/** Restores dates and other types. `leasehold/client` leaves values as plain JSON. */
type Decode = (value: unknown, types: unknown) => unknown;

/** Picks from the document of a job what an app needs. */
export function toJobStatus(job: Job, decode: Decode): JobStatus {
  const { id, type, queue, state } = job;
  const error = job.attempts.at(-1)?.error as JobStatus['error'] | null;
  return {
    id,
    type,
    queue,
    state,
    attempts: job.attempt,
    result: decode(job.result, job.result_types) ?? undefined,
    progress: job.progress ?? undefined,
    error: error ? { code: error.code, message: error.message } : undefined,
    createdAt: new Date(job.created_at),
    runAt: new Date(job.run_at),
    ...(job.limit && { limit: job.limit }),
    finishedAt: job.finished_at === null ? undefined : new Date(job.finished_at),
  };
}
