import { isDeepStrictEqual } from 'node:util';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { prepareGround, type Ground } from './world/ground.ts';
import { runSeed, type SeedResult } from './world/run-seed.ts';
import { testServer, testTemplate } from '../../support/server.ts';

/** A quick check. `npm run prove -- simulation` runs many more. */
const SEEDS = Array.from({ length: 10 }, (_, index) => index + 1);

let ground: Ground;
beforeAll(async () => {
  const { url: server } = await testServer();
  const template = await testTemplate();
  ground = await prepareGround({ server, template });
});
afterAll(() => ground.drop());

const results: SeedResult[] = [];

describe('the history of a simulated deployment follows every rule', () => {
  // To repeat a seed and print its log: npm run prove -- simulation --seeds 1 --from <seed>
  test.each(SEEDS)(
    'seed %i',
    async (seed) => {
      const result = await runSeed(ground, seed);
      results.push(result);
      expect(result.faults).toEqual([]);
    },
    60_000,
  );

  test('the seeds cover expired leases, lost answers, kills and restarts', () => {
    const sum = (count: (result: SeedResult) => number): number =>
      results.reduce((all, result) => all + count(result), 0);
    const tally = {
      expiries: sum(({ report }) => report.expiries),
      holds: sum(({ report }) => report.holds),
      suspensions: sum(({ report }) => report.suspensions),
      consumed: sum(({ report }) => report.consumed),
      leasesLost: sum(({ tally }) => tally.leasesLost),
      lostAnswers: sum(({ tally }) => tally.lostAnswers),
      waits: sum(({ tally }) => tally.waits),
      kills: sum(({ tally }) => tally.kills),
      restarts: sum(({ tally }) => tally.restarts),
    };
    const few = Object.entries(tally).filter(
      ([what, count]) => count <= (what === 'restarts' ? 0 : 10),
    );
    expect(few).toEqual([]);
  });

  // Not every seed repeats exactly, because Postgres decides some things by itself; see docs/internals/testing.md. If the
  // random numbers did not come from the seed, none would repeat.
  test('a seed gives the same run again', async () => {
    const again = results.slice(0, 8);
    const same: number[] = [];
    for (const { seed, log } of again) {
      if (isDeepStrictEqual((await runSeed(ground, seed)).log, log)) same.push(seed);
    }
    expect(same.length).toBeGreaterThanOrEqual(3);
  }, 240_000);
});
