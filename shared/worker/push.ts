/**
 * Push delivery: the worker sends each job of a queue to a URL, as a request that is signed by Standard Webhooks.
 *
 * This is a built-in job, so it has the same claim, attempt and report as any other. It differs in three ways, for which the
 * worker reads `isPushed`: it is not claimed ahead, it sends no heartbeats, and the receiver may take over its lease.
 */
import type { AttemptContext, HandlerJob } from '../jobs/context.ts';
import type { JobDefinition } from '../jobs/define-job.ts';
import { waitAtMost } from '../lib/async.ts';
import { errorFields } from '../lib/errors.ts';
import {
  isJsonMediaType,
  isRedirectStatus,
  isSuccessStatus,
  isTransientStatus,
  networkReason,
  parseRetryAfter,
  readStart,
  statusCode,
} from '../lib/http.ts';
import type { BodyStart } from '../lib/http.ts';
import { parseJsonString, safeText } from '../lib/json.ts';
import type { JsonValue } from '../lib/json.ts';
import {
  MAX_FAILED_RESPONSE_CHARS,
  MAX_RETRY_AFTER_SECONDS,
  PUSH_TIMEOUT_MS,
} from '../lib/limits.ts';
import type { Outbound, WaitPorts } from '../lib/ports.ts';
import type { Secret } from '../lib/secret.ts';
import { checkPushTarget } from '../lib/targets.ts';
import type { PushTargetPolicy } from '../lib/targets.ts';
import { traceHeaders } from '../lib/tracing.ts';
import { signWebhookWithAll } from '../lib/webhook.ts';
import { failed, Interruption } from './ending.ts';
import type { Ending } from './ending.ts';
import { fetchTarget, TargetRejected } from './guarded-fetch.ts';
import type { Store } from './store.ts';

/** How much is stored of the response to a successful push. */
const MAX_PUSH_RESPONSE_BYTES = 4 * 1024;

/** The settings of a pushed queue. */
export interface PushTarget {
  readonly url: string;
  /** The length of the lease for a receiver that takes it over. */
  readonly leaseSeconds: number;
}

interface PushDeps extends Omit<WaitPorts, 'log'> {
  readonly store: Pick<Store, 'heartbeat'>;
  readonly getTarget: () => PushTarget;
  /** Records whether the target works. `ok`: it responded, and not with a 5xx. */
  readonly recordPush: (ok: boolean) => Promise<unknown>;
  readonly outbound: Outbound;
  /** One or two keys. Each request is signed with all of them. */
  readonly keys: readonly Secret[];
  readonly policy: PushTargetPolicy;
}

/**
 * Creates the job that sends whatever a queue holds to its target. It stops waiting before the lease, the attempt or the
 * invocation ends, so a receiver that hangs cannot block it.
 */
export function createPushJob(deps: PushDeps): JobDefinition {
  return {
    type: 'leasehold.push',
    run: async (job, context) => {
      const { ending, isHealthy } = await send(deps, job, context);
      const [final] = await Promise.all([
        ending.kind === 'handed_over' ? handOver(deps, context) : ending,
        deps
          .recordPush(isHealthy)
          .catch((error: unknown) => context.log.warn('push_record_failed', errorFields(error))),
      ]);
      // Also after a success: a built-in job throws to choose its exact ending.
      throw new Interruption(final);
    },
  };
}

interface Sent {
  readonly ending: Ending;
  /** Whether the target works: it responded, and not with a 5xx. */
  readonly isHealthy: boolean;
}

/** Never rejects. Any error on the way is a failed attempt. */
async function send(
  deps: PushDeps,
  job: HandlerJob<unknown>,
  { timeLeftMs, fencingToken }: AttemptContext,
): Promise<Sent> {
  const { clock, timer } = deps;
  const endsAt = clock.now() + Math.min(PUSH_TIMEOUT_MS, timeLeftMs());
  const { url, leaseSeconds } = deps.getTarget();
  const target = checkPushTarget(url, deps.policy);
  if (!target.ok) return notSent('push_target_rejected', `The target_url ${target.problem}.`);

  // One signal for the status and the body of the response. Aborting it at the end frees the connection.
  const exchange = new AbortController();
  try {
    // A handler gets the payload `null` as undefined.
    const text = JSON.stringify(job.payload ?? null);
    const keys = deps.keys.map((key) => key.reveal());
    const request = new Request(target.url, {
      method: 'POST',
      headers: {
        // `webhook-id` is the job's id in every attempt, so that receivers can recognise a repeat.
        ...(await signWebhookWithAll(keys, { id: job.id, body: text, nowMs: clock.now() })),
        ...toHeaders(job, fencingToken, leaseSeconds),
      },
      body: new TextEncoder().encode(text),
      redirect: 'manual',
      signal: exchange.signal,
    });
    const waited = await waitAtMost(timer, endsAt - clock.now(), () =>
      fetchTarget(deps.outbound, target, request),
    );
    if (waited.kind === 'error') return unreachable(waited.error);
    if (waited.kind !== 'value')
      return notSent('push_timeout', 'The target did not respond in time.');
    const { status, headers } = waited.value;
    const leftMs = endsAt - clock.now();
    const body = await readStart(waited.value, MAX_PUSH_RESPONSE_BYTES, { timer, leftMs });
    const ending = toPushEnding({ status, headers, body }, clock.now());
    return { ending, isHealthy: status < 500 };
  } catch (error) {
    return unreachable(error);
  } finally {
    exchange.abort();
  }
}

function toHeaders(job: HandlerJob<unknown>, fencingToken: string, leaseSeconds: number) {
  return {
    'content-type': 'application/json',
    'user-agent': 'Leasehold',
    'idempotency-key': job.id,
    'leasehold-job-id': job.id,
    // Names may contain characters that headers may not.
    'leasehold-queue': encodeURIComponent(job.queue.toWellFormed()),
    'leasehold-type': encodeURIComponent(job.type.toWellFormed()),
    'leasehold-schema-version': String(job.schemaVersion),
    'leasehold-fencing-token': fencingToken,
    'leasehold-attempt': String(job.attempt),
    'leasehold-lease-seconds': String(leaseSeconds),
    ...traceHeaders(job.headers),
  };
}

function unreachable(error: unknown): Sent {
  return error instanceof TargetRejected
    ? notSent('push_target_rejected', `The target_url ${error.problem}.`)
    : notSent('push_unreachable', `The target could not be reached${networkReason(error)}.`);
}

function notSent(code: string, message: string): Sent {
  return { ending: failed(code, message, 'transient'), isHealthy: false };
}

/** The receiver's response, with the beginning of its body. */
interface PushResponse {
  readonly status: number;
  readonly headers: Pick<Headers, 'get'>;
  readonly body: BodyStart;
}

/**
 * Decides from the receiver's response how the attempt ends:
 * - 2xx: the job succeeded.
 * - 202 with the header `Leasehold-Async: 1`: the receiver takes over the lease.
 * - 408, 425, 429 and 5xx: the job is retried, after `Retry-After` if there is one.
 * - A redirect is not followed. The job is retried, because the queue's URL is wrong, not the job.
 * - Any other status: the job is dead.
 *
 * @param nowMs milliseconds since the Unix epoch
 */
export function toPushEnding(response: PushResponse, nowMs: number): Ending {
  const { status, headers } = response;
  if (status === 202 && headers.get('leasehold-async')?.trim() === '1') {
    return { kind: 'handed_over' };
  }
  if (isSuccessStatus(status)) return { kind: 'returned', value: toResult(response) };
  const isRetried = isRedirectStatus(status) || isTransientStatus(status);
  const seconds = isRetried ? parseRetryAfter(headers.get('retry-after'), nowMs) : undefined;
  return {
    kind: 'failed',
    error: {
      code: statusCode(status),
      message: isRedirectStatus(status)
        ? 'The target responded with a redirect, which is not followed.'
        : `The target responded with ${status}.`,
      ...responseText(response),
    },
    failureClass: isRetried ? 'transient' : 'permanent',
    ...(seconds === undefined
      ? {}
      : { retryAfterMs: Math.min(seconds, MAX_RETRY_AFTER_SECONDS) * 1000 }),
  };
}

/** The result of a pushed job: the status, and the body as JSON or text. */
function toResult({ status, headers, body }: PushResponse): JsonValue {
  if (body.text === '') return { status };
  if (!body.whole) return { status, body: safeText(body.text, MAX_PUSH_RESPONSE_BYTES), cut: true };
  const parsed = isJsonMediaType(headers.get('content-type') ?? undefined)
    ? parseJsonString(body.text)
    : undefined;
  return {
    status,
    body: parsed?.ok === true ? parsed.value : safeText(body.text, MAX_PUSH_RESPONSE_BYTES),
  };
}

function responseText({ body }: PushResponse): { response?: string } {
  const text = safeText(body.text, MAX_FAILED_RESPONSE_CHARS);
  return text === '' ? {} : { response: text };
}

/** Renews the lease to its full length for the receiver. Until now, it ended with this invocation. */
async function handOver(deps: PushDeps, { lease, log }: AttemptContext): Promise<Ending> {
  const { jobId: job_id, fencingToken: fencing_token } = lease;
  // A progress marker instead of a number, so that the receiver can number its heartbeats from 1.
  const beat = { step: 0, progress: 'handed over', lease_seconds: deps.getTarget().leaseSeconds };
  try {
    const { outcome } = await deps.store.heartbeat({ job_id, fencing_token, ...beat });
    if (outcome === 'lease_lost') return { kind: outcome };
  } catch (error) {
    log.warn('heartbeat_failed', errorFields(error));
  }
  return { kind: 'handed_over' };
}
