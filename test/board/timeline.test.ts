import { expect, test } from 'vitest';

import { axisOf, entriesOf } from '../../functions/board/client/views/timeline/entries.ts';
import type { Job } from '../../functions/board/client/wire.ts';

const at = (ms: number): string => new Date(ms).toISOString();

test('a short step stays visible next to a wait of three days', () => {
  const end = at(3 * 86_400_000);
  const axis = axisOf([
    { key: 'a', name: 'charge', started_at: at(0), ended_at: at(200) },
    { key: 'b', name: 'cool off', started_at: at(200), ended_at: end },
  ]);
  expect(axis(at(200))).toBeGreaterThan(10);
  expect(axis(at(200))).toBeLessThan(axis(end) / 2);
  expect(axis(end)).toBeLessThan(axis(null));
});

test('an attempt that finishes a step does not repeat the number of an earlier one', () => {
  const attempts = [1, 2, 1].map((attempt, index) => ({
    attempt,
    started_at: at(index),
    outcome: 'failed',
    next_state: 'pending',
  }));
  const job = { attempts, lease: null, steps: [] } as unknown as Job;
  expect(entriesOf(job, [], false).map(({ name }) => name)).toEqual([
    'Attempt 1',
    'Attempt 2',
    'Continued',
  ]);
});
