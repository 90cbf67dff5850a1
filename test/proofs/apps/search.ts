/** The two searches on a stage: for the smallest app that breaks a rule, and for an app that shows a deliberate fault. */
import { findSeed, listSeeds, type Finding } from '../runner.ts';
import type { Fault } from './faults.ts';
import type { FeatureName } from './features.ts';
import type { Stage, Verdict } from './stage.ts';

/** A race does not show in every run. */
const TRIES = 3;
const FAULT_SEEDS = 12;

/** Leaves out features for as long as the app still breaks the rule. Returns the last run that broke it. */
export async function shrink(
  stage: Pick<Stage, 'run'>,
  failed: Verdict,
  rule: number,
): Promise<Verdict> {
  const { seed } = failed.evidence.plan;
  let smallest = failed;
  const getFeatures = () => smallest.evidence.plan.features as readonly FeatureName[];
  // First in large parts, because most features have nothing to do with the failure.
  for (let size = Math.ceil(getFeatures().length / 2); size >= 1; size = Math.floor(size / 2)) {
    for (let at = 0; at < getFeatures().length;) {
      const fewer = getFeatures().toSpliced(at, size);
      const runs = await Promise.all(Array.from({ length: TRIES }, () => stage.run(seed, fewer)));
      const broken = runs.find((run) => breaks(run, rule));
      if (broken === undefined) at += size;
      else smallest = broken;
    }
  }
  return smallest;
}

/** Returns the first app that breaks the rule with the fault, and keeps it without. */
export function showFault(stage: Stage, fault: Fault): Promise<Finding | undefined> {
  const { features, rule, says = '' } = fault;
  return findSeed(listSeeds(1, FAULT_SEEDS), async (seed) => {
    const { violations } = await stage.run(seed, features, fault);
    const found = violations.find((one) => one.rule === rule && one.text.includes(says));
    if (found === undefined || breaks(await stage.run(seed, features), rule)) return undefined;
    return `rule ${rule}: ${found.text}`;
  });
}

export function breaks({ violations }: Verdict, rule: number): boolean {
  return violations.some((violation) => violation.rule === rule);
}
