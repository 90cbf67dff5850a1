import { expect, test } from 'vitest';

import {
  createAxis,
  toEntries,
} from '../../functions/dashboard/client/views/job/timeline-entries.ts';
import type { Job } from '../../shared/jobs/schemas.ts';

const at = (ms: number): string => new Date(ms).toISOString();

test('a short step stays visible next to a wait of three days', () => {
  const { place, stretches } = createAxis({ from: 0, to: 3 * 86_400_000 }, [{ from: 0, to: 300 }]);
  expect([0, 100, 300, 3 * 86_400_000].map(place)).toEqual([0, 25, 75, 100]);
  expect(stretches.map(({ shortened }) => shortened)).toEqual([false, true]);
});

test('an attempt that finishes a step does not repeat the number of an earlier one', () => {
  const attempts = [1, 2, 1].map((attempt, index) => ({
    attempt,
    started_at: at(index),
    outcome: 'failed',
    next_state: 'retrying',
  }));
  const job = { attempts, lease: null, steps: [] } as unknown as Job;
  expect(toEntries(job, [], false).map(({ name }) => name)).toEqual([
    'Attempt 1',
    'Attempt 2',
    'Continued',
  ]);
});
