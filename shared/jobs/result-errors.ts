/** What `jobs.result` throws. They stand apart from result.ts, so that an app can import them without the code that waits. */
import type { JobStatus } from './job-status.ts';

/**
 * Why a job has no result.
 *
 * - `dead`: it has failed, and has no attempt left. A person can still retry it.
 * - `escalated`: it needs a person, and may go on after their decision.
 * - `cancelled`: someone cancelled it, or a job of another type replaced it.
 * - `expired`: it did not start in time.
 * - `result_not_stored`: it has succeeded, but its result is too large, or cannot be stored.
 */
export type NoResultReason = 'dead' | 'escalated' | 'cancelled' | 'expired' | 'result_not_stored';

/**
 * Thrown by `jobs.result` if the job stopped without a result. The message may quote the job's error, so keep it as private as a
 * payload.
 *
 * @example if (error instanceof JobFailedError && error.code === 'card_declined') return askForAnotherCard();
 */
export class JobFailedError extends Error {
  override readonly name = 'JobFailedError';
  readonly reason: NoResultReason;
  /** For a job that is dead or needs a person, the code of its error, such as `card_declined`. Otherwise the same as `reason`. */
  readonly code: string;
  readonly job: JobStatus;

  constructor(message: string, details: Pick<JobFailedError, 'reason' | 'code' | 'job'>) {
    super(message);
    this.reason = details.reason;
    this.code = details.code;
    this.job = details.job;
  }
}

/** Thrown by `jobs.result` when its timeout passes. The job continues, and you can wait for it again. */
export class ResultTimeoutError extends Error {
  override readonly name = 'ResultTimeoutError';
  /** The job's last known status. Undefined if the timeout came before the first read finished. */
  readonly job: JobStatus | undefined;

  constructor(message: string, job: JobStatus | undefined) {
    super(message);
    this.job = job;
  }
}
