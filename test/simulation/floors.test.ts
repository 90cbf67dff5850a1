import fc from 'fast-check';
import { afterAll, describe, expect, test } from 'vitest';
import { checkFloors, noCoverage } from './check-floors.ts';
import { FLOOR_FAULTS } from './floor-faults.ts';
import { floorSteps } from './floor-steps.ts';
import { createFloorDatabase } from './floor-world.ts';

/** After a change to claims or floors, run this file once with `FLOOR_SEQUENCES=1500`. */
const SEQUENCES = Number(process.env['FLOOR_SEQUENCES'] ?? 60);

const sound = await createFloorDatabase();
afterAll(() => sound.drop());

describe('claim floors', () => {
  test(
    `B.2 in ${SEQUENCES} random sequences of late commits, retries, heartbeats, pauses and clock steps, claims find every due job`,
    async () => {
      const coverage = noCoverage();
      // A failure prints its seed and path. Add them to the options below to repeat it.
      await fc.assert(
        fc.asyncProperty(floorSteps, (sequence) => checkFloors(sound.pool, sequence, coverage)),
        { numRuns: SEQUENCES },
      );
      // The sequences often reached situations in which floors matter.
      expect(coverage.inForce).toBeGreaterThan(500);
      expect(coverage.ofSuspects).toBeGreaterThan(20);
      expect(coverage.floored).toBeGreaterThan(50);
    },
    SEQUENCES * 5_000,
  );

  // test/sql/leases/floor-scripts.test.ts runs the same scripts on the sound routines.
  test.each(FLOOR_FAULTS)('the check finds a fault: $name', async ({ faults, shownBy }) => {
    const faulty = await createFloorDatabase(faults);
    try {
      await expect(checkFloors(faulty.pool, shownBy)).rejects.toThrow(
        /below the floor|nothing due|row from the future/,
      );
    } finally {
      await faulty.drop();
    }
  });
});
