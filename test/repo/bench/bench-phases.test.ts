import { expect, test } from 'vitest';

import { splitRun } from '../../bench/support/phases.ts';

test('a slow start lengthens the start-up, and leaves the steady rate alone', () => {
  // Three rounds of 100 jobs take a second each, after 500 ms for connecting.
  expect(splitRun(300, 100, { begunAt: 0, warmAt: 1500, endedAt: 3500 })).toEqual({
    startUpMs: 1500,
    steadyPerSecond: 100,
  });
});

test('a run that fills its slots only once has no steady rate', () => {
  expect(splitRun(30, 100, { begunAt: 0, warmAt: 50, endedAt: 60 }).steadyPerSecond).toBeNaN();
});
