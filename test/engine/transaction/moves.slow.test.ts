/** Transactions that cancel a job and add its successor, beside a worker. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { callRow, callSql } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';

const remind = defineJob({ type: 'remind', run: () => undefined });

const { app, jobs } = withJobs(await useApp({ jobs: [remind] }));
const { pool, sql } = app.database;

const dispatch = () => callRow(sql, 'continue_cancel', {});

async function claim(limit = 1) {
  const owner = 'worker';
  const rows = await callSql(sql, 'claim', {
    queue: 'remind',
    owner,
    claim_id: uuidv7(),
    lease_seconds: 30,
    limit,
  });
  return rows.map(({ job_id, fencing_token }) => ({ job_id, fencing_token, owner }));
}

describe('leasehold.cancel_at_commit', () => {
  test(
    'leasehold.lock_job_key: 400 concurrent moves of reminders beside a worker lose none',
    { timeout: 120_000 },
    async () => {
      const ROLLBACK = new Error('Roll back.');
      const committed: string[] = [];
      const [moved, succeeded] = [new Set<string | undefined>(), new Set<string | null>()];
      let moves = 0;
      const hasMore = () => moves < 400;
      const mover = async () => {
        while (hasMore()) {
          const at = (moves += 1);
          const dedupKey = `booking ${at % 3}`;
          await jobs
            .transaction(pool, async (tx) => {
              const holders = await jobs.cancel({ job: remind, dedupKey }, { tx });
              const { id, outcome } = await jobs.enqueue(remind, undefined, { dedupKey, tx });
              if (outcome !== 'created') throw new Error(`Move ${at} has lost its reminder.`);
              if (at % 10 === 0) throw ROLLBACK;
              // The key is locked until the commit, so this is the order of the commits.
              committed[at % 3] = id;
              moved.add(holders.outcome);
            })
            .catch((error: unknown) => {
              if (error !== ROLLBACK) throw error;
            });
        }
      };
      const runDue = async () => {
        const leases = await claim(3);
        await dispatch();
        for (const lease of leases) {
          const { outcome } = await callRow(sql, 'complete', lease);
          expect([lease.fencing_token, outcome]).toEqual([
            '1',
            expect.stringMatching(/succeeded|cancelled/),
          ]);
          if (outcome === 'succeeded') succeeded.add(lease.job_id);
        }
      };
      const worker = async () => {
        while (hasMore()) await runDue();
      };
      await Promise.all([worker(), mover(), mover(), mover(), mover()]);
      await callSql(sql, 'free_keys', { queue: 'remind', limit: 10, actor: 'test' });
      await runDue();
      expect(committed.map((id) => succeeded.has(id))).toEqual([true, true, true]);
      expect([...moved]).toEqual(expect.arrayContaining(['cancelled', 'cancel_requested']));
    },
  );
});
