/** The service that gets the shop's events. It is our own inbox on a database of its own, written as docs/guides/outbox.md shows. */
import { randomBytes } from 'node:crypto';
import { afterAll, beforeAll, beforeEach, expect } from 'vitest';

import { processOnce, receiveSignedEvent } from '../../../functions/package/inbox.ts';
import type { ReceivedEvent } from '../../../functions/package/inbox.ts';
import { createTestDatabase, type OwnDatabase } from '../../support/database.ts';
import { serveFetch, type LoopbackServer } from '../../support/loopback-server.ts';
import type { OrderChange } from '../acceptance/app/shop.ts';
import { POLLING, type Shop } from './deploy.ts';

/** One request of the relay. */
export interface Delivery {
  readonly order: string;
  /** `<order>/<version>` */
  readonly name: string;
  /** Whether the same event has come before. */
  readonly isRepeat: boolean;
  /** When it arrived, in milliseconds since 1970. */
  readonly at: number;
  /** Fires if the relay hangs up. */
  readonly signal: AbortSignal;
}

/** Stands between the network and the inbox. `apply` commits the event's effect, and returns the usual response. */
type Interceptor = (delivery: Delivery, apply: () => Promise<Response>) => Promise<Response>;

/** How many events each order has. */
export type Counts = Readonly<Record<string, number>>;

export type Receiver = ReturnType<typeof useReceiver>;

/** Starts a receiver for the tests of this `describe`. Each test begins without deliveries, effects or an interceptor. */
export function useReceiver() {
  const key = `whsec_${randomBytes(32).toString('base64')}`;
  const deliveries: Delivery[] = [];
  let intercept: Interceptor;
  let db: OwnDatabase;
  let server: LoopbackServer;

  const consume = (event: ReceivedEvent) =>
    processOnce(db.pool, { consumer: 'stock', sender: 'shop', event }, async (tx) => {
      const text = 'insert into public.effects (order_id, version) values ($1, $2)';
      await tx.query(text, [event.aggregateId, event.version]);
    });
  const handle = async (request: Request): Promise<Response> => {
    const received = await receiveSignedEvent(request, key);
    if (received.outcome === 'rejected')
      return new Response(received.reason, { status: received.status });
    const { event } = received;
    const order = String(event.aggregateId);
    const name = `${order}/${event.version}`;
    const isRepeat = deliveries.some((earlier) => earlier.name === name);
    const delivery = { order, name, isRepeat, at: Date.now(), signal: request.signal };
    deliveries.push(delivery);
    return await intercept(delivery, async () => {
      await consume(event);
      return new Response(null, { status: 204 });
    });
  };

  beforeAll(async () => {
    [db, server] = await Promise.all([createTestDatabase({ clock: 'real' }), serveFetch(handle)]);
    await db.pool.query(
      'create table public.effects (id serial primary key, order_id text, version int)',
    );
  });
  beforeEach(async () => {
    deliveries.length = 0;
    intercept = (_, apply) => apply();
    await db.pool.query('delete from public.effects');
  });
  afterAll(() => server.close().then(() => db.drop()));

  return {
    /** Makes the shop send its events here. */
    get variables() {
      return { EVENTS_URL: server.url('/events'), EVENTS_KEY: key };
    },
    /** In the order of their arrival. */
    deliveries: deliveries as readonly Delivery[],
    /** The names of the deliveries that brought an event again. */
    repeats: () => deliveries.filter(({ isRepeat }) => isRepeat).map(({ name }) => name),
    /** Applies an event that came through a broker. */
    consume,
    intercept: (interceptor: Interceptor) => void (intercept = interceptor),
    /** These deliveries hang before they are applied, until `release`. */
    hold: (isHeld: (delivery: Delivery) => boolean) => {
      const { promise: released, resolve: release } = Promise.withResolvers<void>();
      const held: Delivery[] = [];
      intercept = async (delivery, apply) => {
        if (isHeld(delivery)) {
          held.push(delivery);
          await released;
        }
        return await apply();
      };
      const untilCount = (count: number) =>
        expect.poll(() => held.length, POLLING).toBeGreaterThanOrEqual(count);
      return { held, release, untilCount };
    },
    /** The versions that each order has had applied, in the order of their effects. */
    effects: async (): Promise<Record<string, number[]>> => {
      const { rows } = await db.pool.query<{ order_id: string; versions: number[] }>(
        'select order_id, array_agg(version order by id) as versions from public.effects group by 1',
      );
      return Object.fromEntries(rows.map((row) => [row.order_id, row.versions]));
    },
  };
}

/** `count` orders named `name-0`, `name-1` and so on, with `events` events each. */
export function manyOrders(name: string, count: number, events = 1): Counts {
  return Object.fromEntries(Array.from({ length: count }, (_, at) => [`${name}-${at}`, events]));
}

/** Makes the shop publish up to 1,000 events in one request and one commit. */
export async function publish(
  { host }: Shop,
  counts: Counts,
  more: Pick<OrderChange, 'txUrl'> = {},
): Promise<void> {
  const changes = Object.entries(counts).flatMap(([order, length]) =>
    Array.from({ length }, (): OrderChange => ({ order, ...more })),
  );
  const body = JSON.stringify(changes);
  const response = await fetch(`${host.url}/events`, { method: 'POST', body });
  const text = await response.text();
  if (!response.ok) throw new Error(`The shop said ${response.status}: ${text}`);
}

/** Waits until the shop's outbox is empty. */
export async function untilRelayed(shop: Shop, timeout = POLLING.timeout): Promise<void> {
  const pending = () => shop.select('select count(*)::int from leasehold.outbox_pending');
  await expect.poll(pending, { ...POLLING, timeout }).toEqual([0]);
}

/** Waits until the outbox is empty. Then exactly these events must have had their effects, once each and in order. */
export async function expectApplied(
  shop: Shop,
  receiver: Receiver,
  counts: Counts,
  timeout?: number,
): Promise<void> {
  await untilRelayed(shop, timeout);
  const versions = Object.entries(counts).map(
    ([order, length]) => [order, Array.from({ length }, (_, at) => at + 1)] as const,
  );
  expect(await receiver.effects()).toEqual(Object.fromEntries(versions));
}

/** How many attempts the published events of these orders have lost. */
export async function countFailedSends(shop: Shop, prefix: string): Promise<number | undefined> {
  const [count] = await shop.select<number>(
    `select sum(p.attempts - 1)::int from leasehold.outbox_published p
     join leasehold.outbox_events e on e.id = p.event_id where starts_with(e.aggregate_id, $1)`,
    prefix,
  );
  return count;
}
