/**
 * What a publisher is, and the publisher for HTTP. The publishers for brokers are in their extensions.
 *
 * The core imports only types from this file, so that apps without a relay do not bundle it.
 */
import {
  isRedirectStatus,
  isSuccessStatus,
  isTransientStatus,
  networkReason,
  parseRetryAfter,
  readStart,
  statusCode,
} from '../lib/http.ts';
import { safeText } from '../lib/json.ts';
import {
  MAX_FAILED_RESPONSE_CHARS,
  MAX_RETRY_AFTER_SECONDS,
  PUBLISH_TIMEOUT_MS,
} from '../lib/limits.ts';
import type { Clock, Outbound, Timer } from '../lib/ports.ts';
import type { Secret } from '../lib/secret.ts';
import { traceHeaders } from '../lib/tracing.ts';
import { signWebhook } from '../lib/webhook.ts';
import { cloudEventAttributes, cloudEventHeaders, cloudEventJson } from './cloud-events.ts';
import type { PublishedEvent } from './events.ts';

/** Sends events for the relay. An event may be sent more than once, always with the same id. */
export interface Publisher {
  /**
   * Sends one event and waits until the receiver confirms it. The relay calls this for several events at the same time, but
   * never for two of the same aggregate. If it throws, the outcome is `failed`.
   *
   * @param options.signal fires after 15 seconds, or earlier if the relay's lease or invocation ends
   */
  publish(
    event: PublishedEvent,
    options: { readonly signal: AbortSignal },
  ): Promise<PublishOutcome>;
  /**
   * Closes open connections; the next event opens them again. The relay calls this at the end of each pass, because the
   * platform may then freeze the function, and because Workers cannot share a socket between requests. It never rejects.
   */
  close?(): Promise<void>;
}

export type PublishOutcome =
  /** The receiver confirmed that it has stored the event. */
  | { readonly outcome: 'published' }
  /**
   * The event was not published, or the outcome is unknown. It is retried after a delay. Later events of the same aggregate
   * wait for it, and other aggregates continue.
   */
  | {
      readonly outcome: 'failed';
      readonly error: PublishError;
      /**
       * The receiver was not available, so the event itself is not the problem. It is not quarantined as long as the
       * receiver accepts no other events either.
       */
      readonly away?: true;
      /** The receiver asked us to wait at least this long. */
      readonly retryAfterMs?: number;
    }
  /** A retry cannot help. The event is quarantined until a person decides. */
  | { readonly outcome: 'rejected'; readonly error: PublishError };

/** Why an event was not published. Safe to store and to show: it contains no addresses and no secrets. */
interface PublishError {
  /** snake_case, such as `http_503`. */
  readonly code: string;
  readonly message: string;
}

interface HttpPublisherOptions {
  /** Receives a POST request for each event. */
  readonly url: URL;
  readonly format: HttpFormat;
  /** `source` of the CloudEvents: an absolute or relative URI, such as `/orders`. */
  readonly source: string;
  /** One or two `whsec_…` keys. With two, both sign, so that the receiver can change its key without downtime. */
  readonly keys: readonly Secret[];
  readonly outbound: Pick<Outbound, 'fetch'>;
  readonly clock: Clock;
  readonly timer: Timer;
}

/**
 * Creates a publisher that sends each event as a signed POST request: a CloudEvent, signed by Standard Webhooks. A 2xx
 * response means that the receiver has the event. Unless the receiver rejects it, any other result leads to a retry with the
 * same id.
 */
export function createHttpPublisher(options: HttpPublisherOptions): Publisher {
  const { clock, timer } = options;
  return {
    publish: async (event, { signal }) => {
      const nowMs = clock.now();
      const keys = options.keys.map((key) => key.reveal());
      const request = await createEventRequest({ ...options, event, keys, nowMs, signal });
      let response: Response;
      try {
        response = await options.outbound.fetch(request);
      } catch (error) {
        const message = `The receiver could not be reached${networkReason(error)}.`;
        return { outcome: 'failed', error: { code: 'unreachable', message }, away: true };
      }
      const { status, headers } = response;
      if (response.ok) {
        // We don't need the body, so free its connection. Don't await this: a stalled body may never confirm it.
        void response.body?.cancel().catch(() => undefined);
        return toPublishOutcome({ status, headers, text: '' }, clock.now());
      }
      const leftMs = nowMs + PUBLISH_TIMEOUT_MS - clock.now();
      const text = await readStart(response, MAX_FAILED_RESPONSE_CHARS, { timer, leftMs });
      return toPublishOutcome({ status, headers, text }, clock.now());
    },
  };
}

/**
 * How an event is sent over HTTP. CloudEvents 1.0 defines both formats.
 * - `structured`: the body contains the whole event, so that the signature covers all of it.
 * - `binary`: the body is the payload. The other attributes are `ce-` headers, which the signature does not cover.
 */
export type HttpFormat = 'structured' | 'binary';

interface EventRequestInput extends Pick<HttpPublisherOptions, 'url' | 'format' | 'source'> {
  readonly event: PublishedEvent;
  readonly keys: readonly string[];
  /** Milliseconds since the Unix epoch. Each attempt has its own timestamp. */
  readonly nowMs: number;
  readonly signal: AbortSignal;
}

/**
 * Creates the request for one attempt to send an event. `webhook-id` is the event's id in every attempt, so that receivers
 * can recognise a repeat.
 */
export async function createEventRequest(input: EventRequestInput): Promise<Request> {
  const { event, keys, nowMs } = input;
  const attributes = cloudEventAttributes(event, input.source);
  const isStructured = input.format === 'structured';
  const body = isStructured
    ? cloudEventJson(attributes, event.payloadJson)
    : (event.payloadJson ?? '');
  const headers = isStructured
    ? { 'content-type': 'application/cloudevents+json; charset=utf-8' }
    : cloudEventHeaders(attributes);
  return new Request(input.url, {
    method: 'POST',
    headers: {
      ...headers,
      'user-agent': 'Leasehold',
      ...(await signWebhook(keys, { id: event.id, body, nowMs })),
      'idempotency-key': event.id,
      'leasehold-attempt': String(event.attempt),
      ...traceHeaders(event.headers),
    },
    body: new TextEncoder().encode(body),
    redirect: 'manual',
    signal: input.signal,
  });
}

/** Statuses that mean that the event itself is the problem, so a retry would fail too. */
const REJECTIONS = new Set([400, 413, 415, 422]);
/** Statuses that mean that the receiver is not available: a proxy sends them, or the receiver while it starts or stops. */
const UNAVAILABLE = new Set([502, 503, 504]);

/**
 * Decides from the receiver's response whether an event is published:
 * - 2xx: published.
 * - 400, 413, 415 and 422: rejected, for example because the receiver doesn't know the schema version.
 * - Any other status: retried, because the cause is the connection, the credentials or the state of the receiver. Redirects
 *   are not followed.
 *
 * @param response.text the beginning of the body
 * @param nowMs milliseconds since the Unix epoch
 */
export function toPublishOutcome(
  response: { status: number; headers: Pick<Headers, 'get'>; text: string },
  nowMs: number,
): PublishOutcome {
  const { status } = response;
  if (isSuccessStatus(status)) return { outcome: 'published' };
  const text = safeText(response.text.trim(), MAX_FAILED_RESPONSE_CHARS);
  const message = isRedirectStatus(status)
    ? 'The receiver responded with a redirect, which is not followed.'
    : `The receiver responded with ${status}${text === '' ? '.' : `: ${text}`}`;
  const error = { code: statusCode(status), message };
  if (REJECTIONS.has(status)) return { outcome: 'rejected', error };
  const seconds = isTransientStatus(status)
    ? parseRetryAfter(response.headers.get('retry-after'), nowMs)
    : undefined;
  return {
    outcome: 'failed',
    error,
    ...(UNAVAILABLE.has(status) ? { away: true } : {}),
    ...(seconds === undefined
      ? {}
      : { retryAfterMs: Math.min(seconds, MAX_RETRY_AFTER_SECONDS, 86_400) * 1000 }),
  };
}
