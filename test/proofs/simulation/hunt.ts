import { findSeed, listSeeds, type Finding } from '../runner.ts';
import type { Mutation } from './mutations.ts';
import { STEP_MUTATIONS } from './step-mutations.ts';
import { prepareGround, type GroundOptions } from './world/ground.ts';
import { runSeed } from './world/run-seed.ts';
import { STEPS_EVERY } from './world/world.ts';

/**
 * Postgres decides a few things by itself, so a seed may not show the fault again. Then the next seeds are tried, up
 * to this many in all.
 */
export const SEEDS_AFTER_SHOWN = 15;

/**
 * Runs seeds with broken routines until a history breaks the expected rule. A fault in steps gets only seeds with
 * steps, and other faults get the other seeds.
 *
 * @returns undefined if no seed shows the fault
 */
export async function hunt(
  mutation: Mutation,
  where: Pick<GroundOptions, 'server' | 'template'>,
  seeds: { readonly from: number; readonly count: number },
): Promise<Finding | undefined> {
  const fitting = listSeeds(seeds.from, seeds.count * STEPS_EVERY).filter(
    (seed) => STEP_MUTATIONS.includes(mutation) === (seed % STEPS_EVERY === 0),
  );
  const ground = await prepareGround({ ...where, ...mutation });
  try {
    return await findSeed(fitting.slice(0, seeds.count), async (seed) => {
      const { faults } = await runSeed(ground, seed);
      return faults.find(({ rule }) => rule === mutation.rule)?.text;
    });
  } finally {
    await ground.drop();
  }
}
