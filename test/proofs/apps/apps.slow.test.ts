/** The first few of `npm run prove -- apps`. That command also shrinks a failure. */
import { expect, test } from 'vitest';
import { describeRun } from './evidence.ts';
import { drawFeatures, FEATURE_NAMES } from './features.ts';
import { openStage } from './stage.ts';
import { testServer } from '../../support/server.ts';

const ALL = Array.from({ length: 2000 }, (_, index) => index + 1);
/** The first five, and the first one with each feature. */
const SEEDS = [
  ...new Set([
    ...ALL.slice(0, 5),
    ...FEATURE_NAMES.flatMap((name) => ALL.find((seed) => drawFeatures(seed).includes(name)) ?? []),
  ]),
];

test('random apps on the packed package, two in each database, break none of the eleven rules', async () => {
  await using stage = await openStage((await testServer()).url, 6, true);
  const verdicts = await Promise.all(SEEDS.map((seed) => stage.run(seed, drawFeatures(seed))));
  const failed = verdicts.filter(({ violations }) => violations.length > 0);
  if (failed[0]) process.stderr.write(`${describeRun(failed[0].evidence).join('\n')}\n`);
  // One line each, because the summary of `.ci/run` repeats only the start of an error.
  expect(
    failed.flatMap(({ evidence, violations }) =>
      violations.map(({ rule, text }) => `seed ${evidence.plan.seed}, rule ${rule}: ${text}`),
    ),
  ).toEqual([]);
}, 400_000);
