/** The same as `npm run prove -- apps --faults`. */
import { expect, test } from 'vitest';
import { FAULTS } from './faults.ts';
import { RULES } from './rules.ts';
import { showFault, shrink } from './search.ts';
import { openStage } from './stage.ts';
import { testServer } from '../../support/server.ts';

test('the check of each rule notices a deliberate fault', async () => {
  await using stage = await openStage((await testServer()).url, 5);
  const verdicts = await Promise.all(FAULTS.map((fault) => showFault(stage, fault)));
  const shown = FAULTS.filter((_, index) => verdicts[index] !== undefined);
  expect(shown).toEqual(FAULTS);
  expect([...new Set(shown.map(({ rule }) => rule))]).toEqual(RULES.map((_, index) => index + 1));
}, 600_000);

test('a failure shrinks to the features that it needs', async () => {
  await using stage = await openStage((await testServer()).url, 3);
  const fault = FAULTS.find(({ features }) => features.join() === 'streams');
  const faulty = { run: (seed, features) => stage.run(seed, features, fault) } satisfies Parameters<
    typeof shrink
  >[0];
  const failed = await faulty.run(1, ['steps', 'logs', 'streams', 'priority', 'transactions']);
  const { evidence } = await shrink(faulty, failed, fault?.rule ?? 0);
  expect(evidence.plan.features).toEqual(['streams']);
}, 400_000);
