/**
 * Reads an incoming event: checks its signature, and parses it as a CloudEvent.
 */
import { fromBase64 } from '../lib/base64.ts';
import { percentDecode } from '../lib/http.ts';
import { exceededJsonBound, isJsonObject } from '../lib/json.ts';
import type { JsonValue } from '../lib/json.ts';
import { verifyWebhook } from '../lib/webhook.ts';
import type { SignatureFault } from '../lib/webhook.ts';
import type { DeliveredEvent, OrderedEvent } from './inbox.ts';

interface SignedEventInput extends TextMessage {
  /** The sender's `whsec_…` keys. A signature from any of these keys is accepted. Use a separate endpoint for each sender. */
  readonly keys: readonly string[];
  /** The current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

export type SignedEventOutcome =
  | { readonly outcome: 'event'; readonly event: ReceivedEvent }
  | {
      readonly outcome: 'rejected';
      /** The HTTP status to respond with: 400 if the message is malformed, or 401 if it is too old or has an invalid signature. */
      readonly status: 400 | 401;
      readonly reason: SignatureFault | 'bad_id' | 'bad_event' | 'id_mismatch';
    };

/**
 * Reads an event from a signed HTTP request (Standard Webhooks). The signature proves who sent the event, when it was sent, and
 * that the body wasn't modified. The event's id must match the signed `webhook-id`, so that duplicate deliveries can be detected.
 *
 * Give each sender a separate endpoint and keys, and pass the sender's name in the receipt's `sender` field. In binary mode, the
 * `ce-` headers aren't signed, so have the sender use structured mode if requests pass through an untrusted proxy.
 *
 * @returns `{ outcome: 'rejected', status, reason }` for a bad request, instead of throwing
 */
export async function receiveSignedEvent(input: SignedEventInput): Promise<SignedEventOutcome> {
  const { header, body, keys, nowMs } = input;
  if (!isMessageId(header('webhook-id')))
    return { outcome: 'rejected', status: 400, reason: 'bad_id' };
  const verified = await verifyWebhook(keys, { headers: header, body, nowMs });
  if (verified.outcome === 'rejected')
    return { outcome: 'rejected', status: 401, reason: verified.reason };
  const read = readCloudEvent(input);
  if (read.outcome === 'invalid') return { outcome: 'rejected', status: 400, reason: 'bad_event' };
  return read.event.id === verified.id
    ? { outcome: 'event', event: read.event }
    : { outcome: 'rejected', status: 400, reason: 'id_mismatch' };
}

/** Accepts up to 128 printable characters. Dots aren't allowed, because they separate the parts of the signed content. */
function isMessageId(id: string | undefined): boolean {
  return id !== undefined && /^[!-\-/-~]{1,128}$/.test(id);
}

/** An incoming event. It can be serialized as JSON. */
export interface ReceivedEvent extends DeliveredEvent {
  readonly type: string;
  /** The source that the event claims to come from. This isn't verified. */
  readonly source: string;
  readonly schemaVersion: number | undefined;
  /** The parsed payload, or undefined if the event has no body. `null` means that the payload is JSON `null`. */
  readonly payload?: JsonValue;
  /** The payload as raw JSON. Unlike `payload`, it preserves large numbers that JavaScript would round. */
  readonly payloadJson?: string;
  /** When the event occurred, in ISO 8601 format. */
  readonly occurredAt: string | undefined;
  /** The producer's W3C trace context. */
  readonly traceparent: string | undefined;
}

export type ReadOutcome =
  | { readonly outcome: 'event'; readonly event: ReceivedEvent }
  | { readonly outcome: 'invalid'; readonly message: string };

/** A message that may contain an event. Text may also be given as UTF-8 bytes, such as a `Buffer`. */
export type CloudEventMessage =
  | {
      /** Returns a header's value, given its lowercase name. */
      readonly header: (name: string) => string | Uint8Array | null | undefined;
      readonly body: string | Uint8Array | null;
    }
  /** The message of a Kafka client, or the one that `publisher` passes to your function. Header names are in lowercase. */
  | {
      readonly headers?:
        | Readonly<
            Record<string, string | Uint8Array | readonly (string | Uint8Array)[] | undefined>
          >
        | ReadonlyMap<string | Uint8Array | undefined, string | Uint8Array | undefined>
        | undefined;
      readonly value: string | Uint8Array | null | undefined;
    };

interface TextMessage {
  /** Returns a header's value, given its lowercase name. */
  readonly header: (name: string) => string | undefined;
  readonly body: string;
}

/**
 * Parses a CloudEvents 1.0 event with a JSON payload, from the outbox or any other sender. Supports both structured mode and
 * binary mode, which has `ce-` headers over HTTP or NATS, and `ce_` headers over Kafka. The aggregate and version are set only if
 * the sender included them. Never throws.
 *
 * @example readCloudEvent({ header: (name) => request.headers.get(name), body: await request.text() })
 * @example for await (const message of messages) await handle(readCloudEvent(message))
 */
export function readCloudEvent(message: CloudEventMessage): ReadOutcome {
  // The body of a queue's message can be any value, whatever its declared type.
  if (typeof message !== 'object' || message === null)
    return invalid('The message is not an object.');
  const text = toTextMessage(message);
  const exceeded = exceededJsonBound(text.body);
  if (exceeded !== undefined) return invalid(`The body ${exceeded}.`);
  const contentType = text.header('content-type') ?? '';
  return /^application\/cloudevents\+json\b/i.test(contentType)
    ? structured(text.body)
    : binary(text);
}

function toTextMessage(message: CloudEventMessage): TextMessage {
  if ('header' in message && typeof message.header === 'function')
    return { header: (name) => toText(message.header(name)), body: toText(message.body) ?? '' };
  const { headers, value } = message as Extract<CloudEventMessage, { value: unknown }>;
  const entries = headers instanceof Map ? [...headers] : Object.entries(headers ?? {});
  // Kafka allows a header to repeat. Its own clients then read the last value.
  const header = (name: string) =>
    toText([entries.findLast(([key]) => toText(key) === name)?.[1]].flat().at(-1));
  return { header, body: toText(value) ?? '' };
}

function toText(value: unknown): string | undefined {
  if (typeof value === 'string') return value;
  return ArrayBuffer.isView(value) ? new TextDecoder().decode(value as Uint8Array) : undefined;
}

/** Whether an event has an aggregate and a version. Events from an outbox always do. */
export function isOrdered<Event extends DeliveredEvent>(
  event: Event,
): event is Event & OrderedEvent {
  const { aggregateType, aggregateId, version } = event;
  return aggregateType !== undefined && aggregateId !== undefined && version !== undefined;
}

function structured(body: string): ReadOutcome {
  const envelope = tryParse(body);
  if (envelope === undefined || !isJsonObject(envelope))
    return invalid('The body is not a JSON object.');
  // Some SDKs put all data that they got as bytes into `data_base64`, even JSON.
  const encoded = envelope['data_base64'] ?? undefined;
  const data = encoded === undefined ? getDataText(body) : decodeJson(encoded);
  if (data === null) return invalid('The data is not JSON.');
  return toReceivedEvent(data, (name) => {
    const value = Object.hasOwn(envelope, name) ? envelope[name] : undefined;
    return typeof value === 'string' || typeof value === 'number' ? String(value) : undefined;
  });
}

/** Returns the JSON text in a base64 string, or null if it holds anything else. */
function decodeJson(encoded: JsonValue): string | null {
  if (typeof encoded !== 'string') return null;
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: false }).decode(
      fromBase64(encoded),
    );
    return exceededJsonBound(text) === undefined && tryParse(text) !== undefined ? text : null;
  } catch {
    return null;
  }
}

/**
 * Returns the original text of `data`, because `JSON.parse` rounds large numbers. If the name repeats, the last one counts, as it
 * does for `JSON.parse`.
 *
 * @param body a valid JSON object
 */
function getDataText(body: string): string | undefined {
  let text: string | undefined;
  let [depth, memberAt, colonAt] = [0, body.indexOf('{') + 1, 0];
  for (let at = memberAt; at < body.length; at += 1) {
    const char = body[at];
    if (char === '"') {
      for (at += 1; body[at] !== '"'; at += 1) if (body[at] === '\\') at += 1;
    } else if (char === '{' || char === '[') depth += 1;
    else if (depth > 0) depth -= Number(char === '}' || char === ']');
    else if (char === ':') colonAt = at;
    else if (colonAt > memberAt && (char === ',' || char === '}')) {
      if (JSON.parse(body.slice(memberAt, colonAt)) === 'data')
        text = body.slice(colonAt + 1, at).trim();
      memberAt = at + 1;
    }
  }
  return text;
}

function binary({ header, body }: TextMessage): ReadOutcome {
  if (body !== '' && tryParse(body) === undefined) return invalid('The body is not JSON.');
  const isKafka = header('ce-specversion') === undefined;
  return toReceivedEvent(body === '' ? undefined : body, (name) => {
    if (isKafka) return readKafkaHeader(header, name);
    const value = unquote(header(`ce-${name}`));
    // Header values are percent-encoded UTF-8. Fall back to the raw value if it has an invalid escape sequence.
    return value === undefined ? undefined : (percentDecode(value) ?? value);
  });
}

/** The HTTP binding lets a sender write a value as a quoted string (RFC 7230, section 3.2.6). */
function unquote(value: string | undefined): string | undefined {
  return /^"((?:[^"\\]|\\.)*)"$/.exec(value ?? '')?.[1]?.replaceAll(/\\(.)/g, '$1') ?? value;
}

/** Kafka's headers aren't percent-encoded. Kafka Connect parses a constant header as a number, so it may write `1.0` as `1`. */
function readKafkaHeader(header: TextMessage['header'], name: string): string | undefined {
  const value = header(`ce_${name}`);
  if (name === 'traceparent') return value ?? readCapturedTraceparent(header);
  return name === 'specversion' && value === '1' ? '1.0' : value;
}

/** Debezium can't split a column into several headers, so it sends all of an event's headers as JSON, in one. */
function readCapturedTraceparent(header: TextMessage['header']): string | undefined {
  const headers = tryParse(header('headers') ?? '{}');
  const value = headers !== undefined && isJsonObject(headers) ? headers['traceparent'] : undefined;
  return typeof value === 'string' ? value : undefined;
}

function toReceivedEvent(
  payloadJson: string | undefined,
  attribute: (name: string) => string | undefined,
): ReadOutcome {
  if (attribute('specversion') !== '1.0') return invalid('specversion: must be 1.0');
  const [id, type, source] = [attribute('id'), attribute('type'), attribute('source')];
  if (!isName(id)) return invalid('id: must be 1 to 200 characters, with no control characters');
  if (!isName(type))
    return invalid('type: must be 1 to 200 characters, with no control characters');
  if (source === undefined || source === '') return invalid('source: is missing');
  const version = wholeNumber(attribute('aggregateversion'));
  if (version === null) return invalid('aggregateversion: must be a positive integer');
  const schemaVersion = wholeNumber(attribute('schemaversion'));
  if (schemaVersion === null) return invalid('schemaversion: must be a positive integer');
  return {
    outcome: 'event',
    event: {
      id,
      type,
      source,
      aggregateType: attribute('aggregatetype'),
      aggregateId: attribute('aggregateid'),
      version,
      schemaVersion,
      occurredAt: attribute('time'),
      traceparent: attribute('traceparent'),
      ...(payloadJson === undefined
        ? {}
        : { payloadJson, payload: JSON.parse(payloadJson) as JsonValue }),
    },
  };
}

function invalid(message: string): ReadOutcome {
  return { outcome: 'invalid', message };
}

function tryParse(text: string): JsonValue | undefined {
  try {
    return JSON.parse(text) as JsonValue;
  } catch {
    return undefined;
  }
}

function isName(text: string | undefined): text is string {
  return text !== undefined && /^\P{Cc}{1,200}$/u.test(text);
}

/** Parses a positive integer. Returns undefined if `text` is missing, or null if it is invalid. */
function wholeNumber(text: string | undefined): number | undefined | null {
  if (text === undefined) return undefined;
  const value = /^\d{1,16}$/.test(text) ? Number(text) : 0;
  return value >= 1 && Number.isSafeInteger(value) ? value : null;
}
