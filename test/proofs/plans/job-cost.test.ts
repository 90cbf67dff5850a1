import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { createTestDatabase, type OwnDatabase } from '../../support/database.ts';
import { measureJobCosts, STAGES, type JobCost, type Stage } from '../../support/sql/job-cost.ts';
import { withoutAutovacuum } from '../../support/sql/old-snapshot.ts';

/** The highest allowed costs of a job. `npm run prove -- plans` prints the real costs. */
const BOUNDS: Readonly<Record<Stage, Omit<JobCost, 'roundTrips' | 'commits'>>> = {
  'enqueue, one per call': { walBytes: 1_000, indexEntries: 5, pages: 30 },
  'enqueue, 1,000 per call': { walBytes: 950, indexEntries: 5, pages: 30 },
  claim: { walBytes: 880, indexEntries: 5, pages: 40 },
  complete: { walBytes: 450, indexEntries: 2, pages: 20 },
};

let db: OwnDatabase;
let costs: Readonly<Record<Stage, JobCost>>;
beforeAll(async () => {
  db = await createTestDatabase({ clock: 'real' });
  await withoutAutovacuum(db.pool);
  costs = await measureJobCosts(db.pool);
});
afterAll(() => db.drop());

describe('the cost of a job', () => {
  test('claiming and completing a job takes two queries and two commits', () => {
    const { claim, complete } = costs;
    expect(claim.roundTrips + complete.roundTrips).toBe(2);
    expect(claim.commits + complete.commits).toBe(2);
  });

  test('adding 1,000 jobs in one call takes one query and one commit', () => {
    const { roundTrips, commits } = costs['enqueue, 1,000 per call'];
    expect([roundTrips, commits]).toEqual([1 / 1_000, 1 / 1_000]);
  });

  test.each(STAGES)(
    '%s: write-ahead log, index entries and pages stay within their limits',
    (stage) => {
      const { walBytes, indexEntries, pages } = BOUNDS[stage];
      expect(costs[stage].walBytes).toBeLessThan(walBytes);
      expect(costs[stage].indexEntries).toBe(indexEntries);
      expect(costs[stage].pages).toBeLessThan(pages);
    },
  );

  test('claiming and completing a plain job writes at most 1,300 bytes of log', () => {
    expect(costs.claim.walBytes + costs.complete.walBytes).toBeLessThanOrEqual(1_300);
  });

  test('the measurement notices one more index on the table of live jobs', async () => {
    await db.pool.query('create index one_more on leasehold.job_state (run_at)');
    const { claim } = await measureJobCosts(db.pool, ['claim']);
    // Splitting a page counts as an entry too.
    expect(claim.indexEntries).toBeGreaterThanOrEqual(costs.claim.indexEntries + 1);
    expect(claim.walBytes).toBeGreaterThan(costs.claim.walBytes + 30);
  });
});
