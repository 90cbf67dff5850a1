/**
 * Formats events as CloudEvents 1.0. All publishers use this format, and shared/inbox/receive.ts parses it.
 */
import type { PublishedEvent } from './events.ts';

/** An event's CloudEvents 1.0 attributes, keyed by name. The spec allows strings and 32-bit integers. */
type CloudEventAttributes = Readonly<Record<string, string | number>>;

/** Matches extension attribute names that follow the spec's recommended characters and length. */
const EXTENSION_NAME = /^[a-z0-9]{1,20}$/;
/**
 * An event's headers become CloudEvents attributes, except for headers with these reserved names. Attributes that we always send
 * don't need to be listed, because our value overwrites the header's.
 */
const RESERVED = new Set(['data', 'datacontenttype', 'dataschema']);

/**
 * Converts an event to CloudEvents attributes, excluding the payload. Headers such as `traceparent` and `tracestate` become
 * extension attributes, as long as the spec allows their names. `aggregateversion` is a string, because CloudEvents integers are
 * only 32 bits.
 *
 * @param source an absolute or relative URI that is the same for all events in this outbox. Together, `source` and `id` identify
 * an event
 * @example cloudEventAttributes(event, '/orders') // { specversion: '1.0', id: '…', type: 'order.placed', … }
 */
export function cloudEventAttributes(event: PublishedEvent, source: string): CloudEventAttributes {
  const extensions = Object.entries(event.headers).filter(
    (header): header is [string, string] =>
      EXTENSION_NAME.test(header[0]) && !RESERVED.has(header[0]) && isText(header[1]),
  );
  return {
    ...Object.fromEntries(extensions),
    specversion: '1.0',
    id: event.id,
    source,
    type: event.type,
    subject: getSubject(event),
    time: event.occurredAt,
    ...(event.payloadJson === undefined ? {} : { datacontenttype: 'application/json' }),
    aggregatetype: event.aggregateType,
    aggregateid: event.aggregateId,
    aggregateversion: String(event.version),
    schemaversion: event.schemaVersion,
    partitionkey: getSubject(event),
  };
}

/**
 * Formats an event's aggregate as `type/id`. The type may itself contain a slash, so consumers should read the separate type and
 * id attributes rather than parse this.
 */
export function getSubject(event: Pick<PublishedEvent, 'aggregateType' | 'aggregateId'>): string {
  return `${event.aggregateType}/${event.aggregateId}`;
}

/** Checks that a value is a valid CloudEvents string, which must be non-empty and free of control characters. */
function isText(value: unknown): value is string {
  return typeof value === 'string' && value !== '' && !/\p{Cc}/u.test(value);
}

/**
 * Serializes an event in the CloudEvents JSON format (structured mode). `data` is omitted if there is no payload, while a `null`
 * payload produces `"data": null`.
 *
 * @param payload JSON text. It's inserted without parsing, so that large numbers don't lose precision
 */
export function cloudEventJson(
  attributes: CloudEventAttributes,
  payload: string | undefined,
): string {
  const envelope = JSON.stringify(attributes);
  return payload === undefined ? envelope : `${envelope.slice(0, -1)},"data":${payload}}`;
}

/**
 * Converts an event's attributes to HTTP or NATS headers for CloudEvents binary mode. Each name gets a `ce-` prefix, except
 * `datacontenttype`, which becomes `content-type`.
 */
export function cloudEventHeaders({
  datacontenttype: contentType,
  ...others
}: CloudEventAttributes): Record<string, string> {
  return {
    ...Object.fromEntries(
      Object.entries(others).map(([name, value]) => [`ce-${name}`, headerValue(String(value))]),
    ),
    ...(contentType === undefined ? {} : { 'content-type': String(contentType) }),
  };
}

/** Percent-encodes spaces, quotes, percent signs and all characters that are not printable ASCII. */
function headerValue(text: string): string {
  return text.toWellFormed().replaceAll(/[^\x21\x23\x24\x26-\x7e]+/gu, encodeURIComponent);
}
