import { beforeEach, describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
beforeEach(async () => {
  for (const queue of ['emails', 'invoices', 'reports']) {
    await callValue(db.sql, 'configure_queue', { queue, settings: {}, actor: 'test' });
  }
});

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

  test('a letter of a long name that is nearly the same costs as much as one of a short name', async () => {
    const client = await db.pool.connect();
    // Postgres reports the processor time of each statement, which other processes do not change.
    const seconds: number[] = [];
    await client.query('set client_min_messages = log; set log_statement_stats = on');
    client.on('notice', ({ detail }) => {
      const [, user] = /([\d.]+) s user/.exec(detail ?? '') ?? [];
      if (user !== undefined) seconds.push(Number(user));
    });
    for (const length of [16, 128]) {
      const { rows } = await client.query(
        `select leasehold.nearest_name(repeat('a', ${length}), array_agg(lpad((1000 + i)::text, ${length}, 'a'))) as nearest
         from generate_series(1, ${25_600 / length}) i`,
      );
      expect(rows).toEqual([{ nearest: null }]);
    }
    client.release(true);
    // Comparing each letter with each other one would cost eight times as much.
    const [short = NaN, long = NaN] = seconds;
    expect(long).toBeLessThan(3 * short);
  });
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
