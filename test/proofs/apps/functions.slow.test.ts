/** A few of `npm run prove -- apps --functions`, each with a kill and lost responses. */
import { expect, test } from 'vitest';
import { describeRun, getNotes } from './evidence.ts';
import { drawFeatures } from './features.ts';
import { openStage } from './stage.ts';
import { testServer } from '../../support/server.ts';

const SEEDS = [21, 5, 6, 8, 9];

test('random apps break no rule as functions, under kills and lost responses', async () => {
  await using stage = await openStage((await testServer()).url, 3);
  const verdicts = await Promise.all(
    SEEDS.map((seed) => stage.run(seed, [...drawFeatures(seed, true), 'kill', 'lostResponses'])),
  );
  for (const { evidence, violations } of verdicts) {
    if (violations.length > 0) process.stderr.write(`${describeRun(evidence).join('\n')}\n`);
    expect(violations, `seed ${evidence.plan.seed}`).toEqual([]);
    expect(getNotes(evidence.notes, 'lost')).not.toEqual([]);
  }
}, 400_000);
