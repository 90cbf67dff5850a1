import { availableParallelism, loadavg } from 'node:os';

import { uuidv7 } from 'uuidv7';

import { callRow, callValue } from '../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../shared/jobs/options.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import { claimJob } from '../support/sql/lease-core.ts';
import type { Experiment, Lab } from './experiment.ts';

const PLACES = 10;
const BATCH = 1000;
const HOUR_MS = 3_600_000;

export const fairShare: Experiment = {
  name: 'fair-share',
  summary: '100,000 jobs of one tenant fall due together: how long another tenant waits',
  run: async (lab) => {
    const faults: string[] = [];
    for (const count of [BATCH, lab.short ? 5 * BATCH : 100 * BATCH]) {
      const queue = `burst of ${count}`;
      await addBurst(lab, queue, count);
      const { starts, ms } = await waitForTurn(lab.sql, queue);
      lab.print(
        `  ${count} jobs fell due: the other tenant waited for ${starts} starts, ${ms.toFixed(0)} ms`,
      );
      if (starts > PLACES) faults.push(`${starts} starts went first, with ${PLACES} places`);
    }
    lab.print(`  one worker; load ${loadavg()[0]?.toFixed(1)} on ${availableParallelism()} cores`);
    return faults;
  },
};

/** Adds delayed jobs of one tenant, and lets them fall due. */
async function addBurst({ sql, pool, progress }: Lab, queue: string, count: number): Promise<void> {
  const settings = { key_mode: 'fair', key_concurrency: PLACES };
  await callValue(sql, 'configure_queue', { queue, settings, actor: 'prove' });
  for (let added = 0; added < count; added += BATCH) {
    progress(`${added} of ${count} jobs added`);
    const jobs = Array.from({ length: BATCH }, () => newJob(queue, 'large', HOUR_MS));
    await enqueueBatch(sql, { jobs, actor: 'prove' });
  }
  // This database has the real clock. So an hour passes for the rows instead, and no routine notices it.
  await pool.query(
    `update leasehold.job_state set run_at = run_at - $2 * interval '1 ms' where queue = $1`,
    [queue, HOUR_MS],
  );
  await pool.query('vacuum leasehold.job_state');
}

/** Adds a job of another tenant, and runs jobs one after another until it starts. */
async function waitForTurn(sql: Sql, queue: string): Promise<{ starts: number; ms: number }> {
  const from = performance.now();
  await enqueueBatch(sql, { jobs: [newJob(queue, 'small', 0)], actor: 'prove' });
  for (let starts = 0; ; starts += 1) {
    const job = await claimJob(sql, queue);
    if (job.ordering_key === 'small') return { starts, ms: performance.now() - from };
    await callRow(sql, 'complete', job);
  }
}

function newJob(queue: string, tenant: string, delayMs: number): NewJob {
  return { id: uuidv7(), queue, type: 't', payload: null, ordering_key: tenant, delay_ms: delayMs };
}
