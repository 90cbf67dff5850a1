/** The states of a job, on every surface. `leasehold.live_state` derives them. The dashboard imports this file, so it has no zod. */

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
 * - `scheduled`: it isn't due yet, because of a delay, a debounce or a snooze.
 * - `queued`: it is due, and starts as soon as a worker is free and its queue's limits and its key allow it.
 * - `running`: a worker holds its lease.
 * - `waiting`: its handler sleeps, or waits for a signal, an event, an answer or its children.
 * - `retrying`: it or one of its steps has failed, and the backoff is not over.
 * - `escalated`: it needs a person's decision.
 *   A job in `askPerson` is `waiting`. Its question is an `escalated` job of the type `leasehold.question`, in the same queue.
 * - `succeeded`, `cancelled`: it has ended for good.
 * - `dead`: it has failed, and runs again only if someone retries it.
 */
export type JobState = (typeof JOB_STATES)[number];

/** The states that are counted per queue. Jobs that have ended for good are only in the history, where counting is slow. */
export type CountedState = Exclude<JobState, 'succeeded' | 'cancelled'>;

export function isCounted(state: JobState): state is CountedState {
  return state !== 'succeeded' && state !== 'cancelled';
}

/** Whether a job in this state will be claimed without the help of a person. */
export function isPending(state: string): state is 'scheduled' | 'queued' | 'waiting' | 'retrying' {
  return ['scheduled', 'queued', 'waiting', 'retrying'].includes(state);
}

/** The state of a job that was read earlier. No event says that a job has become due, so a live view must look at the clock. */
export function getState(
  job: { state: JobState; run_at: string; waiting_for: string | null },
  nowMs: number,
): JobState {
  // Time alone takes no job off a wait list.
  if (job.waiting_for === 'limit') return job.state;
  return isPending(job.state) && Date.parse(job.run_at) <= nowMs ? 'queued' : job.state;
}

/** Cuts the step off the fingerprint of an error that has a code of its own (`leasehold.error_fingerprint`). */
export function withoutStep(fingerprint: string): string {
  return fingerprint.replace(/@[0-9a-f]{8}$/, '');
}

interface Attempts {
  readonly state: string;
  readonly attempt: number;
  readonly max_attempts: number;
}

/** "2 of 15". If another limit has stopped the job, the maximum is left out, because it would suggest that attempts remain. */
export function describeAttempts({ state, attempt, max_attempts }: Attempts): string {
  const isCutShort = (state === 'dead' || state === 'escalated') && attempt !== max_attempts;
  return isCutShort ? String(attempt) : `${attempt} of ${max_attempts}`;
}

/** Says why a job is dead or escalated, and so which limit it has reached. */
export function describeStop(reason: string, job: Attempts): string {
  if (reason === 'attempts_used_up' && job.attempt < job.max_attempts)
    return 'a step used up its own attempts';
  if (reason === 'unknown_failures_used_up') return 'reached its error limit (maxErrors)';
  // The reason is the same for maxCrashes, maxAttempts and retryFor.
  if (reason === 'lease_expired') return 'crashed, with no retries left';
  return reason === 'failures_used_up' ? 'failed too many times' : reason.replaceAll('_', ' ');
}
