import type { Duration } from '../lib/time.ts';
import { decode } from '../lib/values.ts';
import type { Stored } from '../lib/values.ts';
import type { Returned } from './enqueue.ts';
import type { Job, JobState } from './schemas.ts';

/** What a handler has said with `ctx.progress`. */
export interface JobProgress {
  /** From 0 to 1. */
  readonly fraction: number | null;
  readonly text: string | null;
}

/**
 * The result of a job as it is stored: what its `run` returns, with undefined for null. It is `unknown` for a job without `run`.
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
  /** `pending`: it waits. `dead`: it has failed, and a person can retry it. `escalated`: it needs a person's decision. */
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
  /** When it succeeded or was cancelled. Undefined until then, also for a dead job. */
  readonly finishedAt: Date | undefined;
}

/**
 * - `cancelled`: the job has ended. It was pending, waited for a person, or the actor was that person.
 * - `cancel_requested`: the job is running, and hears of it at its next write or heartbeat. The job then ends as cancelled, even
 *   if the worker reports success.
 * - `descendants_cancelled`: the job had ended, but some of its descendants had not.
 * - `already_ended`: the job had succeeded, was cancelled or is dead. Dead jobs can be discarded instead.
 */
export type CancelOutcome =
  'cancelled' | 'cancel_requested' | 'descendants_cancelled' | 'already_ended' | 'not_found';

/** Picks from the document of a job what an app needs. */
export function toJobStatus(job: Job): JobStatus {
  return { ...toJsonStatus(job), result: decode(job.result, job.result_types) ?? undefined };
}

/** The same with the result as plain JSON, for `leasehold/client`. */
export function toJsonStatus(job: Job): JobStatus {
  const { id, type, queue, state } = job;
  const error = job.attempts.at(-1)?.error as JobStatus['error'] | null;
  return {
    id,
    type,
    queue,
    state,
    attempts: job.attempt,
    result: job.result ?? undefined,
    progress: job.progress ?? undefined,
    error: error ? { code: error.code, message: error.message } : undefined,
    createdAt: new Date(job.created_at),
    runAt: new Date(job.run_at),
    finishedAt: job.finished_at === null ? undefined : new Date(job.finished_at),
  };
}
