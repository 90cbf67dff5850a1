import pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { expect, onTestFinished, test } from 'vitest';

import { createPgSql, PREPARE_AFTER } from '../../../functions/platforms/node/pg.ts';
import { tryClaim } from '../../support/sql/lease-core.ts';
import { useDatabase } from '../../support/fixture.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { poolerBinary } from '../../support/pooler.ts';
import { testPooler } from '../../support/server.ts';

const db = await useDatabase({ changesSchema: true });
const pooler = poolerBinary() === undefined ? undefined : await testPooler();

/** Opens one connection, and claims on it until it would prepare the claim. */
async function busyConnection(connectionString: string) {
  const pool = new pg.Pool({ connectionString, max: 1 });
  onTestFinished(() => pool.end());
  const sql = createPgSql(pool, NODE_PORTS);
  const claimOnce = () => tryClaim(sql, { queue: 'q', owner: 'w', claim_id: uuidv7() });
  for (let i = 0; i <= PREPARE_AFTER; i += 1) await claimOnce();
  const { rowCount: prepared } = await pool.query('select from pg_prepared_statements');
  return { pool, sql, claimOnce, prepared };
}

test('a busy direct connection prepares its claim, and still works after the app has discarded it', async () => {
  const { pool, claimOnce, prepared } = await busyConnection(db.pgUrl);
  expect(prepared).toBe(1);
  await pool.query('discard all');
  expect(await claimOnce()).toBeUndefined();
});

test('a prepared statement survives a migration that adds a column', async () => {
  const { sql } = await busyConnection(db.pgUrl);
  const call = () => sql.query('select * from leasehold.claim_sample()', []);
  await db.pool.query(
    `create function leasehold.claim_sample(out a int) language sql as 'select 1'`,
  );
  await call();
  await db.pool.query(`drop function leasehold.claim_sample;
    create function leasehold.claim_sample(out a int, out b int) language sql as 'select 1, 2'`);
  expect(await call()).toEqual([{ a: 1, b: 2 }]);
});

test.runIf(pooler !== undefined)('nothing is prepared behind a pooler', async () => {
  const url = new URL(db.pgUrl);
  url.port = String(pooler?.port);
  expect((await busyConnection(url.href)).prepared).toBe(0);
});
