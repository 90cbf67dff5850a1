import { PROBLEMS } from '../../shared/lib/error-codes.ts';
import { getErrorCode, errorFields, HttpError, LeaseholdError } from '../../shared/lib/errors.ts';
import { maskTokens } from '../../shared/lib/mask.ts';
import type { Logger } from '../../shared/lib/ports.ts';

/** Every 429 and 503 has a Retry-After. This is its default. */
const DEFAULT_RETRY_AFTER_SECONDS = 5;

/** Like `problemResponse`, and logs a failure of the server under the same request id. */
export function failureResponse(thrown: unknown, requestId: string, log: Logger): Response {
  const code = getErrorCode(thrown);
  // The driver already logs an outage in a few lines. One more line per request would hide them.
  if (PROBLEMS[code].status >= 500 && code !== 'database_unavailable') {
    logInvalidSettings(thrown, log);
    log.error('request_failed', { request_id: requestId, ...errorFields(thrown) });
  }
  return problemResponse(thrown, requestId);
}

/** Logs each invalid setting that the error names. A response does not name them, for safety. */
export function logInvalidSettings(error: unknown, log: Logger): void {
  if (!(error instanceof LeaseholdError)) return;
  for (const { path, message } of error.problems) {
    log.error('config_invalid', { setting: path, rule: message });
  }
}

/**
 * Turns any thrown value into a response. Only the message of a `LeaseholdError` goes out, because it is safe by definition.
 * Causes, stacks and unexpected messages stay inside.
 */
export function problemResponse(thrown: unknown, requestId: string): Response {
  const error = knownError(thrown);
  const body = problemDocument(error, requestId);
  const { status } = body;
  const headers = new Headers(error instanceof HttpError ? error.headers : {});
  headers.set('content-type', 'application/problem+json');
  if (status === 429 || status === 503 || error.retryAfterSeconds !== undefined) {
    headers.set('retry-after', String(error.retryAfterSeconds ?? DEFAULT_RETRY_AFTER_SECONDS));
  }
  return new Response(maskTokens(JSON.stringify(body)), { status, headers });
}

/** Returns a problem document (RFC 9457) with our extension members. The facts of the error come as further members. */
export function problemDocument(error: LeaseholdError, requestId: string) {
  const { status, title, remedy } = PROBLEMS[error.code];
  // Invalid settings are for the operator, who finds them in the log. Callers must not see them.
  const isHidden = error.code === 'config_invalid';
  return {
    ...error.facts,
    type: `urn:leasehold:problem:${error.code}`,
    title,
    status,
    detail: isHidden ? 'See the log for the invalid settings.' : withoutAddress(error.message),
    code: error.code,
    remedy,
    ...(error.problems.length === 0 || isHidden ? {} : { problems: error.problems }),
    request_id: requestId,
  };
}

/** The app's own code may learn where its database is, but a browser with a watch token may not. */
function withoutAddress(message: string): string {
  return message.replace(/Check that it is running at \S+$/, 'Try again.');
}

/** Turns an unexpected error into `internal_error`, whose message reveals nothing. */
export function knownError(thrown: unknown): LeaseholdError {
  if (thrown instanceof LeaseholdError) return thrown;
  return new LeaseholdError('internal_error', 'The request could not be completed.');
}
