/**
 * The ways in which an attempt can end. Three types describe that, in this order:
 *
 * - A `StopReason` says why the worker tells a running handler to stop. Most attempts have none.
 * - A `HandlerResult` is what the worker has seen: the handler returned, threw, or had to stop. `worker/attempt.ts` decides it.
 * - A `ReportResult` is what the database made of that: `failed` becomes `retrying` or `dead`. `worker/report.ts` returns it.
 */
import { describeError } from '../jobs/attempt-error.ts';
import type { AttemptError } from '../jobs/attempt-error.ts';
import {
  Escalate,
  ClassedError,
  FAILURE_CLASSES,
  millisecondsUntil,
  Snooze,
} from '../jobs/errors.ts';
import type { FailureClass, TransientError } from '../jobs/errors.ts';
import { ERROR_KIND, isKind, LeaseholdError } from '../lib/errors.ts';
import type { FieldProblem } from '../lib/errors.ts';
import { safeText } from '../lib/json.ts';
import { MAX_DELAY_SECONDS, MAX_RETRY_AFTER_SECONDS, MIN_SNOOZE_SECONDS } from '../lib/limits.ts';
import type { Duration } from '../lib/time.ts';

/** How an attempt ended, before it is reported to the database. */
export type HandlerResult =
  | { readonly kind: 'returned'; readonly value: unknown }
  | {
      readonly kind: 'failed';
      readonly error: AttemptError;
      readonly failureClass: FailureClass;
      /** The wait that the other service asked for, in milliseconds from now. */
      readonly retryAfterMs?: number;
    }
  /** This deployment has no handler for the job's type, schema version or payload. Another deployment may have one. */
  | { readonly kind: 'declined'; readonly error: AttemptError }
  | { readonly kind: 'snoozed'; readonly delayMs: number; readonly reason: string | undefined }
  /** The job goes back to its queue, and no attempt is spent. */
  | { readonly kind: 'released'; readonly reason: string }
  /** The job needs a person. */
  | { readonly kind: 'asked'; readonly question: string }
  /**
   * This invocation has no steps or no time left. The job is due again at once, and its outcome is `suspended`. That spends an
   * attempt only if no step has finished.
   */
  | { readonly kind: 'paused' }
  /** A wait has ended the lease, so there is nothing to report. A job in a wait list has no `runAt`. */
  | { readonly kind: 'suspended'; readonly runAt: Date | null }
  /** A wait has found that the job was cancelled, and has ended it. */
  | { readonly kind: 'cancelled' }
  /** The database said that the lease is lost, so there is nothing to report. */
  | { readonly kind: 'lease_lost' };

/** The report of a worker that has stopped because its job was cancelled. */
export const CANCELLED = failed(
  'cancelled',
  'The job was cancelled while it was running.',
  'permanent',
);

export const SHUTTING_DOWN = { kind: 'released', reason: 'The worker is shutting down.' } as const;

/** Creates a failure with one of our own codes. */
export function failed(code: string, message: string, failureClass: FailureClass): HandlerResult {
  return { kind: 'failed', error: { code, message }, failureClass };
}

/** Only the database knows whether another build runs, which might accept the payload. Otherwise the failure is permanent. */
export function invalidPayload(problems: readonly FieldProblem[]): HandlerResult {
  const listed = problems.map(({ path, message }) => ({
    path: safeText(path, 200),
    message: safeText(message, 200),
  }));
  return {
    kind: 'declined',
    error: {
      code: 'invalid_payload',
      message: "The payload does not match the handler's schema.",
      problems: listed,
    },
  };
}

/**
 * Decides how an attempt ends after its handler threw. Errors without a failure class are `unknown`. This function never throws.
 *
 * @param nowMs local milliseconds, to convert dates to delays
 * @example resultOfThrow(new PermanentError('no', { code: 'card_declined' }), clock.now()) // failed, permanent
 */
export function resultOfThrow(thrown: unknown, nowMs: number): HandlerResult {
  try {
    return classify(thrown, nowMs);
  } catch {
    // A property of the thrown error may be a getter that throws.
    return { kind: 'failed', error: describeError(thrown), failureClass: 'unknown' };
  }
}

function classify(thrown: unknown, nowMs: number): HandlerResult {
  if (isKind(thrown, LeaseLost)) return { kind: 'lease_lost' };
  if (isKind(thrown, Snooze)) {
    const delayMs = millisecondsUntil(thrown.after, nowMs);
    return {
      kind: 'snoozed',
      delayMs: Math.min(Math.max(delayMs, MIN_SNOOZE_SECONDS * 1000), MAX_DELAY_SECONDS * 1000),
      reason: thrown.reason,
    };
  }
  if (isKind(thrown, Escalate)) return { kind: 'asked', question: thrown.question };
  const error = describeError(thrown);
  if (isKind(thrown, ClassedError)) {
    const after =
      thrown.failureClass === 'transient' ? (thrown as TransientError).retryAfter : undefined;
    return {
      kind: 'failed',
      error,
      failureClass: FAILURE_CLASSES.includes(thrown.failureClass) ? thrown.failureClass : 'unknown',
      ...(after === undefined ? {} : { retryAfterMs: boundedRetryAfter(after, nowMs) }),
    };
  }
  return {
    kind: 'failed',
    error,
    // Our own database was not available, so this is not a bug of the handler.
    failureClass:
      isKind(thrown, LeaseholdError) && thrown.code === 'database_unavailable'
        ? 'transient'
        : 'unknown',
  };
}

function boundedRetryAfter(after: Duration | Date, nowMs: number): number {
  return Math.min(millisecondsUntil(after, nowMs), MAX_RETRY_AFTER_SECONDS * 1000);
}

/** Thrown inside a handler whose lease is lost, so that it stops. */
export class LeaseLost extends Error {
  override readonly name = 'LeaseLost';

  get [ERROR_KIND]() {
    return 'lease_lost' as const;
  }
}

/** Our own code throws this to end the attempt in a certain way, such as from inside a step. A user's handler never sees it. */
export class Interruption extends Error {
  readonly result: HandlerResult;

  constructor(result: HandlerResult) {
    super(result.kind);
    this.result = result;
  }

  get [ERROR_KIND]() {
    return 'interruption' as const;
  }
}

/** Whether the worker still holds the lease after this result, and has to report. */
export function keepsLease({ kind }: HandlerResult): boolean {
  return kind !== 'suspended' && kind !== 'cancelled' && kind !== 'lease_lost';
}
