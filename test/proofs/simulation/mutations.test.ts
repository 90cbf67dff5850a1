import { describe, expect, test } from 'vitest';
import { hunt, SEEDS_AFTER_SHOWN } from './hunt.ts';
import { MUTATIONS } from './mutations.ts';
import { testServer, testTemplate } from '../../support/server.ts';

/** One mutation per rule. `npm run prove -- mutations` runs all of them. */
const OF_EACH_RULE = [
  ...new Map(MUTATIONS.toReversed().map((mutation) => [mutation.rule, mutation])).values(),
];

describe('the history of a simulated run shows a broken routine', () => {
  test.each(OF_EACH_RULE)(
    '$rule: $name',
    async (mutation) => {
      const { url } = await testServer();
      const template = await testTemplate();
      const where = { server: url, template };
      const seeds = { from: mutation.shownBy, count: SEEDS_AFTER_SHOWN };
      expect(await hunt(mutation, where, seeds)).toBeDefined();
    },
    300_000,
  );
});
