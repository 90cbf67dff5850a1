import { neon } from '@neondatabase/serverless';
import { afterAll, describe, expect, test } from 'vitest';
import { officialDriver } from './support/official-driver.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();
const driver = await officialDriver(db);
await db.pool.query('create table facts (n int primary key deferrable initially deferred)');
afterAll(() => driver.close());

async function facts(): Promise<number[]> {
  const { rows } = await db.pool.query<{ n: number }>('select n from facts order by n');
  return rows.map(({ n }) => n);
}

const SETTINGS = `select current_setting('transaction_isolation') as isolation,
  current_setting('transaction_read_only') as read_only, current_setting('transaction_deferrable') as deferrable`;

describe('the official driver, transactions', () => {
  test('statements run in order in one transaction', async () => {
    const { sql } = driver;
    const results = await sql.transaction([
      sql`insert into facts values (1)`,
      sql`select txid_current_if_assigned() is not null as same, count(*)::int as n from facts`,
    ]);
    expect(results).toEqual([[], [{ same: true, n: 1 }]]);
    expect(await facts()).toEqual([1]);
  });

  test('a function can create the queries', async () => {
    expect(await driver.sql.transaction((sql) => [sql`select 1 as n`, sql`select 2 as n`])).toEqual(
      [[{ n: 1 }], [{ n: 2 }]],
    );
  });

  test('an empty transaction is allowed', async () => {
    expect(await driver.sql.transaction([])).toEqual([]);
  });

  test('one failure rolls everything back and is returned as the error', async () => {
    const { sql } = driver;
    const done = sql.transaction([
      sql`insert into facts values (1)`,
      sql`select 1 / 0`,
      sql`insert into facts values (2)`,
    ]);
    await expect(done).rejects.toMatchObject({ name: 'NeonDbError', code: '22012' });
    expect(await facts()).toEqual([]);
  });

  test('a constraint that is checked at the commit fails with its code', async () => {
    const { sql } = driver;
    const done = sql.transaction([
      sql`insert into facts values (1)`,
      sql`insert into facts values (1)`,
    ]);
    await expect(done).rejects.toMatchObject({ code: '23505', constraint: 'facts_pkey' });
    expect(await facts()).toEqual([]);
  });

  test.each([
    ['ReadUncommitted', 'read uncommitted'],
    ['ReadCommitted', 'read committed'],
    ['RepeatableRead', 'repeatable read'],
    ['Serializable', 'serializable'],
  ] as const)('isolation level %s', async (isolationLevel, isolation) => {
    const [rows] = await driver.sql.transaction([driver.sql.query(SETTINGS)], { isolationLevel });
    expect(rows).toEqual([{ isolation, read_only: 'off', deferrable: 'off' }]);
  });

  test('transactions can be read-only and deferrable', async () => {
    const [rows] = await driver.sql.transaction([driver.sql.query(SETTINGS)], {
      isolationLevel: 'Serializable',
      readOnly: true,
      deferrable: true,
    });
    expect(rows).toEqual([{ isolation: 'serializable', read_only: 'on', deferrable: 'on' }]);
    const write = driver.sql.transaction([driver.sql`insert into facts values (1)`], {
      readOnly: true,
    });
    await expect(write).rejects.toMatchObject({ code: '25006' });
  });

  test('options of neon() apply to its transactions', async () => {
    const sql = neon(driver.connectionString, {
      isolationLevel: 'RepeatableRead',
      fullResults: true,
    });
    const [result] = await sql.transaction([sql.query(SETTINGS)]);
    expect(result).toMatchObject({ rowCount: 1, rows: [{ isolation: 'repeatable read' }] });
  });

  test('only the option isolationLevel works: other names are ignored without an error', async () => {
    const options: object = { isolationMode: 'Serializable' };
    const [rows] = await driver.sql.transaction([driver.sql.query(SETTINGS)], options);
    expect(rows).toMatchObject([{ isolation: 'read committed' }]);
  });

  test('arrayMode can be set per transaction and per query', async () => {
    const { sql } = driver;
    const results = await sql.transaction(
      [sql.query('select 1 as n'), sql.query('select 2 as n', [], { arrayMode: false })],
      { arrayMode: true },
    );
    expect(results).toEqual([[[1]], [{ n: 2 }]]);
  });

  test('a local setting lasts only for its batch', async () => {
    const { sql } = driver;
    const [, inside] = await sql.transaction([
      sql`select set_config('leasehold.test', 'on', true)`,
      sql`select current_setting('leasehold.test') as v`,
    ]);
    expect(inside).toEqual([{ v: 'on' }]);
    expect(await sql`select current_setting('leasehold.test', true) as v`).not.toEqual([
      { v: 'on' },
    ]);
  });
});
