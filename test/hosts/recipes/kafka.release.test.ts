/** The recipe for Kafka in docs/guides/brokers.md, as its page prints it, against Apache Kafka. */
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';

import { ROOT } from '../../../infra/dev/state-folder.ts';
import { hasPeer } from '../../support/peers.ts';
import {
  createSystem,
  expectAllInOrder,
  installShop,
  POLLING,
  STOCK_JOB,
  TOPIC,
} from './support/kafka-shop.ts';
import { VERY_LONG, type System } from './support/kafka-shop.ts';

const KAFKAJS_SHOP = `
import { Kafka } from 'kafkajs';
import { leasehold } from 'leasehold/node';
import { publisher } from 'leasehold/relay';
const producer = new Kafka({ brokers: [process.env.KAFKA_BROKER] }).producer();
const toKafka = publisher(async (message) => {
  await producer.connect();
  await producer.send({ topic: 'outbox.event.' + message.aggregateType, messages: [message] });
});
await leasehold({ jobs: [], use: [toKafka] }).start();`;

const KAFKAJS_STOCK = `${STOCK_JOB}
import { Kafka } from 'kafkajs';
import { processOnce, readCloudEvent } from 'leasehold/inbox';
import { leasehold } from 'leasehold/node';
import pg from 'pg';
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
const jobs = leasehold({ jobs: [applyOrderEvent], database: pool });
await jobs.start();
const consumer = new Kafka({ brokers: [process.env.KAFKA_BROKER] }).consumer({ groupId: 'stock' });
await consumer.connect();
await consumer.subscribe({ topic: '${TOPIC}', fromBeginning: true });
await consumer.run({
  eachMessage: async ({ message }) => {
    const { event } = readCloudEvent(message);
    const { type, schemaVersion, payload, aggregateId: orderingKey } = event;
    await processOnce(pool, { consumer: 'stock', sender: 'shop', event, jobs }, (tx) =>
      jobs.enqueue(applyOrderEvent, { type, schemaVersion, payload }, { tx, orderingKey }),
    );
  },
});`;

async function readErrors({ shopDb }: System): Promise<string> {
  const { rows } = await shopDb.pool.query('select last_error from leasehold.outbox_holds');
  return JSON.stringify(rows);
}

test('the recipe has no type errors', VERY_LONG, async () => {
  const app = await installShop();
  const options =
    '--noEmit --strict --skipLibCheck --module nodenext --types node --allowImportingTsExtensions';
  const tsc = join(ROOT, 'node_modules/.bin/tsc');
  expect(await app.run(tsc, [...options.split(' '), 'shop.ts', 'stock.ts'])).toBe('');
});

describe.runIf(hasPeer('kafka'))('with Kafka', VERY_LONG, () => {
  test('a wrong password, a missing topic and a refused message are named, and nothing is lost', async () => {
    const system = await createSystem();
    const untilError = (code: string) =>
      expect.poll(() => readErrors(system), POLLING).toContain(`"code":"${code}"`);
    await system.append(1, 1);
    const stranger = system.startShop('shop.ts', { KAFKA_PASSWORD: 'hush' });
    await untilError('SASL_AUTHENTICATION_FAILED');
    expect((await readErrors(system)) + stranger.output()).not.toContain('hush');
    expect(await system.countPublished()).toBe(0);
    await stranger.stop();

    const append = `select leasehold.append_event(leasehold.new_job_id(), $1, '1', 'sent', to_jsonb(repeat('x', 5000)))`;
    for (const type of ['parcel', 'letter']) await system.shopDb.pool.query(append, [type]);
    const configEntries = [{ name: 'max.message.bytes', value: '2000' }];
    await system.broker.createTopics({ topic: 'outbox.event.letter', configEntries });
    await system.append(5, 2);
    system.startShop();
    system.startStock();
    await untilError('unknown_topic');
    await untilError('MESSAGE_TOO_LARGE');
    await expectAllInOrder(system);

    await system.broker.createTopics({ topic: 'outbox.event.parcel' });
    await expect.poll(system.countPublished, POLLING).toBe(12);
    expect(await readErrors(system)).toContain('MESSAGE_TOO_LARGE');
  });

  test('services that use KafkaJS work too', async () => {
    const files = { 'kafkajs-shop.ts': KAFKAJS_SHOP, 'kafkajs-stock.ts': KAFKAJS_STOCK };
    const system = await createSystem({ files });
    const env = { KAFKA_BROKER: system.broker.address };
    await system.append(5, 3);
    system.startShop('kafkajs-shop.ts', env);
    system.startStock('kafkajs-stock.ts', env);
    await expectAllInOrder(system);
    await expect.poll(system.countPublished, POLLING).toBe(15);
  });

  test('10,000 events are applied once and in order, while every program is killed', async () => {
    const system = await createSystem();
    const [shop, stock] = [system.startShop(), system.startStock()];
    await system.appendDuring([shop.kill, system.killBroker, stock.kill, system.restartPostgres]);
    await expectAllInOrder(system);
    // `killBroker` adds one.
    await expect.poll(system.countPublished, POLLING).toBe(10_001);
  });
});
