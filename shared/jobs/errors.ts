/**
 * The errors with which a handler says how its attempt ends. `shared/leases/handler-result.ts` reads them.
 *
 * An app may load two copies of this package. So we recognise an error by `ERROR_KIND`, and not with `instanceof`.
 */
import { ERROR_KIND, LeaseholdError } from '../lib/errors.ts';
import { MAX_ERROR_CODE_CHARS } from '../lib/limits.ts';
import { delayMilliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';

/**
 * Whether a retry can help. After a `permanent` error, the job is dead immediately. After a `transient` one, such as a timeout or a
 * 5xx, it is retried. Any other error is `unknown`: the job is retried too, but `maxErrors` can give it fewer attempts.
 */
export const FAILURE_CLASSES = ['permanent', 'transient', 'unknown'] as const;
export type FailureClass = (typeof FAILURE_CLASSES)[number];

export interface HandlerErrorOptions {
  /** Up to 100 letters, digits and `_ - . : /`. The code is logged, so keep job data out of it. Default: `handler_error`. */
  readonly code?: string | undefined;
  readonly cause?: unknown;
}

/**
 * Base class of errors that say whether a retry can help. Throw a `PermanentError` or a `TransientError`. Any other error
 * has the class `unknown` and is retried too.
 */
export abstract class ClassedError extends Error {
  /** Up to 100 letters, digits and `_ - . : /`, such as `card_declined` or `Stripe.Declined`. It is stored, counted and logged. */
  readonly code: string;
  abstract readonly failureClass: Exclude<FailureClass, 'unknown'>;

  constructor(message: string, options: HandlerErrorOptions = {}) {
    const { code = NO_CODE, cause } = options;
    super(message, cause === undefined ? undefined : { cause });
    if (typeof options !== 'object' || !isErrorCode(code)) {
      const rule =
        'An error takes (message, { code, cause }), with a code of up to 100 letters, digits and _-.:/';
      throw new LeaseholdError('invalid_request', rule, { cause: message });
    }
    this.code = code;
  }

  get [ERROR_KIND]() {
    return 'classed' as const;
  }
}

/** Stands for the code of an error that has none. */
export const NO_CODE = 'handler_error';

/** Codes go into logs and metrics. Spaces are rejected, so that a message passed by mistake cannot leak job data there. */
export function isErrorCode(code: unknown): code is string {
  return (
    typeof code === 'string' && code.length <= MAX_ERROR_CODE_CHARS && /^[\w.:/-]+$/.test(code)
  );
}

/** The key under which the recorded error of a step has its stored code. Its `code` may be that of a library's error. */
export const RECORDED_CODE = Symbol.for('leasehold.v1.recordedCode');

/** The key under which the recorded error of a step lists the subclasses of `PermanentError` that it had, by name. */
export const RECORDED_CLASSES = Symbol.for('leasehold.v1.recordedClasses');

/**
 * Throw this when a retry can't help. The job is dead immediately.
 *
 * @param message a readable explanation, which is stored with the attempt but never logged
 * @throws {LeaseholdError} `invalid_request` for an invalid `code`
 * @example throw new PermanentError('The bank said no.', { code: 'card_declined' })
 */
export class PermanentError extends ClassedError {
  override readonly name: string = 'PermanentError';
  readonly failureClass = 'permanent';

  /**
   * A replayed error is rebuilt from JSON, which has only the names of its classes. We first see the app's subclass when the
   * app uses `instanceof`, so this is where the error gets its prototype back.
   */
  static override [Symbol.hasInstance](value: unknown): boolean {
    if (super[Symbol.hasInstance](value)) return true;
    const recorded = value as { [RECORDED_CLASSES]?: readonly string[] } | undefined;
    if (recorded?.[RECORDED_CLASSES]?.includes(this.name) !== true) return false;
    return Reflect.setPrototypeOf(recorded, this.prototype);
  }
}

/**
 * Throw this for a temporary problem, such as a timeout, a 429 or a 5xx. The job is retried after the queue's backoff.
 *
 * @throws {LeaseholdError} `invalid_request` for a code that `PermanentError` would reject
 * @example throw new TransientError('The bank did not respond.', { code: 'bank_unreachable', cause })
 */
export class TransientError extends ClassedError {
  override readonly name: 'TransientError' | 'RetryAfter' = 'TransientError';
  readonly failureClass = 'transient';
  /** The earliest time for the retry. If undefined, the queue's backoff applies. */
  readonly retryAfter: Duration | Date | undefined = undefined;
}

/**
 * Throw this for a temporary problem when you know how long to wait. The retry never comes earlier than the queue's backoff. `after`
 * is capped at an hour, or at the queue's longest backoff if that is longer.
 *
 * @param after a duration, a date, or the text of a `Retry-After` header: seconds or an HTTP date. Without a header, or with a
 *   date in the past, the backoff decides
 * @throws {LeaseholdError} `invalid_request` if `after` is not a duration or a valid date, or for an invalid `code`
 * @example throw new RetryAfter('2 min', 'The mail service is busy.')
 * @example throw new RetryAfter(response.headers.get('retry-after'))
 */
export class RetryAfter extends TransientError {
  override readonly name = 'RetryAfter';
  override readonly retryAfter: Duration | Date;

  constructor(
    after: Duration | Date | (string & {}) | null | undefined,
    message = 'The other service asked to retry later.',
    options: HandlerErrorOptions = {},
  ) {
    super(message, { ...options, code: options.code ?? 'retry_after' });
    this.retryAfter = checkTime(fromHeader(after || '0'));
  }
}

/** Smaller than `parseRetryAfter`, because the bundle of `leasehold` has a size limit. The oldest form of date omits its zone. */
function fromHeader(after: string | Date): Duration | Date {
  if (typeof after !== 'string') return after;
  if (after.includes(':')) return new Date(after.replace(/ \d{4}$/, '$& GMT'));
  return after.replace(/\d$/, '$& s') as Duration;
}

/**
 * Throw this to postpone the job without spending an attempt, for example because a shop is closed or a quota is used up. A job can
 * snooze up to the queue's `maxSnoozes` times (1,000 by default). After that, each snooze counts as a failed attempt.
 *
 * @param after how long from now, or a date; the shortest wait is 1 second, the longest 10 years
 * @param reason an explanation for the job's history. The first 1,000 characters are stored
 * @throws {LeaseholdError} `invalid_request` if `after` is not a duration or a valid date
 * @example throw new Snooze('1 hour', 'The shop opens at nine.')
 */
export class Snooze extends Error {
  override readonly name = 'Snooze';
  readonly after: Duration | Date;
  readonly reason: string | undefined;

  constructor(after: Duration | Date, reason?: string) {
    super(reason);
    this.after = checkTime(after);
    this.reason = reason;
  }

  get [ERROR_KIND]() {
    return 'snooze' as const;
  }
}

/**
 * Throw this to ask a person to decide. The attempt ends, and the job waits. The person completes the job, cancels it, or sends it
 * back with a note, which the next attempt finds in `ctx.note`.
 *
 * @param question what the person should decide or do, up to 4,000 characters; stored in the job's history
 * @example throw new Escalate('The order has two addresses: which one counts?')
 */
export class Escalate extends Error {
  override readonly name = 'Escalate';
  readonly question: string;

  constructor(question: string) {
    super(question);
    this.question = question;
  }

  get [ERROR_KIND]() {
    return 'escalate' as const;
  }
}

/**
 * Converts a duration or a date to milliseconds from now. A time in the past gives 0.
 *
 * @throws {LeaseholdError} `invalid_request` when it is not a duration or a valid date
 */
export function millisecondsUntil(after: Duration | Date, nowMs: number): number {
  if (typeof after !== 'object') return delayMilliseconds(after);
  const at = after.getTime();
  if (Number.isNaN(at)) throw new LeaseholdError('invalid_request', 'The date is not valid.');
  return Math.max(0, at - nowMs);
}

function checkTime(after: Duration | Date): Duration | Date {
  millisecondsUntil(after, 0);
  return after;
}

/** Why a handler must stop before it is done. */
export type StopReason =
  /** The database said that the lease is lost. Another worker may hold the job. */
  | 'lease_lost'
  /** No heartbeat got a response in time, so we must assume that the lease has ended. */
  | 'lease_expired'
  /** The handler reported no new progress within its `progressEvery`, so the lease was not renewed. */
  | 'no_progress'
  /** The attempt has reached the time limit of the queue, the handler or the invocation. */
  | 'run_deadline_exceeded'
  /** The database said that the job was cancelled. */
  | 'cancelled'
  /** The process is shutting down, and the grace period for its jobs is almost over. */
  | 'shutdown';

/**
 * The abort reason of a handler's signal. It says why the handler must stop, and is a `DOMException` named `AbortError`, as
 * usual for an abort.
 *
 * @example if (signal.reason?.why === 'cancelled') await undo();
 */
export class JobStopped extends DOMException {
  /** Why the signal fired. `interrupted` means that a step ended the attempt, because the job is waiting, paused or failed. */
  readonly why: StopReason | 'interrupted';

  constructor(why: JobStopped['why']) {
    super(`The job must stop: ${why}.`, 'AbortError');
    this.why = why;
  }
}
