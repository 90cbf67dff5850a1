import type { Mutation } from './mutations.ts';
import { STEP_MUTATIONS } from './step-mutations.ts';
import { prepareGround, type GroundOptions } from './world/ground.ts';
import { runSeed } from './world/run-seed.ts';
import { STEPS_EVERY } from './world/world.ts';

/** The first seed that showed a mutation, with the text of the broken rule. */
export interface Caught {
  readonly seed: number;
  readonly text: string;
}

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
): Promise<Caught | undefined> {
  const ground = await prepareGround({ ...where, ...mutation });
  try {
    for (let seed = seeds.from, left = seeds.count; left > 0; seed += 1) {
      if (STEP_MUTATIONS.includes(mutation) !== (seed % STEPS_EVERY === 0)) continue;
      left -= 1;
      const { faults } = await runSeed(ground, seed);
      const fault = faults.find(({ rule }) => rule === mutation.rule);
      if (fault !== undefined) return { seed, text: fault.text };
    }
    return undefined;
  } finally {
    await ground.drop();
  }
}
