import { expect, test } from 'vitest';

import { pastTime, seconds } from '../../../infra/cli/options.ts';
import { milliseconds } from '../../../shared/lib/time.ts';
import type { Duration } from '../../../shared/lib/time.ts';

test.each<[Duration, number]>([
  ['250 ms', 250],
  ['1 s', 1000],
  ['5s', 5000],
  ['10m', 600_000],
  ['1d', 86_400_000],
  ['1.5 min', 90_000],
  ['2 hours', 7_200_000],
  ['3 days', 259_200_000],
  ['1 week', 604_800_000],
])('%s is %i ms, in code and on the command line', (text, expected) => {
  expect(milliseconds(text)).toBe(expected);
  expect(seconds(text)).toBe(expected / 1000);
  expect(pastTime(text, 1e12)).toBe(new Date(1e12 - expected).toISOString());
});

test.each(['', '10', '10  min', '-1 s', '1 s ', '1e3 s', 'NaN s', '5 toString', '5 fortnights'])(
  '%j is refused',
  (text) => {
    expect(() => milliseconds(text as Duration)).toThrow('is not a duration');
  },
);
