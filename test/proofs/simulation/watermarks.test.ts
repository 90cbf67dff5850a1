import * as fc from 'fast-check';
import { afterAll, describe, expect, test } from 'vitest';
import { checkWatermarks, noCoverage } from './check-watermarks.ts';
import { WATERMARK_FAULTS } from './watermark-faults.ts';
import { watermarkSteps } from './watermark-steps.ts';
import { createWatermarkDatabase } from './watermark-world.ts';

/** After a change to claims or watermarks, run this file once with `WATERMARK_SEQUENCES=1500`. */
const SEQUENCES = Number(process.env['WATERMARK_SEQUENCES'] ?? 60);

const sound = await createWatermarkDatabase();
afterAll(() => sound.drop());

describe('low watermarks', () => {
  test(
    `in ${SEQUENCES} random sequences of late commits, retries, heartbeats, pauses and clock steps, claims find every due job`,
    async () => {
      const coverage = noCoverage();
      // A failure prints its seed and path. Add them to the options below to repeat it.
      await fc.assert(
        fc.property(watermarkSteps, (sequence) => checkWatermarks(sound.pool, sequence, coverage)),
        { numRuns: SEQUENCES },
      );
      // The sequences often reached situations in which watermarks matter.
      expect(coverage.inForce).toBeGreaterThan(500);
      expect(coverage.ofInFlight).toBeGreaterThan(20);
      expect(coverage.watermarked).toBeGreaterThan(50);
    },
    SEQUENCES * 5_000,
  );

  // test/engine/leases/sql/watermark-scripts.test.ts runs the same scripts on the sound routines.
  test.each(WATERMARK_FAULTS)('the check finds a fault: $name', async ({ faults, shownBy }) => {
    const faulty = await createWatermarkDatabase(faults);
    try {
      await expect(checkWatermarks(faulty.pool, shownBy)).rejects.toThrow(
        /below the watermark|nothing due|row from the future/,
      );
    } finally {
      await faulty.drop();
    }
  });
});
