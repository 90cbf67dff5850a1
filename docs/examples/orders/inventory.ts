/** The inventory service. It reserves stock when it receives the events of an order. */
import { connect } from '@nats-io/transport-node';
import pg from 'pg';
import { leasehold } from '../../../functions/package/node.ts';
import { consumeOrders } from './consume-orders.ts';
import { defineReserveStock } from './reserve-stock.ts';
import { variable } from './variables.ts';

const pool = new pg.Pool({ connectionString: variable('DATABASE_URL') });
pool.on('error', () => undefined); // the database was killed: the next query reports it
const connection = await connect({
  servers: variable('NATS_ADDRESS'),
  maxReconnectAttempts: -1,
  reconnectTimeWait: 500,
});
const reserveStock = defineReserveStock(pool);
const jobs = leasehold({
  jobs: [reserveStock],
  database: pool,
  logger: { info: () => undefined, warn: say, error: say },
});
const worker = await jobs.start();
const stopping = new AbortController();
process.once('SIGTERM', () => stopping.abort());

await consumeOrders({
  connection,
  pool,
  jobs,
  reserveStock,
  stream: variable('NATS_STREAM'),
  durable: 'inventory',
  consumer: 'inventory',
  signal: stopping.signal,
  committed: ({ aggregateId, type, version }, { outcome }) =>
    console.log(`${aggregateId} version ${version}, ${type}: ${outcome}`),
  failed: (error) => console.log(`not now: ${error instanceof Error ? error.message : 'unknown'}`),
});
await connection.drain();
await worker.stop();
await pool.end();

function say(line: string): void {
  console.log(line);
}
