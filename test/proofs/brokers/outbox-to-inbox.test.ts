/** From an order to its stock over a real broker, with the relay and the example consumer of this project. */
import { fork } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { AckPolicy } from '@nats-io/jetstream';
import type { JetStreamManager } from '@nats-io/jetstream';
import { nanos } from '@nats-io/nats-core';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';

import { consumeOrders, type ConsumeOrders } from '../../../docs/examples/orders/consume-orders.ts';
import { defineReserveStock } from '../../../docs/examples/orders/reserve-stock.ts';
import { changeQuantity, placeOrder } from '../../../docs/examples/orders/place-orders.ts';
import type { Shop } from '../../../docs/examples/orders/place-orders.ts';
import { createTables } from '../../../docs/examples/orders/tables.ts';
import { tally } from '../../../docs/examples/orders/tally.ts';
import { createNatsPublisher } from '../../../functions/extensions/nats.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { Publisher } from '../../../shared/outbox/publish.ts';
import {
  expireShards,
  makeHoldsDue,
  pendingCount,
  relay,
} from '../../engine/outbox/support/outbox.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { OwnDatabase } from '../../support/database.ts';
import { kill } from '../../support/processes.ts';
import { startBroker, stored } from './support/broker.ts';
import type { Broker } from './support/broker.ts';
import { withBroker } from './support/with-broker.ts';

const STREAM = 'EVENTS';
/** Longer than a test, so that a slow consumer gets no event twice. */
const ACKNOWLEDGE_WITHIN_MS = 60_000;

withBroker('orders over NATS', () => {
  let db: OwnDatabase;
  let broker: Broker;
  let manager: JetStreamManager;
  let publisher: Publisher;
  let shop: Shop;
  let inventory: Pick<ConsumeOrders, 'jobs' | 'reserveStock'>;
  const children = new Set<ChildProcess>();
  beforeAll(async () => {
    db = await createTestDatabase({ clock: 'running' });
    await createTables(db.pool);
    shop = { jobs: leasehold({ jobs: [], database: db.pool }), pool: db.pool };
    const reserveStock = defineReserveStock(db.pool);
    inventory = { reserveStock, jobs: leasehold({ jobs: [reserveStock], database: db.pool }) };
    broker = await startBroker();
    publisher = createNatsPublisher({
      connect: () => broker.connect(),
      prefix: 'events',
      source: '/orders',
    });
  });
  beforeEach(async () => {
    await db.pool.query(`truncate orders, stock, reservations, leasehold.outbox_events,
      leasehold.outbox_pending, leasehold.outbox_published, leasehold.outbox_holds, leasehold.aggregates,
      leasehold.inbox_events, leasehold.inbox_versions, leasehold.inbox_parked`);
    manager = await broker.manage();
    await manager.streams.delete(STREAM).catch(() => false);
    await manager.streams.add({ name: STREAM, subjects: ['events.>'] });
    await addConsumer('inventory');
  });
  afterAll(async () => {
    for (const child of children) child.kill('SIGKILL');
    await publisher.close?.();
    await broker.close();
    await db.drop();
  });

  async function addConsumer(durable: string): Promise<void> {
    await manager.consumers.add(STREAM, {
      durable_name: durable,
      ack_policy: AckPolicy.Explicit,
      ack_wait: nanos(ACKNOWLEDGE_WITHIN_MS),
    });
  }

  /** Makes the broker give up on the acknowledgements of a killed consumer. */
  async function redeliverSoon(): Promise<void> {
    await manager.consumers.update(STREAM, 'inventory', { ack_wait: nanos(500) });
  }

  /** A consumer in this process. It stops after this number of committed deliveries. */
  async function consume(deliveries: number): Promise<string[]> {
    const stop = new AbortController();
    const outcomes: string[] = [];
    await consumeOrders({
      connection: await broker.connect(),
      pool: db.pool,
      ...inventory,
      stream: STREAM,
      durable: 'inventory',
      consumer: 'inventory',
      signal: stop.signal,
      committed: (_event, { outcome }) => {
        outcomes.push(outcome);
        if (outcomes.length === deliveries) stop.abort();
      },
    });
    return outcomes;
  }

  interface Committed {
    readonly id: string;
    readonly outcome: string;
  }

  function consumerProcess({ durable = 'inventory', hold = false } = {}): {
    child: ChildProcess;
    next(): Promise<Committed>;
  } {
    const file = fileURLToPath(new URL('./support/consumer-process.ts', import.meta.url));
    const args = [db.pgUrl, broker.server.address, durable, hold ? 'hold' : ''];
    const child = fork(file, args, {
      execArgv: ['--experimental-strip-types', '--no-warnings'],
    });
    children.add(child);
    return {
      child,
      next: async () => ((await once(child, 'message')) as [Committed])[0],
    };
  }

  test('S4.1 S4.5 each order changes the stock once, and an order that was rolled back is never sent; boundary test (a)', async () => {
    for (let at = 1; at <= 10; at += 1) {
      await placeOrder(shop, { id: `order-${at}`, sku: 'lamp', quantity: at });
      await changeQuantity(shop, `order-${at}`, at + 1);
    }
    await expect(
      placeOrder(shop, { id: 'order-x', sku: 'lamp', quantity: 2 ** 40 }),
    ).rejects.toThrow('out of range');
    expect(await relay(db.sql, publisher)).toMatchObject({ published: 20, failed: 0 });
    expect(await consume(20)).toEqual(Array<string>(20).fill('applied'));
    expect(await reserveAndTally()).toEqual({
      orders: 10,
      events: 20,
      published: 20,
      applied: 20,
      duplicates: 0,
      wrong: 0,
      stockIsRight: true,
    });
  });

  test('S4.3 broker down: events are published later, in order and once; boundary test (b)', async () => {
    await placeOrder(shop, { id: 'order-1', sku: 'lamp', quantity: 1 });
    await changeQuantity(shop, 'order-1', 5);
    await placeOrder(shop, { id: 'order-2', sku: 'teapot', quantity: 2 });
    await broker.server.stop();
    const down = await relay(db.sql, publisher);
    expect(down).toMatchObject({ published: 0, quarantined: 0 });
    expect(await pendingCount(db.pool)).toBe(3);
    await broker.server.restart();
    await expireShards(db.pool);
    for (let published = 0; published < 3;) {
      await makeHoldsDue(db.pool);
      published += (await relay(db.sql, publisher)).published;
    }
    manager = await broker.manage();
    const versions = (await stored(manager, STREAM))
      .filter(({ headers }) => headers['ce-aggregateid'] === 'order-1')
      .map(({ headers }) => headers['ce-aggregateversion']);
    expect(versions).toEqual(['1', '2']);
    expect(await consume(3)).toEqual(['applied', 'applied', 'applied']);
    expect(await reserveAndTally()).toMatchObject({ applied: 3, wrong: 0, stockIsRight: true });
  });

  test('S4.3 relay crashes before the mark: the event is sent again with the same id and has no second effect; boundary test (c)', async () => {
    // The stream normally drops duplicates. Without that, the repeated event reaches the consumer.
    await manager.streams.update(STREAM, { duplicate_window: nanos(100) });
    await placeOrder(shop, { id: 'order-1', sku: 'lamp', quantity: 1 });
    const crashing: Publisher = {
      publish: async (event, options) => {
        await publisher.publish(event, options);
        throw new Error('crashed before the mark');
      },
    };
    await relay(db.sql, crashing);
    await new Promise((resolve) => setTimeout(resolve, 150)); // the window for duplicates ends by the clock of NATS
    await expireShards(db.pool);
    await makeHoldsDue(db.pool);
    expect(await relay(db.sql, publisher)).toMatchObject({ published: 1 });
    const messages = await stored(manager, STREAM);
    expect(messages).toHaveLength(2);
    expect(new Set(messages.map(({ headers }) => headers['ce-id'])).size).toBe(1);
    expect((await consume(2)).toSorted()).toEqual(['applied', 'duplicate']);
    expect(await reserveAndTally()).toMatchObject({
      applied: 1,
      duplicates: 1,
      stockIsRight: true,
    });
  });

  test('S4.5 consumer killed before the acknowledgement: the event comes again and has no second effect', async () => {
    await placeOrder(shop, { id: 'order-1', sku: 'lamp', quantity: 3 });
    await relay(db.sql, publisher);
    const held = consumerProcess({ hold: true });
    const first = await held.next();
    expect(first.outcome).toBe('applied');
    await kill(held.child);
    expect(await manager.consumers.info(STREAM, 'inventory')).toMatchObject({ num_ack_pending: 1 });
    await redeliverSoon();
    const second = consumerProcess();
    expect(await second.next()).toEqual({ id: first.id, outcome: 'duplicate' });
    await untilAcknowledged();
    await kill(second.child);
    expect(await reserveAndTally()).toMatchObject({
      applied: 1,
      duplicates: 1,
      stockIsRight: true,
    });
  });

  test('S4.5 the same event delivered to two consumers at once has one effect; boundary test (d)', async () => {
    await addConsumer('inventory-too');
    const both = ['inventory', 'inventory-too'].map((durable) => consumerProcess({ durable }));
    const deliveries = both.map(({ next }) => next());
    await placeOrder(shop, { id: 'order-1', sku: 'lamp', quantity: 3 });
    await relay(db.sql, publisher);
    const [one, other] = await Promise.all(deliveries);
    expect(one?.id).toBe(other?.id);
    expect(new Set([one?.outcome, other?.outcome])).toEqual(new Set(['applied', 'duplicate']));
    await Promise.all(both.map(({ child }) => kill(child)));
    expect(await reserveAndTally()).toMatchObject({
      applied: 1,
      duplicates: 1,
      stockIsRight: true,
    });
  });

  test('nothing is lost when the broker stops and starts again while a consumer is connected', async () => {
    for (let at = 1; at <= 5; at += 1) {
      await placeOrder(shop, { id: `order-${at}`, sku: 'lamp', quantity: at });
    }
    await relay(db.sql, publisher);
    const consumer = consumerProcess({ hold: true }); // never acknowledges anything
    await consumer.next();
    await broker.server.kill();
    await kill(consumer.child);
    await broker.server.restart();
    await placeOrder(shop, { id: 'order-6', sku: 'lamp', quantity: 6 });
    await relay(db.sql, publisher);
    manager = await broker.manage();
    await redeliverSoon();
    const late = consumerProcess();
    await untilApplied(6);
    await kill(late.child);
    expect(await reserveAndTally()).toMatchObject({ applied: 6, wrong: 0, stockIsRight: true });
  });

  test('an unknown schema version is acknowledged, and its job dies visibly; boundary test (f)', async () => {
    await db.pool.query(
      `select leasehold.append_event(leasehold.new_job_id(), 'order', 'order-v2', 'order.placed', '{}', p_schema_version => 2)`,
    );
    await relay(db.sql, publisher);
    expect(await consume(1)).toEqual(['applied']);
    await untilAcknowledged();
    await inventory.jobs.runDue();
    const { rows } = await db.pool.query<{ problems: unknown }>(
      `select leasehold.problems() -> 'problems' as problems`,
    );
    expect(rows[0]?.problems).toContainEqual(expect.objectContaining({ kind: 'dead', count: 1 }));
  });

  async function reserveAndTally() {
    await inventory.jobs.runDue();
    return await tally(db.pool);
  }

  async function until(holds: () => Promise<boolean>): Promise<void> {
    while (!(await holds())) await new Promise((resolve) => setTimeout(resolve, 20));
  }

  async function untilApplied(count: number): Promise<void> {
    await until(async () => (await tally(db.pool)).applied === count);
  }

  async function untilAcknowledged(): Promise<void> {
    await until(
      async () => (await manager.consumers.info(STREAM, 'inventory')).num_ack_pending === 0,
    );
  }
});
