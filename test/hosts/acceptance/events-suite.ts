/**
 * The promises of the outbox, on every host. Nothing else happens in the shop, and no test fires the cron, so only an event's own
 * wake-ups can move it. `events.release.test.ts` has the cases that wait for a lease or a watchdog, and the full sizes.
 */
import { describe, expect, onTestFinished, test } from 'vitest';

import { readCloudEvent } from '../../../functions/package/inbox.ts';
import { startBroker, stored } from '../../proofs/brokers/support/broker.ts';
import { withBroker } from '../../proofs/brokers/support/with-broker.ts';
import { openTransaction, POLLING, type DeploySettings, type Shop } from '../support/deploy.ts';
import { countFailedSends, expectApplied, manyOrders, publish } from '../support/receiver.ts';
import { untilRelayed, useReceiver, type Counts, type Receiver } from '../support/receiver.ts';

type Deploy = (settings: DeploySettings) => Promise<Shop>;

export function eventsSuite(deploy: Deploy): void {
  describe('events', () => {
    const receiver = useReceiver();
    const toUrl = () => deploy({ variables: receiver.variables });

    test("an event leaves when the app's transaction commits, and never if it rolls back", async () => {
      const shop = await toUrl();
      for (const end of ['rollback', 'commit']) {
        const { client, txUrl } = await openTransaction(shop.db);
        await publish(shop, { [end]: 1 }, { txUrl });
        await client.query(end);
      }
      await expectApplied(shop, receiver, { commit: 1 });
      expect(receiver.repeats()).toEqual([]);
    });

    test('events arrive in order and have one effect each, although a response is lost', async () => {
      const shop = await toUrl();
      receiver.intercept(async ({ name, isRepeat }, apply) => {
        const response = await apply();
        return name === 'order-1/2' && !isRepeat ? new Response(null, { status: 502 }) : response;
      });
      for (let round = 0; round < 4; round += 1) await publish(shop, manyOrders('order', 3));
      await expectApplied(shop, receiver, manyOrders('order', 3, 4));
      expect(receiver.repeats()).toEqual(['order-1/2']);
    });

    test('an event comes again when Retry-After has passed, and not before', async () => {
      const shop = await toUrl();
      const busy = { status: 429, headers: { 'retry-after': '2' } };
      receiver.intercept(async ({ isRepeat }, apply) =>
        isRepeat ? await apply() : new Response(null, busy),
      );
      await publish(shop, { limited: 1 });
      await expectApplied(shop, receiver, { limited: 1 });
      const [first, second] = receiver.deliveries.map(({ at }) => at);
      expect(Number(second) - Number(first)).toBeGreaterThanOrEqual(2000);
    });

    test('events that are delivered while the database is away are not sent again', async () => {
      const shop = await toUrl();
      const { proxy } = shop;
      const held = receiver.hold(({ name }) => name === 'outage/3');
      await publish(shop, { outage: 6 });
      await held.untilCount(1);
      proxy.setAway(true);
      const before = proxy.connections();
      held.release();
      await expect.poll(() => proxy.connections(), POLLING).toBeGreaterThanOrEqual(before + 3);
      proxy.setAway(false);
      await expectApplied(shop, receiver, { outage: 6 });
      expect(receiver.repeats()).toEqual([]);
    });

    withBroker('to NATS', () => {
      test('the events of concurrent requests arrive in order, and no send fails', async () => {
        const broker = await startBroker();
        onTestFinished(() => broker.close());
        const manager = await broker.manage();
        await manager.streams.add({ name: 'EVENTS', subjects: ['events.>'] });
        const shop = await deploy({ variables: { NATS_URL: broker.server.webSocketUrl } });
        // Each request starts a pass of its own, so passes begin and end while others send.
        const orders = Object.keys(manyOrders('nats', 5));
        await Promise.all(
          orders.map(async (order) => {
            for (let round = 0; round < 3; round += 1) await publish(shop, { [order]: 2 });
          }),
        );
        await untilRelayed(shop);

        for (const { headers, text } of await stored(manager, 'EVENTS')) {
          const read = readCloudEvent({ header: (name) => headers[name], body: text });
          if (read.outcome === 'event') await receiver.consume(read.event);
        }
        await expectApplied(shop, receiver, manyOrders('nats', 5, 6));
        expect(await countFailedSends(shop, 'nats')).toBe(0);
      });
    });
  });
}

/** A backlog of `size` events. `deploy` fails the test if the relay runs into a limit of its host. */
export function backlogTest(deploy: Deploy, receiver: Receiver, size: number): void {
  const timeout = POLLING.timeout + 200 * size;
  test.for<[string, Counts]>([
    ['one aggregate', { long: size }],
    [`${size} aggregates`, manyOrders('wide', size)],
  ])(
    `${size} events of %s arrive, and none is sent twice`,
    { timeout: timeout + 30_000 },
    async ([, counts]) => {
      const shop = await deploy({ variables: receiver.variables });
      await publish(shop, counts);
      await expectApplied(shop, receiver, counts, timeout);
      expect(receiver.repeats()).toEqual([]);
    },
  );
}

export function neighboursTest(deploy: Deploy, receiver: Receiver): void {
  test('S4.7 while ten aggregates hang, the others arrive before those requests time out', async () => {
    const shop = await deploy({ variables: receiver.variables });
    const [hanging, others] = [manyOrders('hanging', 10), manyOrders('other', 32)];
    const { held, release, untilCount } = receiver.hold(({ order }) => order in hanging);
    await publish(shop, hanging);
    await untilCount(10);

    const publishedAt = new Map<string, number>();
    for (const order of Object.keys(others)) {
      publishedAt.set(order, Date.now());
      await publish(shop, { [order]: 1 });
    }
    const arrived = () => receiver.deliveries.filter(({ order }) => order in others);
    await expect.poll(() => arrived().length, POLLING).toBe(32);
    const delays = arrived().map(({ order, at }) => at - Number(publishedAt.get(order)));
    const medianMs = delays.toSorted((one, other) => one - other)[16];
    process.stdout.write(`Beside ten hanging aggregates, the median delay was ${medianMs} ms.\n`);
    expect(held.filter(({ signal }) => signal.aborted).map(({ name }) => name)).toEqual([]);

    release();
    await expectApplied(shop, receiver, { ...hanging, ...others });
    expect(receiver.repeats()).toEqual([]);
  });
}
