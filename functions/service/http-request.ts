import * as z from 'zod';

import type { JobContext } from '../../shared/jobs/context.ts';
import { defineJob } from '../../shared/jobs/define-job.ts';
import { PermanentError, RetryAfter, TransientError } from '../../shared/jobs/errors.ts';
import {
  isRedirectStatus,
  isSuccessStatus,
  isTransientStatus,
  networkReason,
  parseRetryAfter,
  readStart,
  statusCode,
} from '../../shared/lib/http.ts';
import { safeText } from '../../shared/lib/json.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';
import { TargetRejected } from '../../shared/worker/guarded-fetch.ts';
import type { GuardedInit } from '../../shared/worker/guarded-fetch.ts';

const MAX_RESPONSE_BYTES = 4000;
const METHODS = ['POST', 'PUT', 'PATCH', 'DELETE', 'GET'] as const;

/** Payloads must not set these headers: the platform does. */
const RESERVED_HEADERS = new Set(['host', 'content-length', 'transfer-encoding', 'connection']);

const schema = z.strictObject({
  url: z.url({ protocol: /^https?$/ }),
  method: z.enum(METHODS).default('POST'),
  /** Don't put secrets here, because payloads are stored with the job. */
  headers: z
    .record(z.string().regex(/^[A-Za-z0-9-]+$/), z.string().regex(/^[\x20-\x7e]*$/))
    .default({}),
  /** Any JSON value. It is sent as JSON. */
  body: z.unknown().optional(),
});

/**
 * `http.request` in queue `http`: sends a body to a URL. `LEASEHOLD_FETCH_ALLOWED_HOSTS` must list the host.
 *
 * A 2xx status is a success. A 408, 425, 429, 5xx or a failed connection is retried, and `Retry-After` is respected. Any other
 * status is final, also a redirect. Every attempt sends the same `Idempotency-Key`, so the receiver can detect repeats.
 *
 * @example { "url": "https://example.com/hook", "body": { "order": 7 } }
 */
export const httpRequest = defineJob({
  queue: 'http',
  type: 'http.request',
  schema,
  lease: '30 s',
  timeout: '25 s',
  async run(job, context) {
    const { url, method, headers, body } = job.payload;
    const response = await fetchOrTransient(context, url, {
      method,
      headers: requestHeaders(headers, job.headers['traceparent'], context.idempotencyKey),
      listedOnly: true,
      ...(method === 'GET' || body === undefined ? {} : { body: JSON.stringify(body) }),
    });
    const { status } = response;
    const start = await readStart(response, MAX_RESPONSE_BYTES, {
      timer: webTimer,
      leftMs: context.timeLeftMs(),
    });
    const text = safeText(start.text, MAX_RESPONSE_BYTES);
    if (isSuccessStatus(status)) return { status, body: text };
    throw toFailure(response, text, context.clock.now());
  },
});

async function fetchOrTransient(
  context: Pick<JobContext, 'fetch'>,
  url: string,
  init: GuardedInit,
): Promise<Response> {
  try {
    return await context.fetch(url, init);
  } catch (cause) {
    if (cause instanceof TargetRejected) throw cause;
    const message = `The receiver did not answer${networkReason(cause)}.`;
    throw new TransientError('http_unreachable', message, { cause });
  }
}

function toFailure(response: Response, text: string, nowMs: number): Error {
  const { status, headers } = response;
  const code = statusCode(status);
  if (isRedirectStatus(status)) {
    return new PermanentError(
      code,
      'The receiver answered with a redirect, which is not followed.',
    );
  }
  const message = `The receiver answered ${status}${text === '' ? '' : `: ${text}`}`;
  if (!isTransientStatus(status)) return new PermanentError(code, message);
  const seconds = parseRetryAfter(headers.get('retry-after'), nowMs);
  return seconds === undefined
    ? new TransientError(code, message)
    : new RetryAfter(`${seconds} s`, message, { code });
}

function requestHeaders(
  requested: Readonly<Record<string, string>>,
  traceparent: unknown,
  idempotencyKey: string,
): Headers {
  const headers = new Headers({ 'content-type': 'application/json', 'user-agent': 'Leasehold' });
  for (const [name, value] of Object.entries(requested)) {
    if (!RESERVED_HEADERS.has(name.toLowerCase())) headers.set(name, value);
  }
  headers.set('idempotency-key', idempotencyKey);
  if (typeof traceparent === 'string') headers.set('traceparent', traceparent);
  return headers;
}
