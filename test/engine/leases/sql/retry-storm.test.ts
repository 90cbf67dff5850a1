import { afterAll, beforeAll, expect, test } from 'vitest';
import { MAX_PEAK_SHARE, peakShare, retryStorm } from '../../../proofs/retry-storm.ts';
import type { Storm } from '../../../proofs/retry-storm.ts';
import { createTestDatabase } from '../../../support/database.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { withSeededRandom } from '../../../support/sql/seeded-random.ts';

let database: TestDatabase;
let storm: Storm;
beforeAll(async () => {
  database = await createTestDatabase();
  storm = await withSeededRandom(database, retryStorm);
});
afterAll(() => database.drop());

test('S1.9 1,000 jobs that fail together are retried at different times: at most 6 % in one second', () => {
  expect(storm.fullJitter.reduce((sum, count) => sum + count)).toBe(1000);
  expect(peakShare(storm.fullJitter)).toBeLessThanOrEqual(MAX_PEAK_SHARE);
});

test('S1.9 without jitter, all of them would be retried in the same second', () => {
  expect(peakShare(storm.fixed)).toBe(1);
  expect(peakShare(storm.exponential)).toBe(1);
});
