import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { TestDatabase } from '../../support/database.ts';

let db: TestDatabase;
beforeAll(async () => {
  db = await createTestDatabase();
  for (const queue of ['emails', 'invoices', 'reports']) {
    await callValue(db.sql, 'configure_queue', { queue, settings: {}, actor: 'test' });
  }
});
afterAll(() => db.drop());

describe('leasehold.nearest_name', () => {
  test.each([
    ['emials', 'emails'],
    ['Emails', 'emails'],
    ['email', 'emails'],
    ['emailss', 'emails'],
    ['invoces', 'invoices'],
    ['sms', null],
    ['x', null],
    ['', null],
    ['é'.repeat(128), null],
  ])('%j: %j', async (given, nearest) => {
    const { rows } = await db.pool.query<{ nearest: string | null }>(
      `select leasehold.nearest_name($1, '{reports,emails,invoices}') as nearest`,
      [given],
    );
    expect(rows).toEqual([{ nearest }]);
  });

  test('stays fast with long names that are nearly the same', async () => {
    const { rows } = await db.pool.query<{ nearest: string }>(
      `select leasehold.nearest_name(repeat('a', 128),
         (select array_agg(repeat('a', 123) || lpad(i::text, 5, 'a')) from generate_series(1000, 1499) i)) as nearest`,
    );
    expect(rows).toEqual([{ nearest: null }]);
  }, 10_000);
});

describe('leasehold.suggest_name', () => {
  test('suggests only queues that the caller may know', async () => {
    const ask = { kind: 'queue', name: 'emials' } as const;
    expect(await callValue(db.sql, 'suggest_name', ask)).toBe('emails');
    expect(await callValue(db.sql, 'suggest_name', { ...ask, only: ['reports'] })).toBeNull();
    expect(await callValue(db.sql, 'suggest_name', { ...ask, kind: 'schedule' })).toBeNull();
  });
});

test('leasehold.unknown_name finds an unknown option, with a suggestion', async () => {
  const { rows } = await db.pool.query(
    `select leasehold.unknown_name('{"delay_ms": 1}', '{delay_ms}') as fine,
       leasehold.unknown_name('{"delay_m": 1}', '{delay_ms}') as wrong,
       leasehold.unknown_name('{"colour": 1}', '{delay_ms}') as far`,
  );
  expect(rows).toEqual([
    {
      fine: null,
      wrong: 'delay_m: is not a known option; did you mean "delay_ms"?',
      far: 'colour: is not a known option',
    },
  ]);
});
