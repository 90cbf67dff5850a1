/**
 * Claim floors never hide a job. Each script forces one order of transactions, and checks the floors after each step.
 * test/simulation/floors.test.ts shows that each script finds its fault, and adds random sequences.
 */
import { afterAll, expect, test } from 'vitest';

import { checkFloors } from '../../simulation/check-floors.ts';
import { FLOOR_FAULTS } from '../../simulation/floor-faults.ts';
import type { FloorStep } from '../../simulation/floor-steps.ts';
import { createFloorDatabase } from '../../simulation/floor-world.ts';

const db = await createFloorDatabase();
afterAll(() => db.drop());

test.each(FLOOR_FAULTS.map(({ name, shownBy }) => [name, shownBy] as const))(
  'claim floors hide no job, as they would if %s',
  async (_, script) => {
    await expect(checkFloors(db.pool, script)).resolves.toBeUndefined();
  },
);

test('a claim in a transaction that began before the clock stepped back hides no later job', async () => {
  const jobs = [{ priority: 'normal', delayMs: 0, key: 0, dedup: false }] as const;
  const script: FloorStep[] = [
    { do: 'enqueue', slot: 1, jobs },
    { do: 'the clock steps back', ms: 900 },
    { do: 'claim', slot: 1, limit: 1 },
    { do: 'enqueue', slot: 2, jobs },
    { do: 'time passes', ms: 11_000 },
    { do: 'commit', slot: 1 },
    { do: 'claim', slot: 0, limit: 1 },
  ];
  await expect(checkFloors(db.pool, script)).resolves.toBeUndefined();
});
