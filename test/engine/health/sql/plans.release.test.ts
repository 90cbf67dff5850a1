/** What the overview reads of a long queue. */
import { expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import { fillQueue } from '../../../support/sql/backlog.ts';
import { explain, nodes } from '../../../support/sql/explained.ts';
import { pagesOf } from '../../../support/sql/plan-rules.ts';

const db = await useDatabase();

test('leasehold.queue_heads, leasehold.queue_counts, leasehold.newest_events and leasehold.capped read only indexes', async () => {
  await fillQueue(db.pool, 'very deep', 20_000);
  const client = await db.pool.connect();
  try {
    const call = `select leasehold.overview('["very deep"]')`;
    await client.query(call);
    const statements = await explain(client, call, []);
    const read = statements
      .flatMap(({ plan }) => nodes(plan))
      .filter((node) => /job_state|job_events|dead_jobs|^jobs$/.test(node['Relation Name'] ?? ''));
    expect(read.length).toBeGreaterThan(10);
    expect(read.filter((node) => !node['Node Type'].startsWith('Index'))).toEqual([]);
    // Much less than all rows, because it counts up to 1,001.
    expect(pagesOf(statements)).toBeLessThan(2_500);
  } finally {
    client.release();
  }
});
