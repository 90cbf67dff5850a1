/** Priorities under a flood and beside an old backlog. The judge knows only when each job became due, and when it started. */
import { describe, expect, test } from 'vitest';

import { callRow } from '../../../shared/database/call-sql.ts';
import { PRIORITIES } from '../../../shared/jobs/options.ts';
import type { Priority } from '../../../shared/jobs/options.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { addBatch, claimJobs, newJob } from '../../support/sql/lease-core.ts';
import { withSeededRandom } from '../../support/sql/seeded-random.ts';

const db = await useDatabase();

const STEP_SECONDS = 10;
const SERVED = 10;
const LEVEL_SECONDS = 300;

interface Due {
  readonly priority: Priority;
  /** In seconds. */
  readonly dueAt: number;
}

/** A job that has started, and the first due job of each priority at that moment. */
interface Start extends Due {
  readonly at: number;
  readonly heads: readonly Due[];
}

/**
 * Runs a queue whose worker starts `SERVED` jobs per step, in claims of random sizes.
 *
 * @param backlog jobs that have waited for twenty minutes when the first step begins
 */
function simulate(seed: number, steps: number, backlog: Priority[], arrive: () => Priority[]) {
  return withSeededRandom(db, async ({ pool, sql }) => {
    const random = new SeededRandom(seed);
    const due = new Map<string, Due>();
    const starts: Start[] = [];
    let clock = 0;
    const add = async (priorities: Priority[], thenSeconds: number): Promise<void> => {
      const jobs = priorities.map((priority) => ({ ...newJob(), priority }));
      if (jobs.length > 0) await addBatch(sql, jobs);
      for (const { id, priority } of jobs) due.set(id, { priority, dueAt: clock });
      clock += thenSeconds;
      await advanceClock(pool, thenSeconds * 1000);
    };
    await add(backlog, 1200);
    for (let step = 0; step < steps; step += 1) {
      await add(arrive(), STEP_SECONDS);
      for (let left = SERVED, limit = 0; left > 0; left -= limit) {
        limit = random.between(1, left);
        const claim = { queue: 'emails', owner: 'w', claim_id: crypto.randomUUID(), limit };
        for (const job of await claimJobs(sql, claim)) {
          const waiting = [...due.values()];
          const heads = PRIORITIES.flatMap(
            (one) => waiting.find(({ priority }) => priority === one) ?? [],
          );
          starts.push({ ...(due.get(job.job_id) as Due), at: clock, heads });
          due.delete(job.job_id);
          await callRow(sql, 'complete', { ...job, owner: 'w' });
        }
      }
    }
    return starts;
  });
}

const rank = ({ priority, dueAt }: Due): number =>
  dueAt + PRIORITIES.indexOf(priority) * LEVEL_SECONDS;

/** Returns the share of the starts that went to a lower priority, among those in which aging favoured one. */
function getAgedShare(starts: readonly Start[]): number {
  const contested = starts.filter(({ heads }) =>
    heads.some((head) => rank(head) < rank(heads[0] as Due)),
  );
  expect(contested.length).toBeGreaterThan(200);
  return (
    contested.filter(({ priority, heads }) => priority !== heads[0]?.priority).length /
    contested.length
  );
}

describe('priorities', { timeout: 120_000 }, () => {
  test('S1.13 under an endless flood of high jobs, a low job waits for its head start, and then for five starts per older low job; crash test (h)', async () => {
    // The high jobs alone would keep the worker busy.
    const flood: Priority[] = [...Array<Priority>(SERVED).fill('high'), 'low'];
    const starts = await simulate(1, 180, [], () => flood);
    const waitsOf = (one: Priority) =>
      starts.filter(({ priority }) => priority === one).map(({ at, dueAt }) => at - dueAt);
    const [longestHigh, longestLow] = [Math.max(...waitsOf('high')), Math.max(...waitsOf('low'))];
    // One low job arrives per step, and a fifth of the starts is two, so they catch up as soon as they have aged.
    expect(waitsOf('low').length).toBeGreaterThan(80);
    expect(longestLow).toBeLessThanOrEqual(longestHigh + 2 * LEVEL_SECONDS + 6 * STEP_SECONDS);
    expect(longestLow).toBeGreaterThan(longestHigh);
  });

  test.each([1, 2, 3])(
    'beside an old backlog, aging gets one start in five, and the highest priority the rest: seed %i',
    async (seed) => {
      const random = new SeededRandom(seed);
      const backlog = Array.from({ length: 500 }, () => random.pick(['normal', 'low'] as const));
      const starts = await simulate(seed, 60, backlog, () =>
        Array.from({ length: random.between(8, 14) }, () =>
          random.pick(['urgent', 'high'] as const),
        ),
      );
      expect(getAgedShare(starts)).toBeGreaterThan(0.14);
      expect(getAgedShare(starts)).toBeLessThan(0.26);
      // Within a priority, the oldest job goes first.
      const isHead = ({ priority, dueAt, heads }: Start) =>
        heads.some((head) => head.priority === priority && head.dueAt === dueAt);
      expect(starts.filter((start) => !isHead(start))).toEqual([]);
    },
  );
});
