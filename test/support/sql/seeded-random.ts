import pg from 'pg';

import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { JITTER, setRandom } from '../clock.ts';
import type { TestDatabase } from '../database.ts';
import { NODE_PORTS } from '../node-ports.ts';

/**
 * Runs a test of a distribution on one connection, whose `random()` is that of Postgres with a fixed seed. So each run gets
 * the same numbers, and cannot fail by bad luck.
 */
export async function withSeededRandom<Result>(
  db: TestDatabase,
  run: (session: Pick<TestDatabase, 'pool' | 'sql'>) => Promise<Result>,
): Promise<Result> {
  // Reading `db.pgUrl` would cost a new database, although this pool cannot outlive its test.
  const { connectionString } = db.pool.options;
  const pool = new pg.Pool({ connectionString, max: 1, idleTimeoutMillis: 0 });
  try {
    await setRandom(db.pool, 'real');
    await pool.query('select setseed(0.5)');
    return await run({ pool, sql: createPgSql(pool, NODE_PORTS) });
  } finally {
    await pool.end();
    await setRandom(db.pool, JITTER);
  }
}
