/** Descriptions of why jobs aren't starting, shared by the dashboard and the CLI. `leasehold.wait_reasons` determines the cause. */
import type { Job, JobSummary, WaitReason } from '../jobs/schemas.ts';
import { roughly } from '../lib/durations.ts';
import type { CappedCount } from '../lib/fields.ts';

/** Text to append when a job is waiting behind an earlier job with the same ordering key. Indexed by the earlier job's state. */
const EARLIER_JOB: Readonly<Record<string, string>> = {
  dead: ', which is dead',
  escalated: ', which needs a person',
  running: ', which is running',
};

/**
 * Describes why a job or queue is waiting, in one sentence with no trailing period.
 *
 * @param job the waiting job. If omitted, the sentence describes a queue
 * @example describeWait({ cause: 'concurrency_limit', limit: 2 }, Date.now()) // 'At its limit of 2 jobs at once'
 */
export function describeWait(
  { cause, since, until, limit, job_state }: WaitReason,
  nowMs: number,
  job?: { readonly type: string; readonly ordering_key: string | null },
): string {
  const is = (state: string): string =>
    job ? `Its queue is ${state}` : state.charAt(0).toUpperCase() + state.slice(1);
  const jobs = limit === 1 ? '1 job' : `${limit} jobs`;
  const next = `the next can start in ${roughly(Date.parse(until ?? '') - nowMs)}`;
  switch (cause) {
    case 'pause':
      return is('paused');
    case 'concurrency_limit':
      return is(`at its limit of ${jobs} at once`);
    case 'rate_limit':
      return is(`at its rate limit of ${jobs}; ${next}`);
    case 'ordering_key':
      return `Waiting for an earlier job with the key ${job?.ordering_key}${EARLIER_JOB[job_state ?? ''] ?? ''}`;
    case 'rollback':
      return `Waiting for the undos of an earlier job with the key ${job?.ordering_key}`;
    case 'no_handler':
      return `No worker had a handler for ${job ? `this ${job.type} job` : 'the next job'}`;
    case 'other_code':
      return `${job ? 'Waiting' : 'The next job is waiting'} for other code`;
    case 'backlog':
      return job ? 'Waiting for a worker' : 'Workers are picking up its jobs';
    case 'busy':
      return 'The workers are busy with other jobs';
    case 'no_worker':
      return `No job${job ? ' in its queue' : ''} has started for ${roughly(nowMs - Date.parse(since ?? ''))}`;
    case 'worker':
    default:
      return 'Waiting for a worker';
  }
}

/** Whether a job waits for other code. `waiting_for` doesn't say so while its next try is due. */
export function waitsForCode({ waiting_for, wait_reason }: Job): boolean {
  return waiting_for === 'code' || wait_reason?.cause === 'other_code';
}

/** Returns why a job is waiting for other code, with no trailing period, if it is. */
export function describeMissingCode(job: Job): string | undefined {
  if (!waitsForCode(job)) return undefined;
  // The job's `last_error` has only the start of the message.
  const error = job.attempts.at(-1)?.error as { message?: string } | null | undefined;
  return error?.message?.replace(/\.$/, '');
}

/** Describes a job's place in line and any pauses that are holding it up, as sentences with no trailing periods. */
export function describeLine({ line }: Pick<Job, 'line'>, nowMs: number): string[] {
  if (!line) return [];
  const { ahead, paused_until, queue_pause: pause } = line;
  const pauseMs = Date.parse(paused_until ?? '') - nowMs;
  const place = ahead.count === 0 ? 'next' : `number ${ahead.count + 1}`;
  return [
    pause && `Queue paused by ${pause.by}${pause.reason ? `: ${pause.reason}` : ''}`,
    pauseMs > 0 && `A RetryAfter has paused the limit for another ${roughly(pauseMs)}`,
    ahead.capped
      ? `More than ${ahead.count} jobs are ahead of this one`
      : `This job is ${place} in line`,
  ].filter((text) => typeof text === 'string');
}

/** Formats a limit's name and key for a message, such as `the limit "plan" of "acme"`. */
export function describeLimit(limit: { name: string; key: string | undefined }): string {
  return `the limit "${limit.name}"${limit.key ? ` of "${limit.key}"` : ''}`;
}

/** Labels for jobs that aren't due yet, keyed by `waiting_for`. */
export const DELAY_WORDS: Readonly<Record<string, string>> = {
  signal: 'Waiting for a signal',
  question: 'Waiting for an answer',
  join: 'Waiting for children',
  limit: 'Waiting for a limit',
  code: 'Waiting for code',
  sleep: 'Sleeping',
  snooze: 'Snoozed',
  time: 'Delayed',
};

/** Formats the counts of jobs that aren't due yet, such as `['261 waiting for a signal', '3 sleeping']`. */
export function describeDelays(counts: Readonly<Record<string, CappedCount>>): string[] {
  return Object.entries(DELAY_WORDS).flatMap(([kind, words]) => {
    const jobs = counts[kind];
    return jobs ? `${jobs.count}${jobs.capped ? '+' : ''} ${words.toLowerCase()}` : [];
  });
}

/** The advice shown for a `no_worker` problem. */
export const NO_WORKER_ADVICE =
  'Check that a worker is running, and that its code defines this job type';

/**
 * Describes a problem that a pending job's state doesn't reveal: the job lost its worker, or it is waiting for dead children. The
 * text has no trailing period. Returns undefined if neither applies.
 *
 * @param timeText formats a time, such as `at 21:14` or `5 min ago`
 */
export function describeSetback(
  { lost_worker: lost, dead_children: dead }: JobSummary,
  timeText: (instant: string) => string,
): string | undefined {
  if (lost) return `${lost.owner} stopped reporting ${timeText(lost.last_report_at)}`;
  if (dead === 1) return '1 child is dead. Retry or cancel it';
  return dead > 1 ? `${dead} children are dead. Retry or cancel them` : undefined;
}

const STANDSTILL_MS = 60_000;

/**
 * Describes how long a job's progress has been stuck, such as `unchanged for 7 min`. Returns undefined if it changed in the last
 * minute.
 */
export function describeStandstill(progressAt: string | null, nowMs: number): string | undefined {
  const ms = nowMs - Date.parse(progressAt ?? '');
  return ms >= STANDSTILL_MS ? `unchanged for ${roughly(ms)}` : undefined;
}

/**
 * Messages that tell the user why a job can't simply be retried from where it stopped. The keys are the values of the job's
 * `retry.undone_by` field.
 */
export const UNDONE_BY = {
  handler: 'its handler took a different branch than before',
  parent: 'its parent already received its error, and may have refunded or fallen back',
};
