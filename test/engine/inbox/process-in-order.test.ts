/**
 * The strict policy with parked events. Events may arrive in any order; their effects follow the order of the versions.
 */
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';

import { processInOrder } from '../../../shared/inbox/inbox.ts';
import { useDatabase } from '../../support/fixture.ts';
import {
  appliedVersions,
  createApplied,
  orderedConsumer,
  orderEvents,
} from './support/ordered-consumer.ts';
import type { OrderEvent } from './support/ordered-consumer.ts';

const db = await useDatabase();
await createApplied(db.pool);

async function parked(): Promise<number> {
  const { rows } = await db.pool.query<{ n: number }>(
    'select count(*)::int as n from leasehold.inbox_parked',
  );
  return rows[0]?.n ?? -1;
}

function numbers(to: number): number[] {
  return Array.from({ length: to }, (_, at) => at + 1);
}

function at(events: readonly OrderEvent[], version: number): OrderEvent {
  const event = events[version - 1];
  if (event === undefined) throw new RangeError(`no version ${version}`);
  return event;
}

describe('leasehold.park_event and leasehold.parked_event', () => {
  test('S4.4 an event after a gap is parked, and applied when the missing one has been applied; boundary test (e)', async () => {
    const events = orderEvents(4);
    const { aggregateId: aggregate } = at(events, 1);
    const consumer = orderedConsumer(db.pool);
    const outcomes = [];
    for (const version of [1, 4, 3, 4, 2, 3]) {
      outcomes.push(await processInOrder(consumer, at(events, version)));
    }
    expect(outcomes).toEqual([
      { outcome: 'applied' },
      { outcome: 'parked', missingVersion: 2 },
      { outcome: 'parked', missingVersion: 2 },
      { outcome: 'parked', missingVersion: 2 },
      { outcome: 'applied' },
      { outcome: 'duplicate' },
    ]);
    expect(await appliedVersions(db.pool, { ...consumer, aggregate })).toEqual([1, 2, 3, 4]);
    expect(await parked()).toBe(0);
  });

  test('a new event with a version that was applied, as a restored sender sends it, is stale', async () => {
    const event = at(orderEvents(1), 1);
    const consumer = orderedConsumer(db.pool);
    await processInOrder(consumer, event);
    expect(await processInOrder(consumer, { ...event, id: 'new' })).toEqual({ outcome: 'stale' });
  });

  test('S4.5 with any order and any repeats, each version is applied once and in order', async () => {
    const deliveries = fc
      .integer({ min: 1, max: 7 })
      .chain((count) =>
        fc
          .tuple(
            fc.shuffledSubarray(numbers(count), { minLength: count }),
            fc.array(fc.integer({ min: 1, max: count }), { maxLength: 6 }),
          )
          .map(([order, repeats]) => ({ count, order: [...repeats, ...order] })),
      );
    await fc.assert(
      fc.property(deliveries, async ({ count, order }) => {
        const events = orderEvents(count);
        const consumer = orderedConsumer(db.pool);
        for (const version of order) await processInOrder(consumer, at(events, version));
        const { aggregateId: aggregate } = at(events, 1);
        expect(await appliedVersions(db.pool, { ...consumer, aggregate })).toEqual(numbers(count));
        expect(await parked()).toBe(0);
      }),
      { numRuns: 10 },
    );
  });

  test('S4.5 the same is true with four deliveries at a time', async () => {
    const count = 12;
    const events = orderEvents(count);
    const consumer = orderedConsumer(db.pool);
    const order = [12, 3, 7, 1, 9, 5, 2, 11, 4, 6, 10, 8, ...numbers(count)].values();
    await Promise.all(
      Array.from({ length: 4 }, async () => {
        for (const version of order) await processInOrder(consumer, at(events, version));
      }),
    );
    const { aggregateId: aggregate } = at(events, 1);
    expect(await appliedVersions(db.pool, { ...consumer, aggregate })).toEqual(numbers(count));
    expect(await parked()).toBe(0);
  });

  test('S4.5 if a consumer dies before it applies the parked events, the next delivery applies them', async () => {
    const events = orderEvents(3);
    const consumer = orderedConsumer(db.pool);
    await processInOrder(consumer, at(events, 2));
    await processInOrder(consumer, at(events, 3));
    await consumer.apply(at(events, 1)); // the consumer dies here, before the acknowledgement
    expect(await processInOrder(consumer, at(events, 1))).toEqual({ outcome: 'duplicate' });
    const { aggregateId: aggregate } = at(events, 1);
    expect(await appliedVersions(db.pool, { ...consumer, aggregate })).toEqual([1, 2, 3]);
  });

  test('an event is applied at once if the missing one was applied just before the parking', async () => {
    const events = orderEvents(2);
    const other = orderedConsumer(db.pool);
    const consumer = orderedConsumer(db.pool, { consumer: other.consumer });
    let meanwhile = async (): Promise<unknown> => await processInOrder(other, at(events, 1));
    const apply = async (event: OrderEvent): ReturnType<typeof consumer.apply> => {
      const end = await consumer.apply(event);
      if (end.outcome === 'gap') await meanwhile();
      meanwhile = () => Promise.resolve();
      return end;
    };
    expect(await processInOrder({ ...consumer, apply }, at(events, 2))).toEqual({
      outcome: 'applied',
    });
    const { aggregateId: aggregate } = at(events, 1);
    expect(await appliedVersions(db.pool, { ...consumer, aggregate })).toEqual([1, 2]);
    expect(await parked()).toBe(0);
    const { rows } = await db.pool.query<{ missing: string | null }>(
      `select leasehold.park_event($1, 'x', 'order', $2, 3, '{}', 'shop') as missing`,
      [consumer.consumer, aggregate],
    );
    expect(rows).toEqual([{ missing: null }]);
    expect(await parked()).toBe(0);
  });

  test('two senders can have aggregates with the same name', async () => {
    const events = orderEvents(2);
    const shop = orderedConsumer(db.pool, { consumer: 'both', sender: 'shop' });
    const bank = orderedConsumer(db.pool, { consumer: 'both', sender: 'bank' });
    await processInOrder(shop, at(events, 2));
    expect(await processInOrder(bank, at(events, 1))).toEqual({ outcome: 'applied' });
    expect(await parked()).toBe(1);
    expect(await processInOrder(shop, at(events, 1))).toEqual({ outcome: 'applied' });
    const { aggregateId: aggregate } = at(events, 1);
    expect(await appliedVersions(db.pool, { consumer: 'both', aggregate })).toEqual([1, 1, 2]);
    expect(await parked()).toBe(0);
  });

  test.each<[string, unknown[], string]>([
    ['no version', ['c', 'id', 'order', '1', null, {}], 'version: '],
    ['no aggregate', ['c', 'id', 'order', null, 2, {}], 'version: '],
    ['no event', ['c', 'id', 'order', '1', 2, null], 'event: '],
    ['no consumer', ['', 'id', 'order', '1', 2, {}], 'consumer: '],
    ['an id of 10 KB', ['c', 'x'.repeat(10_240), 'order', '1', 2, {}], 'event_id: '],
  ])('parking with %s is refused by name', async (_what, values, start) => {
    await expect(
      db.pool.query('select leasehold.park_event($1, $2, $3, $4, $5, $6)', values),
    ).rejects.toMatchObject({
      code: 'LH001',
      message: expect.stringMatching(`^${start}`) as string,
    });
  });
});
