import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callRow } from '../../../shared/database/call-sql.ts';
import type { Priority } from '../../../shared/jobs/options.ts';
import { addBatch, newJob, tryClaim } from '../../support/sql/lease-core.ts';
import { advanceClock } from '../../support/clock.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { OwnDatabase } from '../../support/database.ts';

let db: OwnDatabase;
beforeAll(async () => {
  db = await createTestDatabase();
});
afterAll(() => db.drop());

/** The time that passes in each step. */
const STEP_SECONDS = 10;
const STEPS = 180;
/** Ten jobs of high priority per job of low priority, and 20 % more than the worker can do. */
const ARRIVALS = 12;
const SERVED = 10;
/** The bonus of a high job over a low one: two steps of priority, five minutes each; see leasehold.claim. */
const BONUS_SECONDS = 600;

describe('priorities under a flood', () => {
  test('S1.13 at 120 % load, with ten high jobs per low job, a low job waits at most the bonus longer than a high job; crash test (h)', async () => {
    const queue = 'flood';
    let clock = 0;
    let sinceLow = 0;
    const arrivedAt = new Map<string, number>();
    const waits: Record<'high' | 'low', number[]> = { high: [], low: [] };

    for (let step = 0; step < STEPS; step += 1) {
      clock += STEP_SECONDS;
      await advanceClock(db.pool, STEP_SECONDS * 1000);
      const jobs = Array.from({ length: ARRIVALS }, () => {
        sinceLow = (sinceLow + 1) % 11;
        const priority: Priority = sinceLow === 0 ? 'low' : 'high';
        return newJob({ queue, priority, id: uuidv7() });
      });
      await addBatch(db.sql, jobs);
      for (const job of jobs) arrivedAt.set(job.id, clock);
      for (let i = 0; i < SERVED; i += 1) {
        const taken = await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() });
        if (taken === undefined) break;
        const { job_id: jobId, priority } = taken;
        waits[priority === 'low' ? 'low' : 'high'].push(clock - (arrivedAt.get(jobId) ?? 0));
        await callRow(db.sql, 'complete', { ...taken, owner: 'w' });
      }
    }

    // Low jobs run during the flood: about as many as arrived early enough to have waited for the bonus.
    expect(waits.low.length).toBeGreaterThan(80);
    const longestHigh = Math.max(...waits.high);
    const longestLow = Math.max(...waits.low);
    expect(longestLow).toBeLessThanOrEqual(longestHigh + BONUS_SECONDS + STEP_SECONDS);
    // High priority still helps: high jobs wait less.
    expect(longestLow).toBeGreaterThan(longestHigh);
  }, 120_000);
});
