/** The recipe for RabbitMQ in docs/guides/brokers.md, as its page prints it, against a real broker. */
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';

import { ROOT } from '../../../infra/dev/state-folder.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { Program } from '../../support/program.ts';
import { readSample } from '../support/sample-app.ts';
import { createRabbitMq, endAfterTest, HAS_RABBITMQ, startProxy } from './support/rabbitmq.ts';
import { installRecipe, LONG } from './support/recipe.ts';

const POLLING = { timeout: 150_000, interval: 100 };
const ORDERS = ['a', 'b', 'c', 'd', 'e'];

const STOCK_JOB = `${readSample('guides/outbox.md', 'const applyOrderEvent')}
async function reserve({ orderId }: { orderId: string }) { console.log('reserved ' + orderId); }
`;
/** Creates the exchange, but no queue. */
const ADD_EXCHANGE = `
import { connect } from 'amqplib';
const connection = await connect(process.env.AMQP_URL);
await (await connection.createChannel()).assertExchange('events', 'direct');
await connection.close();`;

/** The shop without a target, or with one that sends to `EVENTS_URL`. */
const OTHER_SHOP = `
import { leasehold } from 'leasehold/node';
import { relay } from 'leasehold/relay';
const { EVENTS_URL: url, EVENTS_KEY } = process.env;
await leasehold({ jobs: [], use: url ? [relay({ url, secrets: [EVENTS_KEY], allowHttp: true })] : [] }).start();
console.log('started');`;
/** The endpoint of the outbox guide. The jobs that it adds run in the stock service. */
const ENDPOINT = `${STOCK_JOB}
import { serve } from '@hono/node-server';
import { Hono } from 'hono';
import { leasehold } from 'leasehold/node';
import pg from 'pg';
const { env } = process;
const [app, db] = [new Hono(), new pg.Pool({ connectionString: env.DATABASE_URL })];
const jobs = leasehold({ jobs: [applyOrderEvent], database: db });
${readSample('guides/outbox.md', 'receiveSignedEvent')}
serve({ fetch: app.fetch, hostname: '127.0.0.1', port: 0 }, ({ port }) => console.log('port ' + port));`;
const EVENTS_KEY = `whsec_${btoa('k'.repeat(32))}`;

const install = () =>
  installRecipe(
    {
      'shop.ts': readSample('guides/brokers.md', 'createConfirmChannel'),
      'stock.ts': `${STOCK_JOB}${readSample('guides/brokers.md', 'assertQueue')}console.log('consuming');`,
      'add-exchange.js': ADD_EXCHANGE,
      'other-shop.js': OTHER_SHOP,
      'endpoint.ts': ENDPOINT,
    },
    ['amqplib@2.4.4', 'pg', '@types/pg', 'hono', '@hono/node-server'],
  );

/** The shop reaches the broker through a proxy, and the stock service directly. */
async function createSystem() {
  const [app, broker] = [await install(), await createRabbitMq()];
  const proxy = await startProxy(broker.port);
  const shopDb = await createTestDatabase({ clock: 'real' });
  const stockDb = await createTestDatabase({ clock: 'real' });
  for (const db of [shopDb, stockDb]) onTestFinished(() => db.drop());
  const start = (file: string, DATABASE_URL: string, port: number, env = {}) => {
    const program = app.start('node', [file], {
      ...env,
      EVENTS_KEY,
      DATABASE_URL,
      AMQP_URL: `amqp://127.0.0.1:${port}`,
    });
    endAfterTest(program);
    return program;
  };
  const count = async (table: string) =>
    (await shopDb.pool.query(`select from leasehold.${table}`)).rowCount;
  let versions = 0;
  return {
    broker,
    proxy,
    stockDb,
    startShop: () => start('shop.ts', shopDb.pgUrl, proxy.port),
    startStock: async () => {
      const stock = start('stock.ts', stockDb.pgUrl, broker.port);
      await stock.until('consuming');
      return stock;
    },
    startOtherShop: (EVENTS_URL = '') => start('other-shop.js', shopDb.pgUrl, 0, { EVENTS_URL }),
    startEndpoint: async () => {
      const endpoint = start('endpoint.ts', stockDb.pgUrl, 0);
      await endpoint.until('port ');
      return `http://127.0.0.1:${/port (\d+)/.exec(endpoint.output())?.[1]}/events/shop`;
    },
    addExchange: () =>
      app.run('node', ['add-exchange.js'], { AMQP_URL: `amqp://127.0.0.1:${broker.port}` }),
    /** Appends the next versions of each order. The third event of order b reserves `b3`. */
    append: async (each: number) => {
      await shopDb.pool.query(
        `select leasehold.append_event(leasehold.new_job_id(), 'order', o, 'order.placed', jsonb_build_object('orderId', o || v))
         from (select o, v from unnest($1::text[]) o, generate_series($2::int, $3::int) v order by o, v) e`,
        [ORDERS, versions + 1, (versions += each)],
      );
    },
    countPublished: () => count('outbox_published'),
    untilPublished: () => expect.poll(() => count('outbox_pending'), POLLING).toBe(0),
    /** Expects that the stock service reserves every event once, and those of each order in order. */
    expectAllInOrder: async (stock: Program) => {
      const read = () =>
        ORDERS.map((order) => stock.output().match(new RegExp(`(?<=reserved )${order}\\d+`, 'g')));
      const all = ORDERS.map((order) =>
        Array.from({ length: versions }, (_, at) => `${order}${at + 1}`),
      );
      await expect.poll(read, POLLING).toEqual(all);
    },
    /** Waits until an event has failed with this code, or has been published in spite of that fault. */
    untilFailed: async (code: string) => {
      const text = `select from leasehold.outbox_holds where last_error ->> 'code' = $1 union all select from leasehold.outbox_published`;
      await expect
        .poll(async () => (await shopDb.pool.query(text, [code])).rowCount, POLLING)
        .toBeGreaterThan(0);
    },
  };
}

/** Rejects with the program's output if it ends, so that a test doesn't have to wait for its timeout. */
async function untilCrash(program: Program): Promise<never> {
  await program.exit;
  throw new Error(program.output());
}

test('the recipe has no type errors', LONG, async () => {
  const app = await install();
  const options = '--noEmit --strict --skipLibCheck --module nodenext --types node'.split(' ');
  const tsc = join(ROOT, 'node_modules/.bin/tsc');
  expect(await app.run(tsc, [...options, 'shop.ts', 'stock.ts'])).toBe('');
});

describe.runIf(HAS_RABBITMQ)('with RabbitMQ', () => {
  test('events wait while there is no broker, no exchange and no queue', LONG, async () => {
    const system = await createSystem();
    await system.append(4);
    const shop = system.startShop();
    await shop.until('publisher_failed');

    await system.broker.start();
    await shop.until("no exchange 'events'");
    expect(await system.countPublished()).toBe(0);

    await system.addExchange();
    await Promise.race([system.untilFailed('unroutable'), untilCrash(shop)]);
    expect(await system.countPublished()).toBe(0);

    await system.expectAllInOrder(await system.startStock());
  });

  test('no event is lost if the broker is killed', LONG, async () => {
    const system = await createSystem();
    await system.broker.start();
    const stock = await system.startStock();
    await system.append(1);
    const shop = system.startShop();
    await system.expectAllInOrder(stock);

    // When the broker dies, it has confirmed versions 2 to 21, which nobody has read. Version 22 is on its way.
    stock.signal('SIGSTOP');
    await system.append(20);
    await system.untilPublished();
    system.broker.freeze();
    await system.append(10);
    await system.proxy.untilSent('"a22"');
    await system.broker.kill();
    expect(await system.countPublished()).toBe(21 * ORDERS.length);
    stock.signal('SIGCONT');

    await system.broker.start();
    await Promise.race([system.expectAllInOrder(stock), untilCrash(shop)]);
  });

  test(
    'the shop reconnects if no confirm comes, and the stock service after its database failed',
    LONG,
    async () => {
      const system = await createSystem();
      await system.broker.start();
      const stock = await system.startStock();
      await system.append(1);
      const shop = system.startShop();
      await system.expectAllInOrder(stock);
      await system.untilPublished();

      const { pool } = system.stockDb;
      await pool.query(
        'alter table leasehold.inbox_events add constraint broken check (false) not valid',
      );
      system.proxy.silence();
      await system.append(3);
      // Without a new connection, the shop would wait for two minutes, until it misses the broker's heartbeats.
      await shop.until('AbortError');
      await stock.until('broken');
      expect(stock.output().match(/reserved/g)).toHaveLength(ORDERS.length);
      await pool.query('alter table leasehold.inbox_events drop constraint broken');
      await system.expectAllInOrder(stock);
    },
  );

  test('the steps of the outbox guide change the target without reordering', LONG, async () => {
    const system = await createSystem();
    await system.broker.start();
    const stock = await system.startStock();
    await system.append(1);
    const shop = system.startShop();
    await system.expectAllInOrder(stock);
    const url = await system.startEndpoint();

    // The consumer is behind, so versions 2 to 6 wait in the old broker.
    stock.signal('SIGSTOP');
    await system.append(5);
    await system.untilPublished();

    const withoutTarget = system.startOtherShop();
    await withoutTarget.until('started');
    shop.signal('SIGKILL');
    await shop.exit;
    await system.append(5);
    stock.signal('SIGCONT');
    await expect.poll(() => stock.output().match(/reserved/g), POLLING).toHaveLength(30);
    expect(await system.countPublished()).toBe(30);

    system.startOtherShop(url);
    await system.expectAllInOrder(stock);
  });
});
