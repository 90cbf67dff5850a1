import { expect, test } from 'vitest';

import {
  createAxis,
  isRoutine,
  toEntries,
  type Entry,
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

test('many waits leave most of the axis to the work, even if each is shorter than the work', () => {
  const work = Array.from({ length: 10 }, (_, n) => ({ from: n * 1000, to: n * 1000 + 100 }));
  const { place } = createAxis({ from: 0, to: 10_000 }, work);
  expect(work.reduce((sum, { from, to }) => sum + place(to) - place(from), 0)).toBeGreaterThan(60);
});

test('an attempt is routine only if its steps tell the whole story', () => {
  const period = { fencing_token: '1', started_at: at(0), ended_at: at(5000) };
  const step = { ...period, kind: 'step' };
  const check = (steps: object[], attempt = {}, entry = {}) =>
    isRoutine(
      { steps } as unknown as Job,
      { attempt: { ...period, outcome: 'suspended', run_ms: 5000, ...attempt }, ...entry } as Entry,
    );
  expect(check([step])).toBe(true);
  expect(check([], { outcome: 'succeeded', run_ms: 5 })).toBe(false);
  expect(check([{ ...step, ended_at: at(10) }])).toBe(false);
  expect(check([step], { outcome: 'failed' })).toBe(false);
  expect(check([step], {}, { queued_ms: 2000 })).toBe(false);
  expect(check([step], {}, { byPerson: true })).toBe(false);
});
