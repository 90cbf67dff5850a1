/**
 * The endpoint in front of PgBouncer in transaction mode. It must use no named statements and no start-up options, and
 * must reset a session in one query.
 */
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { RESET_SESSION } from '../../../functions/platforms/node/sql-endpoint/results.ts';
import { poolerBinary, startPooler } from '../../support/pooler.ts';
import type { Pooler } from '../../support/pooler.ts';
import { testServer } from '../../support/server.ts';
import { officialDriver } from './support/official-driver.ts';
import type { OfficialDriver } from './support/official-driver.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

test('the session reset has no statement that fails in a list or breaks a pooler', async () => {
  expect(RESET_SESSION).not.toMatch(/discard all|deallocate/i);
  await expect(db.pool.query(RESET_SESSION)).resolves.toBeDefined();
});

const binary = poolerBinary();

describe.runIf(binary !== undefined)('behind PgBouncer', () => {
  let pooler: Pooler;
  let driver: OfficialDriver;
  let sql: OfficialDriver['sql'];
  beforeAll(async () => {
    pooler = await startPooler(binary ?? '', await testServer());
    const url = new URL(db.pgUrl);
    url.port = String(pooler.port);
    driver = await officialDriver({ pgUrl: url.href });
    sql = driver.sql;
  });
  afterAll(async () => {
    await driver.close();
    await pooler.stop();
  });

  test('twenty clients share two connections, for single queries and batches', async () => {
    await db.pool.query('create table public.shared_by_all (n int)');
    const work = Array.from({ length: 100 }, (_, n) =>
      n % 2 === 0
        ? sql`insert into public.shared_by_all values (${n}::int) returning n`
        : sql
            .transaction([
              sql`insert into public.shared_by_all values (${n}::int)`,
              sql`select count(*)::int as n from public.shared_by_all where n = ${n}::int`,
            ])
            .then(([, rows]) => rows),
    );
    const answers = await Promise.all(work);
    expect(answers.map((rows) => rows?.[0])).toEqual(
      Array.from({ length: 100 }, (_, n) => ({ n: n % 2 === 0 ? n : 1 })),
    );
    const { rows } = await db.pool.query('select count(*)::int as n from public.shared_by_all');
    expect(rows).toEqual([{ n: 100 }]);
  });

  test('after an error, the connection can still be used', async () => {
    await expect(sql.transaction([sql`select 1 / 0`])).rejects.toMatchObject({ code: '22012' });
    await expect(sql`begin`).resolves.toEqual([]);
    expect(await sql`select 1 as n`).toEqual([{ n: 1 }]);
  });

  test('if a client disconnects, its statement is cancelled through the pooler', async () => {
    const stop = new AbortController();
    const slow = sql.query('select pg_sleep(60) as cancel_me', [], {
      fetchOptions: { signal: stop.signal },
    });
    const failed = slow.then(
      () => undefined,
      (error: unknown) => String(error),
    );
    const running = async () => {
      const { rows } = await db.pool.query<{ n: number }>(
        `select count(*)::int as n from pg_stat_activity
         where datname = current_database() and state = 'active' and query like '%as cancel_me'`,
      );
      return rows[0]?.n;
    };
    await expect.poll(running, { interval: 5 }).toBe(1);
    stop.abort();
    expect(await failed).toMatch(/abort/i);
    await expect.poll(running, { interval: 5 }).toBe(0);
  });
});
