/**
 * The errors that `jobs.result` throws. They're separate from result.ts so that an app can import them without the polling code.
 */
import type { JobStatus } from './job-status.ts';

/**
 * Why a job has no result.
 *
 * - `dead`: the job failed permanently. You can still retry it manually.
 * - `escalated`: the job needs a person's decision, and may continue afterward.
 * - `cancelled`: the job was cancelled, or was replaced by a job of a different type.
 * - `expired`: the job didn't start in time.
 * - `result_not_stored`: the job succeeded, but its result was too large or couldn't be serialized.
 * - `invalid_result`: the job succeeded, but its result breaks the schema of `returns`.
 */
export type NoResultReason =
  'dead' | 'escalated' | 'cancelled' | 'expired' | 'result_not_stored' | 'invalid_result';

/**
 * Thrown by `jobs.result` if the job stopped without a result. The message may quote the job's error, so keep it as private as a
 * payload.
 *
 * @example if (error instanceof JobFailedError && error.code === 'card_declined') return askForAnotherCard();
 */
export class JobFailedError extends Error {
  override readonly name = 'JobFailedError';
  readonly reason: NoResultReason;
  /** The job's error code, such as `card_declined`, if the job is dead or escalated. Otherwise the same as `reason`. */
  readonly code: string;
  readonly job: JobStatus;

  constructor(message: string, details: Pick<JobFailedError, 'reason' | 'code' | 'job'>) {
    super(message);
    this.reason = details.reason;
    this.code = details.code;
    this.job = details.job;
  }
}

/** Thrown when `jobs.result` times out. The job isn't affected, and you can wait for it again. */
export class ResultTimeoutError extends Error {
  override readonly name = 'ResultTimeoutError';
  /** The job's last known status. Undefined if the timeout came before the first read finished. */
  readonly job: JobStatus | undefined;

  constructor(message: string, job: JobStatus | undefined) {
    super(message);
    this.job = job;
  }
}
