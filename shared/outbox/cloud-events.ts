/**
 * Formats events as CloudEvents 1.0, for all publishers. shared/inbox/receive.ts reads them.
 */
import type { PublishedEvent } from './events.ts';

/** The attributes of an event in CloudEvents 1.0, by name. The standard allows texts and 32-bit integers. */
type CloudEventAttributes = Readonly<Record<string, string | number>>;

/** Names of extension attributes, with the characters and the length that the standard recommends. */
const EXTENSION_NAME = /^[a-z0-9]{1,20}$/;
/** Names of the standard that no header may take. Those that every event has simply replace a header of their name. */
const RESERVED = new Set(['data', 'datacontenttype', 'dataschema']);

/**
 * Converts an event to CloudEvents attributes, without its payload. Headers of the event become extension attributes if the
 * standard allows their names, including `traceparent` and `tracestate`. `aggregateversion` is text, because integers in the
 * standard have only 32 bits.
 *
 * @param source absolute or relative URI, the same for all events of this outbox; `source` and `id` together are unique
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

/** Writes an aggregate as one text. A type may contain a slash: consumers find type and id in their own attributes. */
export function getSubject(event: Pick<PublishedEvent, 'aggregateType' | 'aggregateId'>): string {
  return `${event.aggregateType}/${event.aggregateId}`;
}

/** The standard allows neither empty texts nor control characters. */
function isText(value: unknown): value is string {
  return typeof value === 'string' && value !== '' && !/\p{Cc}/u.test(value);
}

/**
 * Writes an event in the JSON format of CloudEvents (structured mode). Without a payload there is no `data` member. The
 * payload `null` gives `"data": null`.
 *
 * @param payload JSON text; it is inserted unchanged, so that JavaScript cannot round its numbers
 */
export function cloudEventJson(
  attributes: CloudEventAttributes,
  payload: string | undefined,
): string {
  const envelope = JSON.stringify(attributes);
  return payload === undefined ? envelope : `${envelope.slice(0, -1)},"data":${payload}}`;
}

/**
 * Converts the attributes of an event to headers, as the binary mode of CloudEvents asks for HTTP and NATS. Each name gets
 * the prefix `ce-`, except `content-type` for the type of the data.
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
