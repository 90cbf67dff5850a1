import { failed } from './ending.ts';
import type { Ending } from './ending.ts';
import { LeaseholdError } from '../errors.ts';
import { MAX_NOTE_CHARS, MAX_REASON_CHARS } from '../limits.ts';
import { defined } from '../defined.ts';
import type { Log } from '../ports.ts';
import { reportSuccess, sendReport } from './report-outcome.ts';
import type { ReportInput, Unanswered } from './report-outcome.ts';
import type { FailOutcome } from '../queue/leases/fail-outcome.ts';
import type { GiveBackOutcome } from '../queue/leases/given-back.ts';
import type { FailureClass } from './failure-class.ts';
import { safeText } from '../json/safe-text.ts';
import { toStorableResult } from './storable-result.ts';

/** Error code of a job that asked a person. */
const ASKED = 'asked_for_human';

/** How the attempt ended, as far as this worker knows. */
export type RunOutcome =
  | { readonly outcome: 'succeeded'; readonly moreDue?: boolean; readonly resultProblem?: string }
  /** The job was cancelled before the report arrived. */
  | { readonly outcome: 'cancelled'; readonly moreDue?: boolean }
  | {
      readonly outcome: 'retrying';
      readonly code: string;
      readonly dueAt: Date;
      readonly moreDue: boolean;
    }
  /** `escalated`: the job needs a person. */
  | { readonly outcome: 'dead' | 'escalated'; readonly code: string; readonly moreDue: boolean }
  /** The job waits until `dueAt`, and no attempt was spent. */
  | { readonly outcome: 'snoozed'; readonly dueAt: Date }
  /** The job waits at a step, at most until `dueAt`. `paused`: it only waits for another function. */
  | { readonly outcome: 'suspended'; readonly dueAt: Date; readonly paused?: true }
  | { readonly outcome: 'lease_lost' }
  /** The report got no answer or was refused. If it was not stored, another worker takes the job when the lease ends. */
  | { readonly outcome: 'unknown' };

/**
 * Reports to the database how an attempt ended, and logs the outcome.
 *
 * @throws {LeaseholdError} when the database refuses the report for good
 */
export async function reportEnding(input: ReportInput, ending: Ending): Promise<RunOutcome> {
  const { operations, lease } = input;
  switch (ending.kind) {
    case 'lease_lost':
      return notReported(input.log, 'lease_lost');
    case 'returned':
      return await reportReturned(input, ending.value);
    case 'failed': {
      const { error, failureClass, retryAfterMs } = ending;
      const failure = defined({ ...lease, error, failureClass, retryAfterMs });
      const answer = await sendReport(input, () => operations.fail(failure));
      return failureOutcome(input, { code: error.code, class: failureClass }, answer);
    }
    case 'declined': {
      const { error } = ending;
      const answer = await sendReport(input, () => operations.decline({ ...lease, error }));
      return failureOutcome(input, { code: error.code }, answer);
    }
    case 'snoozed':
      return await reportSnoozed(input, ending);
    case 'asked':
      return await reportAsked(input, ending.question);
    case 'paused':
      return await reportPaused(input);
    case 'suspended':
      input.log.info('job_suspended');
      return { outcome: 'suspended', dueAt: ending.dueAt };
    case 'cancelled':
      input.log.info('job_cancelled');
      return { outcome: 'cancelled' };
  }
}

async function reportPaused(input: ReportInput): Promise<RunOutcome> {
  const { steps } = input.operations;
  if (steps === undefined) return notReported(input.log, 'unknown');
  const answer = await sendReport(input, () => steps.pause(input.lease));
  if (answer.outcome !== 'pending') return failureOutcome(input, { code: 'no_progress' }, answer);
  input.log.info('job_suspended');
  return { outcome: 'suspended', dueAt: answer.dueAt, paused: true };
}

async function reportReturned(input: ReportInput, value: unknown): Promise<RunOutcome> {
  const result = toStorableResult(value);
  const answer = await reportSuccess(input, result);
  if (answer.outcome === 'cancelled') {
    input.log.info('job_cancelled');
    return { outcome: 'cancelled', ...defined({ moreDue: answer.moreDue }) };
  }
  if (answer.outcome === 'succeeded') {
    const { resultProblem } = result;
    input.log.info('job_succeeded', { result_kept: resultProblem === undefined });
    return {
      outcome: 'succeeded',
      ...defined({ moreDue: answer.moreDue, resultProblem }),
    };
  }
  return notReported(input.log, answer.outcome);
}

function failureOutcome(
  input: ReportInput,
  fields: { readonly code: string; readonly class?: FailureClass },
  answer: FailOutcome | Unanswered,
): RunOutcome {
  const { code } = fields;
  switch (answer.outcome) {
    case 'pending':
      input.log.warn('job_failed', fields);
      return { outcome: 'retrying', code, dueAt: answer.dueAt, moreDue: answer.moreDue };
    case 'cancelled':
      input.log.info('job_cancelled');
      return { outcome: 'cancelled', moreDue: answer.moreDue };
    case 'dead':
      input.log.error('job_dead', fields);
      return { outcome: 'dead', code, moreDue: answer.moreDue };
    case 'escalated':
      input.log.warn('job_escalated', fields);
      return { outcome: 'escalated', code, moreDue: answer.moreDue };
    case 'lease_lost':
    case 'unknown':
      return notReported(input.log, answer.outcome);
  }
}

async function reportAsked(input: ReportInput, question: string): Promise<RunOutcome> {
  const report = { ...input.lease, question: safeText(question, MAX_NOTE_CHARS) };
  const answer = await sendReport(input, () => input.operations.escalate(report));
  switch (answer.outcome) {
    case 'escalated':
      input.log.info('job_escalated', { code: ASKED });
      return { outcome: 'escalated', code: ASKED, moreDue: answer.moreDue };
    case 'cancelled':
      input.log.info('job_cancelled');
      return { outcome: 'cancelled', moreDue: answer.moreDue };
    case 'lease_lost':
    case 'unknown':
      return notReported(input.log, answer.outcome);
  }
}

async function reportSnoozed(
  input: ReportInput,
  { delayMs, reason }: { readonly delayMs: number; readonly reason: string | undefined },
): Promise<RunOutcome> {
  const report = { ...input.lease, delayMs, reason: safeText(reason, MAX_REASON_CHARS) };
  let answer: GiveBackOutcome | Unanswered;
  try {
    answer = await sendReport(input, () => input.operations.snooze(report));
  } catch (refused) {
    // The queue limits how often a job can snooze. After that, each snooze counts as a failed attempt.
    const message = refused instanceof LeaseholdError ? refused.message : 'The snooze was refused.';
    return await reportEnding(input, failed('snooze_refused', message, 'transient'));
  }
  switch (answer.outcome) {
    case 'pending':
      input.log.info('job_snoozed', { delay_ms: delayMs });
      return { outcome: 'snoozed', dueAt: answer.dueAt };
    case 'cancelled':
      input.log.info('job_cancelled');
      return { outcome: 'cancelled' };
    case 'lease_lost':
    case 'unknown':
      return notReported(input.log, answer.outcome);
  }
}

/** The report came too late, or got no answer. */
function notReported(log: Log, outcome: 'lease_lost' | 'unknown'): RunOutcome {
  log.warn(outcome === 'lease_lost' ? 'job_lease_lost' : 'job_outcome_unknown');
  return { outcome };
}
