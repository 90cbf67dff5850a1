/**
 * The orders service. It places orders and changes every second one. After a restart it continues where it was. It also sends
 * the events to NATS.
 */
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { nats } from '../../../functions/package/nats.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { changeQuantity, placeOrder } from './place-orders.ts';
import { variable } from './variables.ts';

const SKUS = ['keyboard', 'lamp', 'teapot'];
const PAUSE_MS = 150;
const RETRY_AFTER_MS = 500;

const pool = new pg.Pool({ connectionString: variable('DATABASE_URL') });
pool.on('error', () => undefined); // the database was killed: the next query reports it
const jobs = leasehold({
  jobs: [],
  database: pool,
  use: [nats({ url: variable('NATS_URL'), allowHttp: true })], // NATS has no certificate here
  logger: { info: () => undefined, warn: say, error: say },
});
await retryUntilDone(async () => Boolean(await jobs.start()));
const shop = { jobs, pool };
const count = Number(variable('EXAMPLE_ORDERS'));

for (let at = 1; at <= count; at += 1) {
  const id = `order-${String(at).padStart(4, '0')}`;
  const quantity = 1 + (at % 5);
  const sku = SKUS[at % SKUS.length] ?? 'teapot';
  if (await retryUntilDone(() => placeOrder(shop, { id, sku, quantity }))) {
    say(`${id} placed: ${quantity} of ${sku}`);
    await pause(PAUSE_MS);
  }
  if (at % 2 === 0 && (await retryUntilDone(() => changeQuantity(shop, id, quantity + 2)))) {
    say(`${id} changed: ${quantity + 2} now`);
    await pause(PAUSE_MS);
  }
}
say(`all ${count} orders are placed`); // the process continues, and sends the last events

/** Retries until it works. If only the answer to a commit was lost, the retry finds the order in place. */
async function retryUntilDone(step: () => Promise<boolean>): Promise<boolean> {
  for (;;) {
    try {
      return await step();
    } catch (error) {
      say(`not now: ${error instanceof Error ? error.message : String(error)}`);
      await pause(RETRY_AFTER_MS);
    }
  }
}

function say(line: string): void {
  console.log(line);
}
