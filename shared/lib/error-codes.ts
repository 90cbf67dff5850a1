/**
 * The stable, public error codes (docs/reference/errors.md), each with an HTTP status and a suggested fix for the caller or
 * operator. errors.ts imports only the type, so that these strings aren't loaded on a cold start.
 */
export const PROBLEMS = {
  invalid_json: {
    status: 400,
    title: 'The body is not valid JSON, or cannot be stored exactly',
    remedy: 'Fix the field listed in "problems". Send large numbers as strings.',
  },
  invalid_request: {
    status: 400,
    title: 'Invalid request',
    remedy: 'See "problems" for each invalid field.',
  },
  unauthenticated: {
    status: 401,
    title: 'A valid bearer token is required',
    remedy: 'Get a fresh token and send it as "Authorization: Bearer …".',
  },
  forbidden: {
    status: 403,
    title: 'The token does not allow this',
    remedy: 'Use a token that has this scope and access to this queue.',
  },
  csrf_rejected: {
    status: 403,
    title: 'The request may have come from another site',
    remedy: 'In a browser, send it from a page on this origin. In a program, send a bearer token.',
  },
  https_required: {
    status: 403,
    title: 'Plain http is not accepted',
    remedy: 'Use the https:// address. If you sent a token, replace it.',
  },
  not_found: {
    status: 404,
    title: 'Not found',
    remedy: 'Check the path and the id, and which queues the token may use.',
  },
  method_not_allowed: {
    status: 405,
    title: 'This path does not support the method',
    remedy: 'Use a method from the Allow header.',
  },
  body_timeout: {
    status: 408,
    title: 'The body did not arrive in time',
    remedy: 'Retry the request. On a slow connection, send smaller batches.',
  },
  job_id_conflict: {
    status: 409,
    title: 'The id belongs to another job',
    remedy: 'Use a new id for a new job. To repeat a request, send exactly the same content.',
  },
  event_id_conflict: {
    status: 409,
    title: 'The id belongs to another event',
    remedy: 'Use a new id for a new event. To repeat a request, send exactly the same content.',
  },
  version_conflict: {
    status: 409,
    title: 'The aggregate expects a different version',
    remedy:
      'If "expected_version" is higher than yours, another writer got there first, so reload the aggregate. If it is lower, append the missing events first.',
  },
  lease_lost: {
    status: 409,
    title: 'The lease was lost',
    remedy:
      'Stop working on the job and send no more reports. It is running elsewhere or has ended.',
  },
  job_running: {
    status: 409,
    title: 'The job is running',
    remedy: 'Wait until the attempt ends, then resolve the step.',
  },
  step_known: {
    status: 409,
    title: 'The step already has a different result',
    remedy: 'To run it again, retry the job with "from_step".',
  },
  job_changed: {
    status: 409,
    title: 'The job has changed since you read it',
    remedy: 'Read what has happened, and then decide again.',
  },
  queue_in_use: {
    status: 409,
    title: 'The queue is in use',
    remedy:
      'Finish or cancel its jobs, retry or cancel its dead jobs, and delete its schedules. Then repeat the request.',
  },
  count_mismatch: {
    status: 409,
    title: 'The filter matches a different number of jobs',
    remedy: 'Check the jobs with "dry_run", then repeat the request with the count that you saw.',
  },
  dedup_key_taken: {
    status: 409,
    title: 'Another active job has the same dedup key',
    remedy: 'Wait until the job in "clash" has ended, or complete or cancel this one.',
  },
  error_handled: {
    status: 409,
    title: 'The handler has already acted on the error',
    remedy:
      'Rerun it as a new job, or pass "anyway". Retrying anyway does not reverse undos that already ran.',
  },
  undo_pending: {
    status: 409,
    title: 'An undo has not finished',
    remedy: 'Wait for it, or retry the undo if it is stuck.',
  },
  not_undone: {
    status: 409,
    title: 'The retry would repeat a step that was not undone',
    remedy:
      'To repeat the steps that the job lists in "repeats", retry from the step named there. Otherwise leave out "from_step", or cancel the job and add a new one.',
  },
  idempotency_key_in_flight: {
    status: 409,
    title: 'The first request with this key is still running',
    remedy: 'Repeat the same request after the time in Retry-After.',
  },
  body_too_large: {
    status: 413,
    title: 'The body is too large',
    remedy: 'Send smaller batches. Keep large data elsewhere, and put a reference in the payload.',
  },
  unsupported_media_type: {
    status: 415,
    title: 'The body must be JSON',
    remedy: 'Send "Content-Type: application/json", in UTF-8 and without compression.',
  },
  idempotency_key_reused: {
    status: 422,
    title: 'The key was used for another request',
    remedy: 'Use a new key for a new request. To repeat a request, send exactly the same body.',
  },
  rate_limited: {
    status: 429,
    title: 'Too many requests',
    remedy: 'Repeat the request after the time in Retry-After.',
  },
  database_error: {
    status: 500,
    title: 'The database rejected a statement',
    remedy: 'Find "request_id" in the log. The entry has the SQLSTATE.',
  },
  response_too_large: {
    status: 500,
    title: 'The response is too large',
    remedy:
      'Ask for less at a time, with a smaller "limit". If the request was a write, it still took effect.',
  },
  config_invalid: {
    status: 500,
    title: 'The deployment has invalid settings',
    remedy: 'Fix the settings listed in the log.',
  },
  internal_error: {
    status: 500,
    title: 'An unexpected error occurred',
    remedy: 'Find "request_id" in the log, and report the error.',
  },
  feed_full: {
    status: 503,
    title: 'The live feed has too many readers',
    remedy:
      'Reconnect after the time in Retry-After. Use GET /v1/events to fetch any events that you missed.',
  },
  work_stalled: {
    status: 503,
    title: 'Work is stalled',
    remedy: 'Open the dashboard, or run "npx leasehold status".',
  },
  database_unavailable: {
    status: 503,
    title: 'The database is not available',
    remedy:
      'Repeat the same request after the time in Retry-After. With the same id or Idempotency-Key, this is safe.',
  },
  schema_mismatch: {
    status: 503,
    title: 'Code and database schema do not match',
    remedy:
      'Run "npx leasehold migrate" (with --schema if the app has one), or deploy the newer code.',
  },
  environment_mismatch: {
    status: 503,
    title: 'The database belongs to another environment, or is a copy',
    remedy: 'If it is a copy, run "npx leasehold adopt" (with --schema if the app has one).',
  },
};

export const ERROR_CODES = Object.keys(PROBLEMS) as (keyof typeof PROBLEMS)[];
