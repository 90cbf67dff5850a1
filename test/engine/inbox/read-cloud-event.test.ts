/** Reads events from our own publishers, and from the `cloudevents` package, which shares no code with them. */
import { CloudEvent, HTTP, Kafka } from 'cloudevents';
import type { Message } from 'cloudevents';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';

import { isOrdered, readCloudEvent } from '../../../shared/inbox/receive.ts';
import type { ReadOutcome } from '../../../shared/inbox/receive.ts';
import type { PublishedEvent } from '../../../shared/outbox/events.ts';
import { createEventRequest } from '../../../shared/outbox/publish.ts';
import { publishedEvent } from '../../proofs/brokers/support/published-event.ts';

const KEY = `whsec_${Buffer.alloc(32, 1).toString('base64')}`;

function read(headers: Readonly<Record<string, string>>, body: string): ReadOutcome {
  return readCloudEvent({ header: (name) => headers[name], body });
}

async function overHttp(
  event: PublishedEvent,
  format: 'structured' | 'binary',
): Promise<ReadOutcome> {
  const request = await createEventRequest({
    url: new URL('https://consumer.example/'),
    event,
    format,
    source: '/orders',
    keys: [KEY],
    nowMs: 0,
    signal: new AbortController().signal,
  });
  return read(Object.fromEntries(request.headers), await request.text());
}

describe.each(['structured', 'binary'] as const)('%s mode', (format) => {
  test('reads all fields of an event from our publisher', async () => {
    const traceparent = '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01';
    const event = publishedEvent({
      version: 2 ** 40,
      schemaVersion: 3,
      payloadJson: '{"exact": 9007199254740993, "data": [1]}',
      headers: { traceparent },
    });
    const outcome = await overHttp(event, format);
    expect(outcome).toEqual({
      outcome: 'event',
      event: {
        id: event.id,
        type: 'order.placed',
        source: '/orders',
        aggregateType: 'order',
        aggregateId: '42',
        version: 2 ** 40,
        schemaVersion: 3,
        occurredAt: event.occurredAt,
        traceparent,
        payloadJson: '{"exact": 9007199254740993, "data": [1]}',
        payload: expect.objectContaining({ data: [1] }) as unknown,
      },
    });
    expect(outcome.outcome === 'event' && isOrdered(outcome.event)).toBe(true);
  });

  test('accepts any name of an aggregate and of a type', async () => {
    const name = fc.string({ unit: 'grapheme', minLength: 1, maxLength: 40 });
    await fc.assert(
      fc.property(name, name, name, async (aggregateType, aggregateId, type) => {
        const outcome = await overHttp(
          publishedEvent({ aggregateType, aggregateId, type }),
          format,
        );
        expect(outcome).toMatchObject({ event: { aggregateType, aggregateId, type } });
      }),
    );
  });

  test.each<[string, string | undefined]>([
    ['no body', undefined],
    ['JSON null', 'null'],
    ['an empty object', '{}'],
    ['an empty text', '""'],
    ['zero', '0'],
  ])('%s stays distinct from the others', async (_what, payloadJson) => {
    const outcome = await overHttp(publishedEvent({ payloadJson }), format);
    const event = 'event' in outcome ? outcome.event : {};
    expect(event).toMatchObject({ id: expect.any(String) as string });
    expect('payloadJson' in event ? event.payloadJson : undefined).toBe(payloadJson);
    expect('payload' in event).toBe(payloadJson !== undefined);
  });

  test('reads an event of the cloudevents package, which has no aggregates', () => {
    const made = new CloudEvent({
      id: 'e-1',
      type: 'com.example.thing',
      source: 'https://example.com/things',
      data: { a: [1, 'zwei'] },
    });
    const message: Message = HTTP[format](made);
    const outcome = read(message.headers as Record<string, string>, String(message.body));
    expect(outcome).toMatchObject({
      outcome: 'event',
      event: { id: 'e-1', type: 'com.example.thing', payload: { a: [1, 'zwei'] } },
    });
    expect(outcome.outcome === 'event' && isOrdered(outcome.event)).toBe(false);
  });
});

describe('an invalid event is reported and never thrown as an error', () => {
  const structured = { 'content-type': 'application/cloudevents+json' };
  const good = { specversion: '1.0', id: 'a', type: 't', source: '/s' };
  test.each<[string, string]>([
    ['', 'not a JSON object'],
    ['[]', 'not a JSON object'],
    ['{', 'not a JSON object'],
    ['['.repeat(100_000), 'nested deeper than'],
    [JSON.stringify({ ...good, specversion: '0.3' }), 'specversion'],
    [JSON.stringify({ ...good, id: '' }), 'id: '],
    [JSON.stringify({ ...good, id: 'x'.repeat(10_240) }), 'id: '],
    [JSON.stringify({ ...good, id: 'a\u0000' }), 'id: '],
    [JSON.stringify({ ...good, type: null }), 'type: '],
    [JSON.stringify({ ...good, source: '' }), 'source: '],
    [JSON.stringify({ ...good, aggregateversion: '0' }), 'aggregateversion: '],
    [JSON.stringify({ ...good, aggregateversion: '9007199254740993' }), 'aggregateversion: '],
    [JSON.stringify({ ...good, schemaversion: 1.5 }), 'schemaversion: '],
    [JSON.stringify({ ...good, data_base64: 'AA==' }), 'not JSON'],
    [JSON.stringify({ constructor: '1.0' }), 'specversion'],
  ])('structured %j', (body, message) => {
    expect(read(structured, body)).toEqual({
      outcome: 'invalid',
      message: expect.stringContaining(message) as string,
    });
  });

  test.each<[Record<string, string>, string, string]>([
    [{}, '{}', 'specversion'],
    [{ 'ce-specversion': '1.0', 'ce-id': 'a', 'ce-type': 't', 'ce-source': '/s' }, '{', 'not JSON'],
    [{ 'ce-specversion': '1.0', 'ce-id': '%0a', 'ce-type': 't', 'ce-source': '/s' }, '', 'id: '],
  ])('binary %j', (headers, body, message) => {
    expect(read(headers, body)).toEqual({
      outcome: 'invalid',
      message: expect.stringContaining(message) as string,
    });
  });

  test('a header may contain a single percent sign', () => {
    const headers = { 'ce-specversion': '1.0', 'ce-id': '100%', 'ce-type': 't', 'ce-source': '/' };
    expect(read(headers, '')).toMatchObject({ event: { id: '100%' } });
  });
});

describe('a Kafka message', () => {
  const attributes = { id: 'e1', type: 'order.placed', source: '/shop', data: { name: 'Zoë' } };
  const event = new CloudEvent({ ...attributes, aggregateid: '50%25 ü', aggregateversion: '3' });
  const toBytes = (text: unknown) => Buffer.from(String(text));

  test.each(['binary', 'structured'] as const)(
    'in %s mode is read from text and from bytes',
    (mode) => {
      const sent = Kafka[mode](event);
      const text = typeof sent.value === 'string' ? sent.value : JSON.stringify(sent.value);
      const headers = sent.headers as Record<string, string>;
      const bytes = Object.fromEntries(
        Object.entries(headers).map(([name, value]) => [name, toBytes(value)]),
      );
      const expected = {
        event: { id: 'e1', aggregateId: '50%25 ü', version: 3, payload: attributes.data },
      };
      expect(readCloudEvent({ headers, value: text })).toMatchObject(expected);
      expect(readCloudEvent({ headers: bytes, value: toBytes(text) })).toMatchObject(expected);
      for (const toKey of [String, toBytes]) {
        const map = new Map(Object.entries(bytes).map(([name, value]) => [toKey(name), value]));
        expect(readCloudEvent({ headers: map, value: text })).toMatchObject(expected);
      }
      expect(readCloudEvent({ header: (name) => bytes[name], body: toBytes(text) })).toMatchObject(
        expected,
      );
    },
  );

  test('may have no value, a repeated header, and the version as Kafka Connect writes it', () => {
    const headers = {
      ce_specversion: '1',
      ce_id: ['old', toBytes('new')],
      ce_type: 't',
      ce_source: '/',
    };
    const outcome = readCloudEvent({ headers, value: null });
    expect(outcome).toMatchObject({ outcome: 'event', event: { id: 'new' } });
    expect(outcome).not.toHaveProperty('event.payload');
  });

  test.each([
    ['{"traceparent": "00-ab-cd-01"}', '00-ab-cd-01'],
    ['{"traceparent": 1}', undefined],
    ['null', undefined],
    ['{', undefined],
  ])('from Debezium, with the headers %s, has the trace context %s', (text, traceparent) => {
    const headers = {
      ce_specversion: '1',
      ce_id: 'e',
      ce_type: 't',
      ce_source: '/',
      headers: text,
    };
    expect(readCloudEvent({ headers, value: undefined })).toMatchObject({ event: { traceparent } });
  });

  test('of any other shape is invalid', async () => {
    await fc.assert(
      fc.property(fc.anything(), fc.anything(), (one, other) => {
        for (const message of [one, { headers: one, value: other }, { header: one, body: other }])
          expect(readCloudEvent(message as never).outcome).toBe('invalid');
      }),
    );
  });
});

test('the text of `data` is found wherever it stands, and whatever stands around it', async () => {
  const required = '"specversion": "1.0", "id": "1", "type": "t", "source": "/"';
  await fc.assert(
    fc.property(fc.json(), fc.json(), fc.boolean(), (data, other, isLast) => {
      const members = [
        `"data": ${other}`,
        `"d\\u0061ta" :\n${data} `,
        `"x\\":,": {"data": ${other}}`,
      ];
      const body = ` {${required},${members.slice(0, isLast ? 2 : 3).join()}} `;
      const outcome = read({ 'content-type': 'application/cloudevents+json' }, body);
      expect(outcome).toMatchObject({ event: { payloadJson: data } });
    }),
  );
});

test('JSON in data_base64 is the payload', () => {
  const data = Buffer.from('{"to":"Müller","n":9007199254740993}');
  const { headers, body } = HTTP.structured(new CloudEvent({ type: 't', source: 's', data }));
  expect(body).toContain('data_base64');
  expect(readCloudEvent({ header: (name) => headers[name], body })).toMatchObject({
    event: { payload: { to: 'Müller' }, payloadJson: String(data) },
  });
});

test.each([
  ['"a b"', 'a b'],
  ['"a\\"b%25"', 'a"b%'],
  ['%22a%22', '"a"'],
  ['"a', '"a'],
])('the header value %s is %s', (value, id) => {
  const headers = { 'ce-specversion': '"1.0"', 'ce-id': value, 'ce-type': 't', 'ce-source': 's' };
  expect(readCloudEvent({ header: (name) => headers[name], body: '' })).toMatchObject({
    event: { id },
  });
});
