import { beforeAll, expect, test } from 'vitest';
import { MAX_PEAK_SHARE, peakShare, retryStorm } from '../../../proofs/retry-storm.ts';
import type { Storm } from '../../../proofs/retry-storm.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { withSeededRandom } from '../../../support/sql/seeded-random.ts';

let storm: Storm;
const database = await useDatabase({ resetPer: 'file' });
beforeAll(async () => {
  storm = await withSeededRandom(database, retryStorm);
});

test('S1.9 1,000 jobs that fail together are retried at different times: at most 6 % in one second', () => {
  expect(storm.fullJitter.reduce((sum, count) => sum + count)).toBe(1000);
  expect(peakShare(storm.fullJitter)).toBeLessThanOrEqual(MAX_PEAK_SHARE);
});

test('S1.9 without jitter, all of them would be retried in the same second', () => {
  expect(peakShare(storm.fixed)).toBe(1);
  expect(peakShare(storm.exponential)).toBe(1);
});
