import { randomBytes } from 'node:crypto';
import pg from 'pg';
import { inject } from 'vitest';

import { createPgSql } from '../../functions/platforms/node/pg.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import { pauseClock } from './clock.ts';
import { NODE_PORTS } from './node-ports.ts';
import { testServer } from './server.ts';

/** A migrated database for one test file. */
export interface TestDatabase {
  readonly name: string;
  /** Direct connection string (TCP). */
  readonly pgUrl: string;
  /** Connection string of `sql` and of the driver: through the pooler if the tests use one, otherwise direct. */
  readonly sqlUrl: string;
  /** Direct connections, for statements of the test itself. */
  readonly pool: pg.Pool;
  /** The database port for operations, over TCP. */
  readonly sql: Sql;
  /** Closes the pool and drops the database, even with open connections. */
  drop(): Promise<void>;
}

export interface TestDatabaseOptions {
  /**
   * - `paused`, the default: time passes only when the test moves the clock (see `clock.ts`). The jitter is fixed.
   * - `running`: the same, but time also passes by itself. For hosts and workers that wait on real timers.
   * - `real`: the clock and the chance of Postgres. For plans, costs and storms.
   */
  readonly clock?: 'paused' | 'running' | 'real';
}

/**
 * Creates a new database from the migrated template. Use one per test file, and drop it in `afterAll`.
 *
 * @example
 * const database = await createTestDatabase();
 * afterAll(() => database.drop());
 */
export async function createTestDatabase({
  clock = 'paused',
}: TestDatabaseOptions = {}): Promise<TestDatabase> {
  const { url: server, user } = testServer();
  const template = clock === 'real' ? testServer().template : testServer().clockTemplate;
  const name = `test_${randomBytes(6).toString('hex')}`;
  // The default strategy writes the whole template to the write-ahead log too.
  await asAdmin(server, `create database ${name} template ${template} strategy file_copy`);
  const pgUrl = `${server}/${name}`;
  const pool = new pg.Pool({ connectionString: pgUrl, max: 20 });
  pool.on('error', () => undefined); // a test may end a connection on purpose
  if (clock === 'paused') await pauseClock(pool);
  const pooler = inject('pooled') ? testServer().pooler : undefined;
  const sqlUrl =
    pooler === undefined ? pgUrl : `postgres://${user}:-@${pooler.host}:${pooler.port}/${name}`;
  const sqlPool = pooler === undefined ? pool : new pg.Pool({ connectionString: sqlUrl, max: 20 });
  sqlPool.on('error', () => undefined);
  return {
    name,
    pgUrl,
    sqlUrl,
    pool,
    sql: createPgSql(sqlPool, NODE_PORTS),
    drop: async () => {
      await pool.end();
      if (sqlPool !== pool) await sqlPool.end();
      await asAdmin(server, `drop database if exists ${name} with (force)`);
    },
  };
}

/** Creates a database user with these roles in this database, and returns its name. Its password is `secret`. */
export async function userWith(pool: Pick<pg.Pool, 'query'>, ...roles: string[]): Promise<string> {
  const user = `user_${randomBytes(6).toString('hex')}`;
  await pool.query(`create role ${user} login password 'secret'`);
  for (const role of roles) await pool.query('select leasehold.grant_role($1, $2)', [role, user]);
  return user;
}

async function asAdmin(server: string, statement: string): Promise<void> {
  const client = new pg.Client({ connectionString: `${server}/postgres` });
  await client.connect();
  try {
    await client.query(statement);
  } finally {
    await client.end();
  }
}
