/**
 * The errors that a handler throws to control how its attempt ends. `shared/leases/handler-result.ts` interprets them.
 *
 * We identify these errors by `ERROR_KIND` rather than `instanceof`, because an app may load two copies of this package.
 */
import { ERROR_KIND, LeaseholdError } from '../lib/errors.ts';
import { MAX_ERROR_CODE_CHARS } from '../lib/limits.ts';
import { parseWait } from '../lib/retry-after.ts';
import { delayMilliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';
import { webClock } from '../lib/web-ports.ts';

/**
 * Classifies errors by whether a retry can help. A `permanent` error fails the job immediately. A `transient` error, such as a
 * timeout or a 5xx, is retried. Any other error is `unknown` and is also retried, but `maxErrors` can limit those retries.
 */
export const FAILURE_CLASSES = ['permanent', 'transient', 'unknown'] as const;
export type FailureClass = (typeof FAILURE_CLASSES)[number];

export interface HandlerErrorOptions {
  /**
   * An error code of up to 100 letters, digits and `_ - . : /`. The code is logged, so keep job data out of it. Default:
   * `handler_error`.
   */
  readonly code?: string | undefined;
  readonly cause?: unknown;
}

/**
 * The base class for errors that indicate whether a retry can help. Throw one of its subclasses, `PermanentError` or
 * `TransientError`. Any other error is classified as `unknown` and is retried.
 */
export abstract class ClassedError extends Error {
  /**
   * The error code, such as `card_declined` or `Stripe.Declined`. Up to 100 letters, digits and `_ - . : /`. It appears in the
   * job's history, in metrics and in logs.
   */
  readonly code: string;
  abstract readonly failureClass: Exclude<FailureClass, 'unknown'>;

  constructor(message: string, options: HandlerErrorOptions = {}) {
    const { code = NO_CODE, cause } = options;
    super(message, cause === undefined ? undefined : { cause });
    if (typeof options !== 'object' || !isErrorCode(code)) {
      const rule =
        'The error constructor takes (message, { code, cause }), with a code of up to 100 letters, digits and _-.:/';
      throw new LeaseholdError('invalid_request', rule, { cause: message });
    }
    this.code = code;
  }

  get [ERROR_KIND]() {
    return 'classed' as const;
  }
}

/** The default code for errors that don't specify one. */
export const NO_CODE = 'handler_error';

/**
 * Validates an error code. Spaces aren't allowed, so that a message passed by mistake can't leak job data into logs and metrics.
 */
export function isErrorCode(code: unknown): code is string {
  return (
    typeof code === 'string' && code.length <= MAX_ERROR_CODE_CHARS && /^[\w.:/-]+$/.test(code)
  );
}

/**
 * A property of a step's error that was rebuilt from the database. It holds the error code from the job's history, such as
 * `handler_error`. The error's own `code` property keeps its original value, such as `ECONNRESET`.
 */
export const RECORDED_CODE = Symbol.for('leasehold.v1.recordedCode');

/**
 * The property where a step's stored error keeps its original class names, so that `instanceof` works on replay. Only
 * `PermanentError` classes are listed.
 */
export const RECORDED_CLASSES = Symbol.for('leasehold.v1.recordedClasses');

/**
 * Throw this when a retry can't help. The job fails immediately and becomes `dead`.
 *
 * @param message a readable explanation, which is stored with the attempt but never logged
 * @throws {LeaseholdError} `invalid_request` for an invalid `code`
 * @example throw new PermanentError('The bank said no.', { code: 'card_declined' })
 */
export class PermanentError extends ClassedError {
  override readonly name: string = 'PermanentError';
  readonly failureClass = 'permanent';

  /**
   * Makes `instanceof` work for a step's error on replay. That error is rebuilt from JSON and has lost its class, so we compare
   * class names instead. If a name matches, we also restore the error's prototype. We can't do that earlier, because we have no
   * reference to the app's subclass until the app passes it to `instanceof`.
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
 * @throws {LeaseholdError} `invalid_request` for an invalid `code`
 * @example throw new TransientError('The bank did not respond.', { code: 'bank_unreachable', cause })
 */
export class TransientError extends ClassedError {
  override readonly name: 'TransientError' | 'RetryAfter' = 'TransientError';
  readonly failureClass = 'transient';
  /** The earliest time for the retry. If undefined, the queue's backoff applies. */
  readonly retryAfter: Duration | Date | undefined = undefined;
}

/**
 * Throw this for a temporary problem when you know how long to wait. The job still waits at least as long as the queue's backoff.
 * `after` is capped at an hour or the queue's maximum backoff, whichever is longer.
 *
 * Under a limit from `defineLimit`, it pauses the limit's key. The job or step then waits for
 * `after`, but at least 1 s, instead of its backoff, and uses no attempt, up to 20 times.
 *
 * @param after a duration, a date, or a header's value: seconds, `6m0s`, a Unix time or an HTTP
 *   date. If the header is missing, the error counts as a `TransientError`
 * @throws {LeaseholdError} `invalid_request` if `after` is not a duration or a valid date, or for an invalid `code`
 * @see https://www.rfc-editor.org/rfc/rfc9110#name-retry-after for the header's two formats
 * @example throw new RetryAfter('2 min', 'The mail service is busy.')
 * @example throw new RetryAfter(response.headers.get('retry-after'))
 */
export class RetryAfter extends TransientError {
  override readonly name = 'RetryAfter';
  override readonly retryAfter: Duration | Date;
  /** @internal False if the error uses an attempt even under a limit. */
  isRefusal: boolean;
  /** @internal False if the header was missing. */
  readonly hasTime: boolean;

  constructor(
    after: Duration | Date | (string & {}) | null | undefined,
    message = 'The other service asked to retry later.',
    options: HandlerErrorOptions = {},
  ) {
    super(message, { ...options, code: options.code ?? 'retry_after' });
    this.retryAfter = checkTime(fromHeader(after || '0'));
    this.isRefusal = this.hasTime = Boolean(after);
  }
}

function fromHeader(after: string | Date): Duration | Date {
  const wait = typeof after === 'string' ? parseWait(after, webClock.now()) : undefined;
  return typeof wait === 'number' ? `${wait / 1000} s` : (wait ?? (after as Duration | Date));
}

/**
 * Throw this to postpone the job without spending an attempt, for example because a shop is closed or a quota is used up. A job can
 * snooze up to the queue's `maxSnoozes` times (1,000 by default). After that, each snooze counts as a failed attempt.
 *
 * @param after a duration from now, or a date. The job waits at least 1 second and at most 10 years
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
 * Converts a duration or a date to milliseconds from now. Returns 0 for a time in the past.
 *
 * @throws {LeaseholdError} `invalid_request` if `after` isn't a duration or a valid date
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

/** The reason that a handler is being asked to stop early. */
export type StopReason =
  /** The database reported that this worker no longer holds the lease. Another worker may be running the job. */
  | 'lease_lost'
  /** The worker didn't get a heartbeat response in time, so it has to assume that the lease has expired. */
  | 'lease_expired'
  /** The handler reported no new progress within its `progressEvery`, so the lease was not renewed. */
  | 'no_progress'
  /** The attempt reached the queue's, the handler's or the serverless invocation's time limit. */
  | 'run_deadline_exceeded'
  /** The job was cancelled. */
  | 'cancelled'
  /** The process is shutting down, and the grace period for its jobs is almost over. */
  | 'shutdown';

/**
 * The abort reason on a handler's signal, which tells you why the handler must stop. Like a standard abort reason, it's a
 * `DOMException` named `AbortError`. `ctx.finish` and `ctx.transaction` also throw it if their attempt or step is over, and
 * `ctx.enqueue` and `ctx.publish` if the job was cancelled.
 *
 * @example if (signal.reason?.why === 'cancelled') await undo();
 */
export class JobStopped extends DOMException {
  /**
   * Why the signal was aborted. `interrupted` means that the attempt ended at a step: the job has to wait, was paused or has
   * failed. For a transaction, it also means that the calling code has ended, or that its step timed out or lost a race.
   */
  readonly why: StopReason | 'interrupted';

  constructor(why: JobStopped['why'], message = `The job must stop: ${why}.`) {
    super(message, 'AbortError');
    this.why = why;
  }
}
