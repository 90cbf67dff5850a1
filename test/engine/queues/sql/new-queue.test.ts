/** The first job of a queue also creates the queue. Both can commit in the middle of a call that has found no queue. */
import { uuidv7 } from 'uuidv7';
import { beforeAll, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { addJob, eventTypes, tryClaim } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const lab = withQueue(await useDatabase({ changesSchema: true }));
const { pool } = lab.db;

const GATE = 'pg_advisory_xact_lock(1)';

// A call reaches these routines after it has looked for the queue. The test adds a lock to pause the call there.
beforeAll(async () => {
  for (const routine of ['leasehold.lock_by_lane', 'leasehold.bury_orphans']) {
    const { rows } = await pool.query<{ source: string }>(
      'select pg_get_functiondef($1::regproc) as source',
      [routine],
    );
    await pool.query(String(rows[0]?.source).replace(/^begin$/m, `begin perform ${GATE};`));
  }
});

const CALLS = Object.entries<(sql: Sql, queue: string) => Promise<unknown>>({
  'a claim': (sql, queue) => tryClaim(sql, { queue, owner: 'early', claim_id: uuidv7() }),
  'the tick': (sql, queue) => callValue(sql, 'reap', { queue, limit: 20, actor: 'tick' }),
});

test.each(CALLS)('%s that finds no queue leaves the first job pending', async (_, call) => {
  let jobId = '';
  await lab.overlap(
    async (sql) => {
      jobId = await addJob(sql, { queue: lab.queue });
      await sql.query(`select ${GATE}`, []);
    },
    (sql) => call(sql, lab.queue),
    () => lab.untilBlocked(() => 1),
  );
  expect(await eventTypes(pool, jobId)).toEqual(['created']);
  expect(await lab.claim()).toMatchObject({ job_id: jobId, attempt: 1 });
});
