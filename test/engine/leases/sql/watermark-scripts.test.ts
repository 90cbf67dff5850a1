/**
 * Low watermarks never hide a job. Each script forces one order of transactions, and checks the watermarks after each step.
 * test/proofs/simulation/watermarks.test.ts shows that each script finds its fault, and adds random sequences.
 */
import { afterAll, expect, test } from 'vitest';

import { checkWatermarks } from '../../../proofs/simulation/check-watermarks.ts';
import { WATERMARK_FAULTS } from '../../../proofs/simulation/watermark-faults.ts';
import type { WatermarkStep } from '../../../proofs/simulation/watermark-steps.ts';
import { createWatermarkDatabase } from '../../../proofs/simulation/watermark-world.ts';

const db = await createWatermarkDatabase();
afterAll(() => db.drop());

test.each(WATERMARK_FAULTS.map(({ name, shownBy }) => [name, shownBy] as const))(
  'low watermarks hide no job, as they would if %s',
  async (_, script) => {
    await expect(checkWatermarks(db.pool, script)).resolves.toBeUndefined();
  },
);

test('a claim in a transaction that began before the clock stepped back hides no later job', async () => {
  const jobs = [{ priority: 'normal', delayMs: 0, key: 0, dedup: false }] as const;
  const script: WatermarkStep[] = [
    { do: 'enqueue', slot: 1, jobs },
    { do: 'the clock steps back', ms: 900 },
    { do: 'claim', slot: 1, limit: 1 },
    { do: 'enqueue', slot: 2, jobs },
    { do: 'time passes', ms: 11_000 },
    { do: 'commit', slot: 1 },
    { do: 'claim', slot: 0, limit: 1 },
  ];
  await expect(checkWatermarks(db.pool, script)).resolves.toBeUndefined();
});
