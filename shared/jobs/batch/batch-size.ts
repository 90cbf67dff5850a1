import { MAX_CLAIM_BATCH } from '../../limits.ts';
import type { ClaimedJob } from '../../queue/leases/claimed-job.ts';

/** Jobs that a worker takes at once. */
const DEFAULT_BATCH_SIZE = 50;
/** After this time, a batch reports its finished jobs and gives back those that have not started. */
export const BATCH_WINDOW_MS = 1000;
/** Short jobs in a row before a worker takes its first batch. */
const SHORT_JOBS_FIRST = 5;
/** A batch holds at most this many jobs per short job that the worker has seen. */
const GROWTH = 4;
/** Planned time of a batch. It is far below the shortest lease. */
const PLANNED_MS = BATCH_WINDOW_MS / 4;
/** A batch takes two round trips, so a smaller one saves almost nothing. */
const MIN_USEFUL_SIZE = 4;

export type Attempts = Pick<ClaimedJob, 'attempt' | 'maxAttempts'>;

/** What became of one claim. */
export interface Round {
  /** How many jobs the worker asked for. */
  readonly limit: number;
  readonly started: readonly Attempts[];
  /** How many jobs it gave back. */
  readonly released: number;
  /** Includes the reports, because the clock of Workers stands still between two calls. */
  readonly elapsedMs: number;
}

/** Decides how many jobs of one queue a worker claims next. */
export interface BatchSize {
  next(): number;
  record(round: Round): void;
}

/** For jobs that run one after another: single jobs at first, and batches while there is a backlog of short jobs. */
export function measuredBatchSize(most = DEFAULT_BATCH_SIZE): BatchSize {
  let shortJobs = 0;
  let fitting = 0;
  return {
    next: () => (shortJobs < SHORT_JOBS_FIRST ? 1 : Math.min(most, fitting, shortJobs * GROWTH)),
    record: ({ limit, started, elapsedMs }) => {
      fitting = Math.floor((PLANNED_MS * started.length) / Math.max(1, elapsedMs));
      // Fewer jobs than asked for: the backlog is gone, or other workers need their share of the queue's limit.
      const isFull = started.length === limit;
      // A retry may be the job that has killed its last worker.
      const isSafe = started.every((job) => job.attempt === 1 && !isLastAttempt(job));
      shortJobs = isFull && isSafe && fitting >= MIN_USEFUL_SIZE ? shortJobs + started.length : 0;
    },
  };
}

/** For queues with `runBatch`: full batches at first, and smaller ones while jobs would only be given back. */
export function declaredBatchSize(most = DEFAULT_BATCH_SIZE): BatchSize {
  let size = most;
  return {
    next: () => size,
    record: ({ started, released }) => {
      if (started.some(isLastRetry)) size = 1;
      else size = released > 0 ? Math.max(1, started.length) : Math.min(most, size * 2);
    },
  };
}

export function isLastAttempt(job: Attempts): boolean {
  return job.attempt >= job.maxAttempts;
}

/** Such a job runs alone, because its earlier attempts may have failed through another job of its batch. */
export function isLastRetry(job: Attempts): boolean {
  return job.attempt > 1 && isLastAttempt(job);
}

export function isValidBatchSize(size = DEFAULT_BATCH_SIZE): boolean {
  return Number.isInteger(size) && size >= 1 && size <= MAX_CLAIM_BATCH;
}
