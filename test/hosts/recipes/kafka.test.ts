/**
 * The recipes for Kafka and Debezium in docs/guides/brokers.md, as the page prints them, against
 * Apache Kafka and Kafka Connect. The release group has the faults.
 */
import { expect, test } from 'vitest';

import { hasPeer } from '../../support/peers.ts';
import {
  createSystem,
  expectAllInOrder,
  POLLING,
  TOPIC,
  VERY_LONG,
  type System,
} from './support/kafka-shop.ts';

/** Prints each message of the topic, as a consumer reads it. */
const READER = `
import { Consumer } from '@platformatic/kafka';
import { readCloudEvent } from 'leasehold/inbox';
import { connection } from './kafka.ts';
const consumer = new Consumer({ ...connection, clientId: 'reader', groupId: 'reader' });
const options = { topics: ['${TOPIC}'], mode: 'earliest', autocommit: false };
for await (const message of await consumer.consume(options)) {
  const { partition, key } = message;
  console.log(JSON.stringify({ partition, key: String(key), ...readCloudEvent(message) }));
}`;

const traceparent = '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01';
const EVENTS = [
  { aggregateId: 'Zoë 🛒 50%25', payloadJson: '{"名前": "\\"é\\" 🛒"}', headers: { traceparent } },
  { aggregateId: '007', payloadJson: '12345678901234567890.10' },
  { aggregateId: 'large', payloadJson: JSON.stringify('x'.repeat(500_000)) },
  { aggregateId: 'true', payloadJson: 'null' },
  { aggregateId: '{"none": 1}', payloadJson: undefined },
];
const OCCURRED_AT = '2026-03-01T12:00:00.123Z';

async function appendEvents({ shopDb }: System, version: number) {
  const appended = [];
  for (const { aggregateId, payloadJson, headers = {} } of EVENTS) {
    const { rows } = await shopDb.pool.query(
      `select event_id from leasehold.append_event(leasehold.new_job_id(), 'order', $1, 'order.noted', $2,
         p_schema_version => 3, p_headers => $3, p_occurred_at => $4)`,
      [aggregateId, payloadJson, headers, OCCURRED_AT],
    );
    appended.push({
      id: rows[0].event_id,
      type: 'order.noted',
      aggregateType: 'order',
      aggregateId,
      version,
      schemaVersion: 3,
      payloadJson,
      payload: payloadJson && JSON.parse(payloadJson),
      ...headers,
    });
  }
  return appended;
}

test.runIf(hasPeer('kafka') && hasPeer('debezium'))(
  'S4.10 a consumer reads the same event from `publisher` and from Debezium, and applies it once',
  VERY_LONG,
  async () => {
    const system = await createSystem({ files: { 'reader.js': READER } });
    const connect = await system.createConnect();
    const reader = system.startStock('reader.js');
    // The last line may be incomplete.
    const readMessages = () =>
      (reader.output().match(/^\{"partition".*\}\n/gm) ?? []).map((line) => JSON.parse(line));
    const findCopies = (id: string, source: string) =>
      readMessages().filter(({ event }) => event?.id === id && event.source === source);
    const untilRead = (events: readonly { id: string }[], source: string) =>
      expect.poll(() => events.filter(({ id }) => !findCopies(id, source)[0]), POLLING).toEqual([]);

    // Debezium sends these in its snapshot, and the next ones from the log.
    const older = await appendEvents(system, 1);
    connect.start();
    system.startShop();
    await untilRead(older, '/shop');
    const events = [...older, ...(await appendEvents(system, 2))];
    for (const source of ['/leasehold', '/shop']) await untilRead(events, source);
    for (const expected of events) {
      const [published] = findCopies(expected.id, '/leasehold');
      const [captured] = findCopies(expected.id, '/shop');
      for (const { key, event } of [published, captured]) {
        const { source: _, occurredAt, ...rest } = event;
        expect(rest).toEqual(expected);
        expect(new Date(occurredAt).toISOString()).toBe(OCCURRED_AT);
        expect(key).toBe(expected.aggregateId);
      }
      expect(captured.partition).toBe(published.partition);
    }
    await reader.stop();

    await system.broker.send(TOPIC, { key: '1', value: 'This is no event.' });
    await system.append(3, 3);
    await system.shopDb.pool.query(
      `select leasehold.append_event(leasehold.new_job_id(), 'order', 'new', 'order.placed', '{}', p_schema_version => 2)`,
    );
    const stock = system.startStock();
    await expectAllInOrder(system);
    expect(stock.output()).toContain('Not an event');
    const inbox = `select count(*)::int as repeated,
        jsonb_path_query_first(leasehold.problems(), '$.problems[*] ? (@.kind == "dead").count') as dead
      from leasehold.inbox_events where duplicates > 0`;
    await expect
      .poll(async () => (await system.stockDb.pool.query(inbox)).rows, POLLING)
      .toEqual([{ repeated: events.length + 10, dead: 1 }]);
  },
);
