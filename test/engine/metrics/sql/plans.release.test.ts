/** What the metrics read of a long queue. */
import { expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import { fillQueue } from '../../../support/sql/backlog.ts';
import { explain, nodes } from '../../../support/sql/explained.ts';
import { pagesOf } from '../../../support/sql/plan-rules.ts';

const db = await useDatabase();

test('reads only indexes, and no more pages for a long queue', async () => {
  await fillQueue(db.pool, 'very deep', 20_000);
  const client = await db.pool.connect();
  try {
    const call = 'select leasehold.metrics()';
    await client.query(call);
    const statements = await explain(client, call, []);
    const read = statements
      .flatMap(({ plan }) => nodes(plan))
      .filter((node) =>
        /job_state|job_events|attempts|dead_jobs|queue_events|outbox_pending|^jobs$/.test(
          node['Relation Name'] ?? '',
        ),
      );
    expect(read.length).toBeGreaterThan(10);
    expect(read.filter((node) => !node['Node Type'].startsWith('Index'))).toEqual([]);
    // Much less than all rows, because it counts up to 1,001 per kind.
    expect(pagesOf(statements)).toBeLessThan(5_000);
  } finally {
    client.release();
  }
});
