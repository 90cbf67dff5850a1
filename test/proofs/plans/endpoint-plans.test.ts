/** The health check of a queue of webhooks costs the same however many deliveries are kept. */
import { expect, onTestFinished, test } from 'vitest';

import { httpRequest } from '../../../functions/package/http-request.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { createTestDatabase } from '../../support/database.ts';
import { buffers, explain } from '../../support/sql/explained.ts';

test(
  '400,000 kept deliveries cost at most twice the pages of 10,000',
  { timeout: 300_000 },
  async () => {
    const db = await createTestDatabase({ clock: 'real' });
    const client = await db.pool.connect();
    onTestFinished(async () => {
      client.release();
      await db.drop();
    });
    const deliver = httpRequest({ allowedHosts: [], endpoint: () => undefined });
    await leasehold({ jobs: [deliver], database: db.pool }).runDue();
    // Running that many jobs would take minutes, so this writes the rows that they leave behind.
    const countPagesAfter = async (added: number) => {
      await client.query(
        `with new as materialized (select leasehold.new_job_id() as id, n from generate_series(1, $1) n),
       jobs as (
         insert into leasehold.jobs (id, run_at, created_at, max_attempts, home_lane, queue, type, payload, created_by)
         select id, now(), now(), 20, leasehold.lane('normal'), 'webhook.deliver', 'webhook.deliver', '{}', 'test' from new
       ),
       tags as (
         insert into leasehold.job_tags (queue, tag, job_id) select 'webhook.deliver', 'endpoint:' || n % 50, id from new
       )
       insert into leasehold.job_events (job_id, type, actor, next_state) select id, 'completed', 'test', 'succeeded' from new`,
        [added],
      );
      await client.query('analyze leasehold.jobs, leasehold.job_tags, leasehold.job_events');
      const read = () =>
        explain(
          client,
          `select * from leasehold.endpoint_problems('webhook.deliver', '{}', '{}')`,
          [],
        );
      await read();
      return buffers((await read()).at(-1)!.plan);
    };
    const few = await countPagesAfter(10_000);
    expect(few).toBeGreaterThan(50);
    expect(await countPagesAfter(390_000)).toBeLessThanOrEqual(2 * few);
  },
);
