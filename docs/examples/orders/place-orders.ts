import type pg from 'pg';
import { defineEvent, unchecked } from '../../../functions/package/index.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';

export interface Shop {
  readonly jobs: NodeJobs;
  readonly pool: pg.Pool;
}

export interface Order {
  readonly id: string;
  readonly sku: string;
  readonly quantity: number;
}

/** With `outbox`, an event goes to other services. Those about one order arrive in order. */
const outbox = { aggregateType: 'order', aggregateId: ({ id }: Pick<Order, 'id'>) => id };
const orderPlaced = defineEvent({ type: 'order.placed', schema: unchecked<Order>(), outbox });
const orderChanged = defineEvent({
  type: 'order.changed',
  schema: unchecked<Omit<Order, 'sku'>>(),
  outbox,
});

/** Saves an order and its event in one transaction, so that both are saved or neither. Returns false if the order exists. */
export async function placeOrder({ jobs, pool }: Shop, order: Order): Promise<boolean> {
  const { id, sku, quantity } = order;
  return await jobs.transaction(pool, async (tx) => {
    const placed = await tx.query(
      `insert into orders (id, sku, quantity, state) values ($1, $2, $3, 'placed') on conflict do nothing`,
      [id, sku, quantity],
    );
    if (placed.rowCount === 0) return false; // an earlier run of the service has placed it
    await jobs.publish(orderPlaced, { id, sku, quantity }, { tx });
    return true;
  });
}

/** Changes an order once, together with its event. Returns false if it was changed before. */
export async function changeQuantity(
  { jobs, pool }: Shop,
  id: string,
  quantity: number,
): Promise<boolean> {
  return await jobs.transaction(pool, async (tx) => {
    const changed = await tx.query(
      `update orders set quantity = $2, state = 'changed' where id = $1 and state = 'placed'`,
      [id, quantity],
    );
    if (changed.rowCount === 0) return false;
    await jobs.publish(orderChanged, { id, quantity }, { tx });
    return true;
  });
}
