import type pg from 'pg';
import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';

export interface OrderEvent {
  readonly type: string;
  readonly aggregateId: string;
  readonly schemaVersion: number | undefined;
  readonly payload: unknown;
}

/**
 * Defines the job that applies one event of an order to the stock. If we can't read the event, the job dies, so that a person
 * sees it, and can retry it after a deploy. If the consumer threw instead, the broker would deliver the event for ever.
 */
export function defineReserveStock(pool: pg.Pool) {
  return defineJob({
    type: 'stock.reserve',
    schema: unchecked<OrderEvent>(),
    run: async ({ payload: event }, { finish }) => {
      if (event.schemaVersion !== 1) {
        throw new PermanentError(`Can't read version ${event.schemaVersion} of ${event.type}.`);
      }
      await finish(pool, (tx) => reserveStock(tx, event)); // commits together with the job
    },
  });
}

async function reserveStock(tx: pg.PoolClient, event: OrderEvent): Promise<void> {
  const payload = event.payload as { readonly sku?: string; readonly quantity: number };
  switch (event.type) {
    case 'order.placed':
      await tx.query(
        'insert into reservations (order_id, sku, quantity, changes) values ($1, $2, $3, 1)',
        [event.aggregateId, payload.sku, payload.quantity],
      );
      return await addToStock(tx, event.aggregateId, payload.quantity);
    case 'order.changed': {
      const { rows } = await tx.query<{ quantity: number }>(
        'select quantity from reservations where order_id = $1 for update',
        [event.aggregateId],
      );
      const before = rows[0]?.quantity ?? 0;
      await tx.query(
        'update reservations set quantity = $2, changes = changes + 1 where order_id = $1',
        [event.aggregateId, payload.quantity],
      );
      return await addToStock(tx, event.aggregateId, payload.quantity - before);
    }
    default: // nothing to do
  }
}

async function addToStock(tx: pg.PoolClient, orderId: string, more: number): Promise<void> {
  await tx.query(
    `insert into stock as s (sku, reserved)
     select r.sku, $2 from reservations r where r.order_id = $1
     on conflict (sku) do update set reserved = s.reserved + excluded.reserved`,
    [orderId, more],
  );
}
