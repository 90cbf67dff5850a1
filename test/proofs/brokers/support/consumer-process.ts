/**
 * The inventory of the example as a process that a test can kill at a known point. It reports `applied` or `duplicate`
 * to its parent after each commit. With the option to hold, it never acknowledges a message. It only adds jobs, which the test runs.
 */
import { connect } from '@nats-io/transport-node';
import pg from 'pg';
import { consumeOrders } from '../../../../docs/examples/orders/consume-orders.ts';
import { defineReserveStock } from '../../../../docs/examples/orders/reserve-stock.ts';
import { leasehold } from '../../../../functions/package/node.ts';

const [url = '', address = '', durable = '', hold = ''] = process.argv.slice(2);
const connection = await connect({ servers: address });
const pool = new pg.Pool({ connectionString: url });
const reserveStock = defineReserveStock(pool);
await consumeOrders({
  connection,
  pool,
  jobs: leasehold({ jobs: [reserveStock], database: pool }),
  reserveStock,
  stream: 'EVENTS',
  durable,
  consumer: 'inventory',
  signal: new AbortController().signal,
  committed: async (event, { outcome }) => {
    process.send?.({ id: event.id, outcome });
    if (hold === 'hold') await new Promise(() => undefined);
  },
});
