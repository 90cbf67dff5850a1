/**
 * Reads an incoming event: checks its signature, and parses it as a CloudEvent.
 */
import { parseTree } from 'jsonc-parser';

import { percentDecode } from '../lib/http.ts';
import { exceededJsonBound, isJsonObject } from '../lib/json.ts';
import type { JsonObject, JsonValue } from '../lib/json.ts';
import { verifyWebhook } from '../lib/webhook.ts';
import type { SignatureFault } from '../lib/webhook.ts';
import type { DeliveredEvent, OrderedEvent } from './inbox.ts';

interface SignedEventInput extends CloudEventMessage {
  /** The `whsec_…` keys of the sender. A signature with any of them is valid. Each endpoint must have only one sender. */
  readonly keys: readonly string[];
  /** Milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

export type SignedEventOutcome =
  | { readonly outcome: 'event'; readonly event: ReceivedEvent }
  | {
      readonly outcome: 'rejected';
      /** The HTTP status to return. 400: the message is invalid. 401: the signature is invalid, or the message is too old. */
      readonly status: 400 | 401;
      readonly reason: SignatureFault | 'bad_id' | 'bad_event' | 'id_mismatch';
    };

/**
 * Reads an event from a signed HTTP request (Standard Webhooks). The signature proves who sent the event and when, and that the
 * body was not changed. The event must have the signed `webhook-id` as its id, so that repeated deliveries are recognised.
 *
 * Give each sender its own endpoint and keys, and pass its name as `sender` of the receipt. In binary mode the `ce-`
 * headers are not signed. If you do not trust a proxy in between, let the sender use structured mode.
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

/** Up to 128 printable characters. A dot is not allowed, because it separates the signed parts. */
function isMessageId(id: string | undefined): boolean {
  return id !== undefined && /^[!-\-/-~]{1,128}$/.test(id);
}

/** An event as it arrived. It can be stored as JSON. */
export interface ReceivedEvent extends DeliveredEvent {
  readonly type: string;
  /** The source that the event names. It is not verified. */
  readonly source: string;
  readonly schemaVersion: number | undefined;
  /** Undefined when the event has no body. `null` is the JSON value null. */
  readonly payload?: JsonValue;
  /** The payload as JSON text. It has all digits of large numbers, which JavaScript would round. */
  readonly payloadJson?: string;
  /** ISO 8601. */
  readonly occurredAt: string | undefined;
  /** W3C trace context of the producer. */
  readonly traceparent: string | undefined;
}

export type ReadOutcome =
  | { readonly outcome: 'event'; readonly event: ReceivedEvent }
  | { readonly outcome: 'invalid'; readonly message: string };

export interface CloudEventMessage {
  /** Returns the value of a header. The name is in lower case. */
  readonly header: (name: string) => string | undefined;
  readonly body: string;
}

/**
 * Reads a CloudEvents 1.0 event with a JSON payload, from the outbox or another sender. Both modes are supported:
 * structured, and binary with `ce-` headers, over HTTP or NATS. Aggregate and version are set only if the sender sent them.
 * Never throws.
 *
 * @example readCloudEvent({ header: (name) => request.headers.get(name) ?? undefined, body: await request.text() })
 */
export function readCloudEvent(message: CloudEventMessage): ReadOutcome {
  const exceeded = exceededJsonBound(message.body);
  if (exceeded !== undefined) return invalid(`The body ${exceeded}.`);
  const contentType = message.header('content-type') ?? '';
  return /^application\/cloudevents\+json\b/i.test(contentType)
    ? structured(message.body)
    : binary(message);
}

/** Whether an event has an aggregate and a version. Every event of an outbox has them. */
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
  if ('data_base64' in envelope) return invalid('The data is not JSON.');
  return toReceivedEvent('data' in envelope ? getDataText(body, envelope) : undefined, (name) => {
    const value = Object.hasOwn(envelope, name) ? envelope[name] : undefined;
    return typeof value === 'string' || typeof value === 'number' ? String(value) : undefined;
  });
}

/** Returns the original text of `data`, because `JSON.parse` rounds large numbers. */
function getDataText(body: string, envelope: JsonObject): string {
  const members = parseTree(body)?.children ?? [];
  const data = members.findLast(({ children }) => children?.[0]?.value === 'data')?.children?.[1];
  return data === undefined
    ? JSON.stringify(envelope['data'])
    : body.slice(data.offset, data.offset + data.length);
}

function binary({ header, body }: CloudEventMessage): ReadOutcome {
  if (body !== '' && tryParse(body) === undefined) return invalid('The body is not JSON.');
  return toReceivedEvent(body === '' ? undefined : body, (name) => {
    const value = header(`ce-${name}`);
    // Headers contain percent-encoded UTF-8. Keep a percent sign that encodes nothing.
    return value === undefined ? undefined : (percentDecode(value) ?? value);
  });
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

/** Returns undefined when there is no text, and null when it is not a whole number from 1. */
function wholeNumber(text: string | undefined): number | undefined | null {
  if (text === undefined) return undefined;
  const value = /^\d{1,16}$/.test(text) ? Number(text) : 0;
  return value >= 1 && Number.isSafeInteger(value) ? value : null;
}
