/** What the dispatcher reads of long queues. */
import { expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import { buffers, explain } from '../../../support/sql/explained.ts';

// The shared database has the dead rows of other files, which would count as reads.
const db = await useDatabase({ changesSchema: true });

test('reads a few rows per queue, however long the queues are', async () => {
  await db.pool.query(`insert into leasehold.queues (name) values ('mine'), ('elsewhere')`);
  await db.pool.query(
    `insert into leasehold.job_state (job_id, run_at, max_attempts, lane, home_lane, queue)
       select gen_random_uuid(), clock_timestamp() + i * interval '1 ms' - interval '10 seconds', 5, 3, 3,
         case i % 2 when 0 then 'mine' else 'elsewhere' end
       from generate_series(1, 40000) i`,
  );
  const client = await db.pool.connect();
  try {
    await client.query('analyze leasehold.job_state');
    const call = `select leasehold.next_wake('["mine"]')`;
    // The first run also reads the catalogue, for the plans and for their output.
    await explain(client, call, []);
    const statements = await explain(client, call, []);
    const outer = statements.at(-1);
    expect(outer && buffers(outer.plan)).toBeLessThan(120);
  } finally {
    client.release();
  }
});
