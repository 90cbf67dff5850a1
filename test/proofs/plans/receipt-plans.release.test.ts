/**
 * Among a million receipts, a lookup, a page and a round of retention each read a bounded number of
 * pages.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { createTestDatabase } from '../../support/database.ts';
import { createMeteredSql } from '../../support/sql/metered-sql.ts';

/** The table has about 15,000 pages. */
const MAX_PAGES = 2500;

const db = await createTestDatabase({ clock: 'real' });
const client = await db.pool.connect();
afterAll(async () => {
  client.release();
  await db.drop();
});

beforeAll(async () => {
  await client.query(`
    set statement_timeout = 0;
    insert into leasehold.published_events (id, at, has_key, type, actor, listeners, tags)
    select lpad(to_hex(i), 32, '0')::uuid, now() - interval '6 days' + i * interval '0.5 s', false,
      case when i <= 3 then 'rare' else 'common' end, 'app', '{ship}',
      case when i <= 3 then '{rare}' when i < 200000 then '{old}' when i % 2 = 0 then '{common}' end::text[]
    from generate_series(1, 1000000) i;
    select gin_clean_pending_list('leasehold.published_events_by_tag');
    analyze leasehold.published_events`);
}, 300_000);

async function measure(text: string, ...values: unknown[]) {
  const { sql, calls } = createMeteredSql(client);
  // The first call also reads the catalogue.
  await sql.query(text, values);
  const [row] = await sql.query(text, values);
  expect(calls[1].pages).toBeLessThan(MAX_PAGES);
  return row.result;
}

test.each([
  [{}, 50, true],
  [{ type: 'common' }, 50, true],
  [{ type: 'rare' }, 3, false],
  [{ type: 'none' }, 0, false],
  [{ tag: 'common' }, 50, true],
  [{ tag: 'rare' }, 3, false],
  [{ tag: 'none' }, 0, false],
  [{ tag: 'old' }, 0, true],
  [{ type: 'common', tag: 'rare' }, 0, false],
  [{ type: 'common', key: '42' }, 0, false],
])('a page of %j', async (filter, count, hasMore) => {
  const page = await measure('select leasehold.list_published_events($1, 50) as result', filter);
  expect([page.events.length, page.next_cursor !== null]).toEqual([count, hasMore]);
});

test('retention stops at the first receipt that it must keep', async () => {
  expect(await measure('select removed as result from leasehold.retain(2000, 24)')).toBe(0);
});
