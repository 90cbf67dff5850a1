import type { Duration } from '../lib/time.ts';
import type { Stored } from '../lib/values.ts';
import type { Returned } from './enqueue.ts';
import type { Job } from './schemas.ts';
import type { JobState } from './states.ts';

/** What a handler has said with `ctx.progress`. */
export interface JobProgress {
  /** From 0 to 1. */
  readonly fraction: number | null;
  readonly text: string | null;
  /** The object of that call as plain JSON, if it had one. */
  readonly data?: Readonly<Record<string, unknown>> | undefined;
}

/**
 * The result of a job as it is stored: what its `run` returns, with undefined for null. It is `unknown` for a job without `run` or `returns`.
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

/** What has become of a job. `GET /v1/jobs/{id}` of the HTTP API tells more, such as every attempt. */
export interface JobStatus<Result = unknown> {
  readonly id: string;
  readonly type: string;
  readonly queue: string;
  /**
   * Before and between its attempts, it is `scheduled`, `queued`, `waiting` or `retrying`. `escalated`: it needs a person.
   * A job in `askPerson` is `waiting`. Its question is an `escalated` job of the type `leasehold.question`, in the same queue.
   */
  readonly state: JobState;
  /** How often it was tried, with the running attempt. */
  readonly attempts: number;
  /** What `run` returned, as it is `Stored`. Undefined until the job has succeeded. */
  readonly result: Result | undefined;
  /** The last value of `ctx.progress`. */
  readonly progress: JobProgress | undefined;
  /** Why the last attempt failed, or what it asked a person. Undefined after a success. */
  readonly error: { readonly code: string; readonly message: string } | undefined;
  readonly createdAt: Date;
  /** When it starts, at the earliest. */
  readonly runAt: Date;
  /** Only while the job, or this `step` of it, is in the wait list of a limit. `runAt` is then since when. */
  readonly limit?: { readonly name: string; readonly key: string; readonly step: string | null };
  /** When it succeeded or was cancelled. Undefined until then, also for a dead job. */
  readonly finishedAt: Date | undefined;
}

/** What `get` returns. The `job` of an error is only a `JobStatus`, because apps log errors, and payloads may be private. */
export interface JobDetails<Result = unknown, Payload = unknown> extends JobStatus<Result> {
  /** As it was added, with the defaults of its schema. */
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
  /** The finished steps that `stepResults` lacks, because it has only the newest 1 MiB, or a result could not be stored. */
  readonly omittedSteps: readonly string[];
}

/** What a write has done to one job. */
export interface JobOutcome<Outcome> {
  /** Undefined: no job has the key. */
  readonly id: string | undefined;
  readonly outcome: Outcome;
  /** Only for the cancel of a saga: how many undos it starts, also in its descendants. */
  readonly undos?: number | undefined;
  /** The pivot that a cancelled saga has passed. The steps before it are not undone. */
  readonly pivot?: string | undefined;
}

/** What every write on existing jobs returns. */
export interface ActionResult<Outcome> {
  /** How many of the selected jobs it has changed, without their descendants. In a dry run: how many match. */
  readonly count: number;
  /** One for each reference, in their order. For a filter: up to 1,000 matches that it has left unchanged. */
  readonly results: readonly JobOutcome<Outcome>[];
  /** Only for a cancel that reaches sagas: how many undos it starts in all, or would start. */
  readonly undos?: number | undefined;
}

/** The result for one reference also has its `outcome` and `id` at the top. */
export interface SingleResult<Outcome> extends ActionResult<Outcome>, JobOutcome<Outcome> {}

export interface CancelOptions {
  /** Gives up dead jobs, and no others. They end as cancelled, without `onCancel`. Default: dead jobs stay. */
  readonly state?: 'dead';
  /** Why you do it, for the history. Up to 1,000 characters. */
  readonly reason?: string;
  /** Spares a job that is running, or has recorded a step or a wait, and its descendants. Default: false. */
  readonly unlessStarted?: boolean;
  /** Starts no more undos, so the effects of the steps stay. It needs a `reason`. Default: false. */
  readonly skipUndos?: boolean;
}

/**
 * - `cancelled`: the job has ended. It was pending, waited for a person, or the actor was that person.
 * - `cancel_requested`: the job is running, and hears of it at its next write or heartbeat. The job then ends as cancelled, even
 *   if the worker reports success. With `{ tx }`, also a job that has begun, has a parent or `cancelOn`, or needs a person.
 * - `descendants_cancelled`: the job had ended, but some of its descendants had not.
 * - `already_ended`: the job had succeeded, was cancelled or is dead. To give up a dead job, pass `state: 'dead'`.
 * - `not_dead`: the call names the state `dead`, and the job is in another one.
 * - `already_started`: `unlessStarted` has spared the job.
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
