/** Reading a page of jobs uses indexes, and plans the query once. */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { createTestDatabase, type OwnDatabase } from '../../support/database.ts';
import { nodes, runExplained } from '../../support/sql/explained.ts';

let db: OwnDatabase;
beforeAll(async () => {
  db = await createTestDatabase({ clock: 'real' });
});
afterAll(() => db.drop());

const PAGE = 20;

test('a page of jobs gets its documents from one generic plan, which reads them by index', async () => {
  const client = await db.pool.connect();
  try {
    await client.query(
      `select leasehold.enqueue_batch((
         select jsonb_agg(jsonb_build_object('id', leasehold.new_job_id(), 'queue', 'q', 'type', 't', 'payload', 1))
         from generate_series(1, 100)
       ), 'test')`,
    );
    // Without statistics the tables look empty, and Postgres may choose a bad plan.
    await client.query(`analyze`);
    const { statements } = await runExplained(client, {
      text: `select leasehold.list_jobs('{}', ${PAGE}, null)`,
    });
    const documents = statements.filter(({ text }) => text.includes("'waiting_for'"));
    expect(documents).toHaveLength(1);
    for (const { plan } of documents) {
      const all = nodes(plan);
      expect(all.filter((node) => /Seq Scan|Bitmap|Hash|Merge/.test(node['Node Type']))).toEqual(
        [],
      );
      // A plan for one job would contain its id.
      expect(JSON.stringify(plan)).not.toContain("'::uuid");
    }
  } finally {
    client.release();
  }
});
