/** The recipes of docs/guides/brokers.md, as they stand on the page: what the shop sends, the stock service applies once. */
import { Kafka, logLevel, Partitioners } from 'kafkajs';
import type pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';

import { publisher } from '../../../functions/package/relay.ts';
import { freePort } from '../../../infra/dev/processes.ts';
import { webOutbound } from '../../../shared/lib/web-ports.ts';
import { bundleWorker, openDatabase, readSample } from '../../hosts/support/sample-app.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { startWorker } from '../../support/start-worker.ts';
import { publishedEvent } from './support/published-event.ts';

const LONG = { timeout: 240_000 };
const POLLING = { timeout: 120_000, interval: 250 };

/** The job of the outbox guide. It prints each order that it reserves. */
const STOCK_JOB = `${readSample('guides/outbox.md', 'const applyOrderEvent').replace('export const', 'const')}
  async function reserve({ orderId }) { console.log('reserved ' + orderId); }
`;

/** Appends three events about one order, and then one with a schema version that the stock service doesn't know. */
async function placeOrders(pool: pg.Pool): Promise<void> {
  const append = `select leasehold.append_event(leasehold.new_job_id(), 'order', $1, 'order.placed', $2, p_schema_version => $3)`;
  for (const orderId of ['a', 'b', 'c']) await pool.query(append, ['42', { orderId }, 1]);
  await pool.query(append, ['43', { order: { id: 'd' } }, 2]);
}

async function readInbox(pool: pg.Pool): Promise<unknown> {
  const { rows } = await pool.query(
    `select count(*)::int as events, sum(duplicates) > 0 as "hasDuplicates", array_agg(distinct sender) as senders,
       jsonb_path_query_first(leasehold.problems(), '$.problems[*] ? (@.kind == "dead").count') as dead
     from leasehold.inbox_events`,
  );
  return rows[0];
}

test('if Kafka is down, the stored error names the cause', async () => {
  const brokers = [`127.0.0.1:${await freePort()}`];
  const kafka = new Kafka({ brokers, logLevel: logLevel.NOTHING, retry: { retries: 0 } });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  const target = publisher(() => producer.connect());
  const sender = target.createPublisher?.({}, { ...NODE_PORTS, outbound: webOutbound });
  expect(await sender?.publish(publishedEvent(), new AbortController())).toMatchObject({
    outcome: 'failed',
    error: { code: 'KafkaJSConnectionError:ECONNREFUSED' },
  });
});

/**
 * Each service has its own workerd, and a queue of Miniflare lives in only one. So the shop's queue forwards its messages to the
 * stock service's queue, which gets each of them twice.
 */
const FORWARD = `
  import shop from './shop';
  export { LeaseholdTimer } from 'leasehold/cloudflare';
  export default {
    ...shop,
    async queue({ messages }, env) {
      await fetch(env.STOCK_URL, { method: 'POST', body: JSON.stringify(messages.map(({ body }) => ({ body }))) });
    },
  };`;
const FEED = `
  import stock from './stock';
  export { LeaseholdTimer } from 'leasehold/cloudflare';
  export default {
    ...stock,
    async queue(batch, env, context) {
      await stock.queue(batch, env, context);
      for (const _ of batch.messages) console.log('handled');
    },
    async fetch(request, env, context) {
      if (!request.url.endsWith('/feed')) return await stock.fetch(request, env, context);
      const messages = await request.json();
      await env.ORDERS.sendBatch([...messages, ...messages]);
      return new Response();
    },
  };`;

test(
  'through a Cloudflare Queue, events are applied once, and an unknown version dies visibly',
  LONG,
  async () => {
    const read = (file: string) => readSample('guides/brokers.md', `// ${file}`);
    const [shopDb, stockDb] = [await openDatabase(), await openDatabase()];
    const lines: string[] = [];
    const stock = await startWorker({
      build: await bundleWorker({
        'main.ts': FEED,
        'stock.ts': STOCK_JOB + read('stock/index.ts'),
      }),
      env: { DATABASE_URL: stockDb.httpUrl },
      queues: [{ name: 'orders' }],
      log: (line) => void lines.push(line),
    });
    onTestFinished(() => stock.stop());
    const shop = await startWorker({
      build: await bundleWorker({
        'main.ts': FORWARD,
        'shop.ts': `const app = { fetch: () => new Response() };\n${read('shop/index.ts')}`,
      }),
      env: { DATABASE_URL: shopDb.httpUrl, STOCK_URL: `${stock.url}/feed` },
      queues: [{ name: 'orders' }],
    });
    onTestFinished(() => shop.stop());
    await placeOrders(shopDb.pool);
    await shop.runCron();
    const readLog = (start: string) => lines.filter((line) => line.startsWith(start)).toSorted();
    await expect.poll(() => readLog('handled'), POLLING).toHaveLength(8);
    await expect
      .poll(() => readLog('reserved'), POLLING)
      .toEqual(['reserved a', 'reserved b', 'reserved c']);
    await expect
      .poll(() => readInbox(stockDb.pool), POLLING)
      .toMatchObject({ events: 4, senders: ['shop'], dead: 1 });
  },
);
