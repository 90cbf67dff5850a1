/** The Postgres for the benchmarks: the embedded Postgres 18 of this project, or the one in `DATABASE_URL`. */
import { rmSync } from 'node:fs';
import pg from 'pg';

import { startPostgres } from '../../../infra/dev/postgres.ts';
import { makeBenchFolder } from './bench-folder.ts';

/**
 * Durable and with default autovacuum, as users run it. It allows enough connections for the largest benchmark, has
 * the memory of a small instance, and room for WAL, so that no forced checkpoint disturbs the round of one system.
 */
const SETTINGS = {
  fsync: 'on',
  synchronous_commit: 'on',
  full_page_writes: 'on',
  max_connections: '700',
  shared_buffers: '512MB',
  max_wal_size: '8GB',
};
const REPORTED = [
  'server_version',
  'fsync',
  'synchronous_commit',
  'full_page_writes',
  'shared_buffers',
  'max_wal_size',
  'max_connections',
  'autovacuum',
  'autovacuum_naptime',
  'autovacuum_vacuum_scale_factor',
  'shared_preload_libraries',
];

export interface BenchServer {
  readonly description: string;
  readonly settings: Readonly<Record<string, string>>;
  /**
   * Creates a database, one per system. Removes an older one with the same name.
   *
   * @param template a database to copy, to which nobody is connected. Default: the new one is empty
   */
  database(name: string, template?: BenchDatabase): Promise<BenchDatabase>;
  stop(): Promise<void>;
}

export interface BenchDatabase {
  readonly name: string;
  /** Direct connection string. */
  readonly url: string;
  /** For filling, vacuum and counting. Measured statements use their own connections. */
  readonly pool: pg.Pool;
  connect(): Promise<pg.Client>;
  /** Runs `vacuum (analyze)` on the whole database, as before every measured round. */
  settle(): Promise<void>;
  drop(): Promise<void>;
}

/** @param given the value of `DATABASE_URL`; its role must be allowed to create databases */
export async function openBenchServer(given: string | undefined): Promise<BenchServer> {
  if (given !== undefined)
    return describeServer(new URL(given), 'DATABASE_URL', () => Promise.resolve());
  const folder = await makeBenchFolder();
  const postgres = await startPostgres({ dataDir: folder, settings: SETTINGS });
  const url = new URL(`postgres://${postgres.host}:${postgres.port}/postgres`);
  url.username = postgres.user;
  url.password = postgres.password;
  const stop = async (): Promise<void> => {
    await postgres.stop();
    rmSync(folder, { recursive: true, force: true });
    rmSync(postgres.cluster, { recursive: true, force: true });
  };
  try {
    return await describeServer(url, 'embedded Postgres', stop);
  } catch (error) {
    await stop();
    throw error;
  }
}

async function describeServer(
  admin: URL,
  kind: string,
  stop: () => Promise<void>,
): Promise<BenchServer> {
  const settings = await asAdmin(admin, async (client) => {
    const { rows } = await client.query<{ name: string; value: string }>(
      `select s.name, current_setting(s.name) as value from pg_catalog.pg_settings s where s.name = any ($1)`,
      [REPORTED],
    );
    return Object.fromEntries(rows.map(({ name, value }) => [name, value]));
  });
  return {
    description: `${kind}, ${settings['server_version'] ?? '?'}`,
    settings,
    database: (name, template) =>
      makeDatabase(admin, `bench_${name.replaceAll(/\W/g, '_')}`, template?.name),
    stop,
  };
}

async function makeDatabase(
  admin: URL,
  name: string,
  template = 'template1',
): Promise<BenchDatabase> {
  const drop = (): Promise<void> =>
    asAdmin(admin, async (client) => {
      await client.query(`drop database if exists ${name} with (force)`);
    });
  await drop();
  await asAdmin(admin, (client) => client.query(`create database ${name} template ${template}`));
  const url = new URL(admin);
  url.pathname = `/${name}`;
  const pool = new pg.Pool({ connectionString: url.href, max: 4 });
  pool.on('error', () => undefined); // the stopping server closes idle connections
  return {
    name,
    url: url.href,
    pool,
    connect: async () => {
      const client = new pg.Client({ connectionString: url.href });
      client.on('error', () => undefined); // the next query reports the error
      await client.connect();
      return client;
    },
    settle: async () => {
      await pool.query('vacuum (analyze)');
    },
    drop: async () => {
      await pool.end();
      await drop();
    },
  };
}

async function asAdmin<T>(admin: URL, use: (client: pg.Client) => Promise<T>): Promise<T> {
  const client = new pg.Client({ connectionString: admin.href });
  await client.connect();
  try {
    return await use(client);
  } finally {
    await client.end();
  }
}
