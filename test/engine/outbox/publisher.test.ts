/** `publisher(send)`: what the app's function gets, and what its errors do to an event. */
import { HTTP } from 'cloudevents';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';

import { readCloudEvent } from '../../../functions/package/inbox.ts';
import { PermanentError, RetryAfter, TransientError } from '../../../functions/package/index.ts';
import { publisher } from '../../../functions/package/relay.ts';
import type { EventMessage } from '../../../functions/package/relay.ts';
import { webOutbound } from '../../../shared/lib/web-ports.ts';
import type { Publisher } from '../../../shared/outbox/publish.ts';
import { publishedEvent } from '../../proofs/brokers/support/published-event.ts';
import { useDatabase } from '../../support/fixture.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { append, relay } from './support/outbox.ts';

const db = await useDatabase();
const ENV = { TOPIC: 'orders' };

function create(...args: Parameters<typeof publisher>): Publisher {
  const ports = { ...NODE_PORTS, outbound: webOutbound };
  return publisher(...args).createPublisher?.(ENV, ports) as Publisher;
}

/** Relays one event through a function that throws this value, and returns what the database holds about it. */
async function failWith(thrown: unknown) {
  await append(db.sql, { aggregateId: '42' });
  await relay(
    db.sql,
    create(async () => {
      throw thrown;
    }),
  );
  const { rows } = await db.pool.query<{ stored: string }>(
    `select last_error ->> 'code' as code, last_error::text as stored, quarantined_at is not null as quarantined,
       run_at >= first_failed_at + interval '20 minutes' as "waitsLong"
     from leasehold.outbox_holds`,
  );
  return rows[0];
}

test('the function gets the env, the signal, and a message that we and the CloudEvents SDK can read', async () => {
  const calls: [EventMessage, unknown][] = [];
  const event = publishedEvent({ version: 7, payloadJson: '{"exact": 9007199254740993}' });
  const { signal } = new AbortController();
  const target = create(async (...call) => calls.push(call), { source: '/shop' });
  expect(await target.publish(event, { signal })).toEqual({ outcome: 'published' });
  const [message, context] = calls[0] as [EventMessage, { env: unknown; signal: unknown }];
  expect(context.env).toBe(ENV);
  expect(context.signal).toBe(signal);
  const { id, type, payloadJson } = event;
  expect(message).toMatchObject({ id, type, aggregateType: 'order', key: '42' });
  expect(readCloudEvent(message)).toMatchObject({
    event: { id, type, source: '/shop', aggregateId: '42', version: 7, payloadJson },
  });
  expect(HTTP.toEvent({ headers: message.headers, body: message.value })).toMatchObject({ id });
});

test('a PermanentError quarantines the event, with its code and message', async () => {
  const held = await failWith(new PermanentError('No such topic.', { code: 'no_topic' }));
  expect(held).toMatchObject({ code: 'no_topic', quarantined: true });
  expect(held?.stored).toContain('No such topic.');
});

test('a RetryAfter delays the retry', async () => {
  const held = await failWith(new RetryAfter('20 min'));
  expect(held).toMatchObject({ code: 'retry_after', quarantined: false, waitsLong: true });
});

test('any RetryAfter up to a day reaches the relay unchanged', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 86_400 }), async (seconds) => {
      const target = create(() => Promise.reject(new RetryAfter(`${seconds} s`)));
      expect(await target.publish(publishedEvent(), new AbortController())).toMatchObject({
        retryAfterMs: seconds * 1000,
      });
    }),
  );
});

const refused = Object.assign(new Error('connect to kafka://app:hush@broker'), {
  code: 'ECONNREFUSED',
});
const ownCause: Error = new RangeError('hush');
ownCause.cause = ownCause;

test.each<[string, unknown]>([
  ['ECONNREFUSED', refused],
  ['ECONNREFUSED', new TypeError('hush', { cause: refused })],
  ['LibrdKafkaError:-195', { name: 'LibrdKafkaError', code: -195, message: 'hush' }],
  ['ECONNREFUSED', new AggregateError([new Error('hush'), new AggregateError([refused])], 'hush')],
  ['MESSAGE_TOO_LARGE', { code: 'PLT_KFK_PROTOCOL', apiId: 'MESSAGE_TOO_LARGE', message: 'hush' }],
  ['RangeError', ownCause],
  ['busy', new TransientError('The broker is busy.', { code: 'busy', cause: refused })],
  ['send_failed', Object.assign(new Error('hush'), { name: 'password hush', code: 'sk_hush' })],
  ['send_failed', 'hush'],
  ['send_failed', null],
])(
  'any other error is retried, and stored as %s without its secrets (%#)',
  async (code, thrown) => {
    const held = await failWith(thrown);
    expect(held).toMatchObject({ code, quarantined: false, waitsLong: false });
    expect(held?.stored).not.toContain('hush');
  },
);

test('wrong arguments are rejected at once', () => {
  expect(() => publisher({} as never)).toThrow('publisher takes a function');
  expect(() => publisher(async () => 1, { source: 'a b' })).toThrow('publisher.source must be');
});
