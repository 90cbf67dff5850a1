/**
 * The job states used throughout the product, as computed by `leasehold.live_state`. This file avoids zod, because the dashboard
 * imports it.
 */

export const JOB_STATES = [
  'scheduled',
  'queued',
  'running',
  'waiting',
  'retrying',
  'escalated',
  'succeeded',
  'dead',
  'cancelled',
] as const;

/**
 * - `scheduled`: the job isn't due yet, because of a delay, a debounce or a snooze.
 * - `queued`: the job is due. It starts as soon as a worker is free, unless a queue limit or its key holds it back.
 * - `running`: a worker has claimed the job.
 * - `waiting`: the handler is sleeping, or waiting for a signal, an event, a person's answer or child jobs.
 * - `retrying`: the job or one of its steps failed, and is waiting for its next attempt.
 * - `escalated`: the job needs a person's decision. A job that called `askPerson` is `waiting` instead, and its question appears
 *   in the same queue as a separate `escalated` job of type `leasehold.question`.
 * - `succeeded`, `cancelled`: the job has ended and won't run again.
 * - `dead`: the job failed, and runs again only if someone retries it.
 */
export type JobState = (typeof JOB_STATES)[number];

/**
 * The states that have per-queue counts. Succeeded and cancelled jobs are excluded, because counting them would take a slow scan
 * of the history.
 */
export type CountedState = Exclude<JobState, 'succeeded' | 'cancelled'>;

export function isCounted(state: JobState): state is CountedState {
  return state !== 'succeeded' && state !== 'cancelled';
}

/** Whether a job in this state will eventually be claimed without manual intervention. */
export function isPending(state: string): state is 'scheduled' | 'queued' | 'waiting' | 'retrying' {
  return ['scheduled', 'queued', 'waiting', 'retrying'].includes(state);
}

/**
 * Returns the current state of a job that was fetched earlier. No event is emitted when a job becomes due, so live views have to
 * compare `run_at` with the clock.
 */
export function getState(
  job: { state: JobState; run_at: string; waiting_for: string | null },
  nowMs: number,
): JobState {
  // A job that is waiting for a limit keeps waiting even after its `run_at` has passed.
  if (job.waiting_for === 'limit') return job.state;
  return isPending(job.state) && Date.parse(job.run_at) <= nowMs ? 'queued' : job.state;
}

/** Whether the handler has suspended the job, for example to sleep. Its last error is then overcome. */
export function waitsInStep(job: { state: string; waiting_for: string | null }): boolean {
  return (
    job.state !== 'retrying' &&
    ['limit', 'sleep', 'signal', 'join', 'question'].includes(job.waiting_for ?? '')
  );
}

/**
 * Removes the step suffix from an error fingerprint, the string that groups similar errors. If an error with a custom code is
 * thrown in a step, `leasehold.error_fingerprint` appends a hash of the step's name, as in `card_declined@1a2b3c4d`.
 */
export function withoutStep(fingerprint: string): string {
  return fingerprint.replace(/@[0-9a-f]{8}$/, '');
}

interface Attempts {
  readonly state: string;
  readonly attempt: number;
  readonly max_attempts: number;
  readonly attempt_limit?: number | undefined;
}

/**
 * Formats the attempt count, such as "2 of 15". In a queue that escalates, the limit is the attempt after which a person takes
 * over. Omits the limit if the job died or was escalated before reaching it, because it would suggest that more attempts are
 * coming. Also omits a limit that the count has passed, as it does when a person takes the job.
 */
export function describeAttempts({
  state,
  attempt,
  max_attempts,
  attempt_limit,
}: Attempts): string {
  const limit = attempt_limit ?? max_attempts;
  const isCutShort = (state === 'dead' || state === 'escalated') && attempt < limit;
  return isCutShort || attempt > limit ? String(attempt) : `${attempt} of ${limit}`;
}

/** Describes why a job is dead or escalated, including which limit it reached. */
export function describeStop(reason: string, job: Attempts): string {
  if (reason === 'attempts_used_up' && job.attempt < job.max_attempts)
    return 'a step used up its own attempts';
  if (reason === 'unknown_failures_used_up') return 'reached its error limit (maxErrors)';
  // Keep the message general, because `lease_expired` doesn't tell us whether the job ran out of maxCrashes, maxAttempts or
  // retryFor.
  if (reason === 'lease_expired') return 'crashed, with no retries left';
  return reason === 'failures_used_up' ? 'failed too many times' : reason.replaceAll('_', ' ');
}
