import { randomBytes } from 'node:crypto';
import pg from 'pg';
import { inject } from 'vitest';

import { createPgSql } from '../../functions/platforms/node/pg.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import { auditDatabase } from './audit.ts';
import { pauseClock, startClock, useRealDate } from './clock.ts';
import { NODE_PORTS } from './node-ports.ts';
import { asAdmin, dropDatabase, testPooler, testServer, testTemplate } from './server.ts';

/** A migrated database. */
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
}

export interface OwnDatabase extends TestDatabase {
  /** The connections of `sql`. */
  readonly sqlPool: pg.Pool;
  /** Audits the database, unless it has the real clock. Then closes the pool and drops the database, even with open connections. */
  drop(): Promise<void>;
}

export interface TestDatabaseOptions {
  /**
   * - `paused`, the default: time passes only when the test moves the clock (see `clock.ts`). The jitter is fixed.
   * - `running`: the same, but time also passes by itself. For hosts and workers that wait on real timers.
   * - `real`: the clock and the chance of Postgres. For plans, costs and storms. `Date` becomes real too.
   */
  readonly clock?: 'paused' | 'running' | 'real';
  /** Default: a random one. */
  readonly name?: string;
}

/**
 * Creates a new, migrated database, whose clock starts at the time that `Date` shows. Prefer `useDatabase`, which is much
 * faster. This is for tests that need a second database, the real clock, or a host in another process.
 *
 * @example
 * const database = await createTestDatabase();
 * afterAll(() => database.drop());
 */
export async function createTestDatabase({
  clock = 'paused',
  name = `test_${randomBytes(6).toString('hex')}`,
}: TestDatabaseOptions = {}): Promise<OwnDatabase> {
  const { url: server, user } = await testServer();
  const template = await testTemplate(clock === 'real' ? 'real' : 'test');
  // The default strategy writes the whole template to the write-ahead log too.
  await asAdmin(`create database ${name} template ${template} strategy file_copy`);
  const pgUrl = `${server}/${name}`;
  const pool = createPool(pgUrl);
  const patch = inject('patch');
  if (patch) await pool.query(patch);
  if (clock === 'paused') await pauseClock(pool);
  if (clock === 'real') useRealDate();
  else await startClock(pool, clock);
  const pooler = inject('pooled') ? await testPooler() : undefined;
  const sqlUrl =
    pooler === undefined
      ? pgUrl
      : `postgres://${user}:any-password@${pooler.host}:${pooler.port}/${name}`;
  const sqlPool = pooler === undefined ? pool : createPool(sqlUrl);
  return {
    name,
    pgUrl,
    sqlUrl,
    pool,
    sqlPool,
    sql: createPgSql(sqlPool, NODE_PORTS),
    drop: async () => {
      await pool.end();
      if (sqlPool !== pool) await sqlPool.end();
      // The test may have broken its own connections, so the audit gets a new one.
      const auditor = createPool(`${pgUrl}?options=-c jit=off`);
      try {
        if (clock !== 'real') await auditDatabase(auditor, 'file');
      } finally {
        await auditor.end();
        await dropDatabase(name);
      }
    },
  };
}

function createPool(connectionString: string): pg.Pool {
  const pool = new pg.Pool({ connectionString, max: 20 });
  // A test may end a connection on purpose.
  pool.on('error', () => undefined);
  return pool;
}

/** Creates a database user with these roles in this database, and returns its name. Its password is `secret`. */
export async function userWith(pool: Pick<pg.Pool, 'query'>, ...roles: string[]): Promise<string> {
  const user = `user_${randomBytes(6).toString('hex')}`;
  await pool.query(`create role ${user} login password 'secret'`);
  for (const role of roles) await pool.query('select leasehold.grant_role($1, $2)', [role, user]);
  return user;
}
