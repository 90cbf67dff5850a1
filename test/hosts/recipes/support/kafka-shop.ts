/**
 * The shop and the stock service of docs/guides/brokers.md, as the page prints them, with a Kafka
 * and a Postgres of their own.
 */
import { chmodSync, rmSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { expect, onTestFailed, onTestFinished } from 'vitest';

import { createPgSql } from '../../../../functions/platforms/node/pg.ts';
import { startPostgres } from '../../../../infra/dev/postgres.ts';
import { readIfPresent } from '../../../../infra/generate/source-files.ts';
import { migrate } from '../../../../infra/migrate.ts';
import { readProblems } from '../../../../shared/health/problems.ts';
import { samplesOf } from '../../../repo/docs/support/pages.ts';
import { NODE_PORTS } from '../../../support/node-ports.ts';
import type { Program } from '../../../support/program.ts';
import { createFolder, readSample } from '../../support/sample-app.ts';
import { createConnect, KAFKA_LOGIN, killProgram, startKafka } from './kafka.ts';
import { installRecipe } from './recipe.ts';

export const VERY_LONG = { timeout: 1_800_000 };
export const POLLING = { timeout: 600_000, interval: 500 };
export const TOPIC = 'outbox.event.order';

const IS_RESERVATION = `type like 'stock.%' and payload -> 'payload' ? 'orderId'`;
const PAGE = 'guides/brokers.md';

/** The job of the outbox guide. A job may run again after a kill, so what it does is idempotent. */
export const STOCK_JOB = `${readSample('guides/outbox.md', 'const applyOrderEvent')}
async function reserve({ orderId }: { orderId: string }) {
  await pool.query('insert into reserved (id) values ($1) on conflict do nothing', [orderId]);
}
`;

export function installShop(files: Readonly<Record<string, string>> = {}) {
  return installRecipe(
    {
      'kafka.ts': readSample(PAGE, '// kafka.ts'),
      'shop.ts': readSample(PAGE, 'new Producer'),
      'stock.ts': STOCK_JOB + readSample(PAGE, 'new Consumer'),
      'watching-shop.ts': `import { leasehold } from 'leasehold/node';
        ${readSample(PAGE, 'changeDataCapture({')}
        await jobs.start();`,
      ...files,
    },
    ['@platformatic/kafka@2.20.0', 'kafkajs@2.2.4', 'pg', '@types/pg'],
  );
}

/** One server with both databases. The shop's is left empty. */
async function startDatabases() {
  const dataDir = createFolder();
  chmodSync(dataDir, 0o755); // Postgres may run as another user
  const options = { dataDir, settings: { wal_level: 'logical', fsync: 'off' } };
  let postgres = await startPostgres(options);
  onTestFinished(async () => {
    await postgres.stop();
    rmSync(postgres.cluster, { recursive: true, force: true });
  });
  const { host, port, user, password } = postgres;
  const open = (name: string) => {
    const url = `postgres://${user}:${password}@${host}:${port}/${name}`;
    // A restart closes idle connections.
    const pool = new pg.Pool({ connectionString: url }).on('error', () => undefined);
    onTestFinished(() => pool.end());
    return { url, pool };
  };
  const [shopDb, stockDb] = [open('postgres'), open('stock')];
  await shopDb.pool.query('create database stock');
  await migrate({ connectionString: stockDb.url, log: () => undefined });
  await stockDb.pool.query('create table reserved (position serial, id text primary key)');
  const restartPostgres = async () => {
    await postgres.stop();
    postgres = await startPostgres({ ...options, port });
  };
  return { shopDb, stockDb, port, restartPostgres };
}

/** Starts a program again whenever it ends, as a container's host would. */
function supervise(name: string, start: () => Program) {
  let [program, earlier, isStopped] = [start(), '', false];
  const loop = (async () => {
    for (;;) {
      await program.exit;
      await sleep(500);
      if (isStopped) return;
      earlier += program.output();
      program = start();
    }
  })();
  const output = () => earlier + program.output();
  const stop = async () => {
    isStopped = true;
    await killProgram(program);
    await loop;
  };
  onTestFinished(stop);
  onTestFailed(() => void process.stderr.write(`${name} printed:\n${output().slice(-4000)}\n`));
  return { output, stop, kill: () => killProgram(program) };
}

interface SystemOptions {
  /** More files of the app. */
  readonly files?: Readonly<Record<string, string>>;
  /** Creates the shop's tables. Default: this version's `migrate`. */
  readonly migrateShop?: (url: string) => Promise<unknown>;
}

export async function createSystem({ files, migrateShop }: SystemOptions = {}) {
  const app = await installShop(files);
  const broker = await startKafka();
  const { shopDb, stockDb, port, restartPostgres } = await startDatabases();
  await (migrateShop?.(shopDb.url) ??
    migrate({ connectionString: shopDb.url, log: () => undefined }));
  await broker.createTopics({ topic: TOPIC, numPartitions: 3 });

  const start = (file: string, DATABASE_URL: string, env = {}) =>
    supervise(file, () =>
      app.start('node', [file], {
        ...KAFKA_LOGIN,
        KAFKA_BROKER: broker.saslAddress,
        DATABASE_URL,
        ...env,
      }),
    );
  const countReserved = () => count(stockDb.pool, 'reserved');
  const versions = new Map<string, number>();

  /** Appends the next versions of some orders. The third event of order 7 reserves `7/3`. */
  const append = async (orders: number, each: number) => {
    for (let order = 1; order <= orders; order += 1) {
      const id = String(order);
      const last = versions.get(id) ?? 0;
      await shopDb.pool.query(
        `select leasehold.append_event(leasehold.new_job_id(), 'order', $1, 'order.placed', jsonb_build_object('orderId', $1 || '/' || v))
           from generate_series($2::int, $3::int) v`,
        [id, last + 1, last + each],
      );
      versions.set(id, last + each);
    }
  };

  return {
    broker,
    shopDb,
    stockDb,
    restartPostgres,
    versions,
    startShop: (file = 'shop.ts', env = {}) => start(file, shopDb.url, env),
    startStock: (file = 'stock.ts', env = {}) => start(file, stockDb.url, env),
    /** Runs the page's SQL, and prepares Kafka Connect with the page's settings. */
    createConnect: async () => {
      const text = readIfPresent(`docs/${PAGE}`) ?? '';
      const readBlock = (language: string) => samplesOf({ text }, language)[0]?.text ?? '';
      await shopDb.pool.query(readBlock('sql').replace("'…'", "'secret'"));
      const connect = await createConnect(
        broker.address,
        `database.hostname=127.0.0.1
        database.port=${port}
        database.dbname=postgres
        database.user=debezium
        database.password=secret
        ${readBlock('properties')}`,
      );
      onTestFailed(
        () => void process.stderr.write(`Connect printed:\n${readWarnings(connect.output())}\n`),
      );
      return connect;
    },
    append,
    /** Expects that no event counts as published while Kafka is down. */
    killBroker: async () => {
      await broker.kill();
      const since = 'select max(position) as position from leasehold.outbox_events';
      const [last] = (await shopDb.pool.query<{ position: string }>(since)).rows;
      await append(1, 1);
      // Debezium's heartbeat and Connect's confirmations come every 10 seconds.
      await sleep(40_000);
      const { rows } = await shopDb.pool.query(
        `select e.id from leasehold.outbox_events e join leasehold.outbox_published p on p.event_id = e.id
         where e.position > $1`,
        [last?.position],
      );
      expect(rows).toEqual([]);
      await broker.start();
    },
    /** Appends 10,000 events of 100 orders. Each fault happens while some are on their way. */
    appendDuring: async (faults: readonly (() => Promise<unknown>)[]) => {
      for (const fault of faults) {
        const before = await countReserved();
        await append(100, 100 / faults.length);
        await expect.poll(countReserved, POLLING).toBeGreaterThan(before);
        await fault();
      }
    },
    readProblems: async () => (await readProblems(createPgSql(shopDb.pool, NODE_PORTS))).problems,
    countPublished: () => count(shopDb.pool, 'leasehold.outbox_published'),
    untilPublished: () =>
      expect.poll(() => count(shopDb.pool, 'leasehold.outbox_pending'), POLLING).toBe(0),
  };
}

export type System = Awaited<ReturnType<typeof createSystem>>;

/** Expects that each event has become one job, and that the jobs of each order ran in order. */
export async function expectAllInOrder({ versions, stockDb: { pool } }: System): Promise<void> {
  const expected = [...versions].map(
    ([id, last]) => [id, Array.from({ length: last }, (_, at) => `${id}/${at + 1}`)] as const,
  );
  const total = expected.flatMap(([, ids]) => ids).length;
  await expect.poll(() => count(pool, 'reserved'), POLLING).toBe(total);
  const { rows } = await pool.query<[string, string[]]>({
    rowMode: 'array',
    text: `select split_part(id, '/', 1), array_agg(id order by position) from reserved group by 1`,
  });
  expect(Object.fromEntries(rows)).toEqual(Object.fromEntries(expected));
  expect(await count(pool, `leasehold.jobs where ${IS_RESERVATION}`)).toBe(total);
}

function readWarnings(log: string): string {
  return (log.match(/^.*(?: WARN | ERROR |Exception).*$/gm) ?? []).slice(-30).join('\n');
}

async function count(pool: pg.Pool, from: string): Promise<number> {
  const { rows } = await pool.query<{ n: number }>(`select count(*)::int as n from ${from}`);
  return rows[0]?.n ?? 0;
}
