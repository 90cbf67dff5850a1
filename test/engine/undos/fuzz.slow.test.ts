/** The first few of `npm run prove -- sagas`. */
import { expect, test } from 'vitest';

import { FAULTS, findFault } from '../../proofs/sagas/faults.ts';
import { FIRST_SEEDS } from '../../proofs/sagas/program.ts';
import { Shop } from '../../proofs/sagas/shop.ts';
import { Trial } from '../../proofs/sagas/trial.ts';
import { useDatabase } from '../../support/fixture.ts';
import { useRealDate } from '../../support/clock.ts';

// Each trial sets the clock of the database to the real time.
useRealDate();
const db = await useDatabase();

test.each([
  ['node', 1],
  ['functions', 2001],
  ['node', FIRST_SEEDS.rejected],
  ['node', FIRST_SEEDS.writes],
] as const)(
  'random sagas leave a whole ledger: %s, from seed %i',
  async (mode, from) => {
    for (let seed = from; seed < from + 5; seed += 1) {
      const { faults, story } = await new Trial(db.pool, seed, mode).run();
      expect(faults, `seed ${seed}\n${story}`).toEqual([]);
    }
  },
  120_000,
);

test.each(FAULTS.slice(0, 1))(
  'the fuzzer fails if $name',
  async (fault) => {
    expect(await findFault(fault, db.pool)).toBeDefined();
  },
  120_000,
);

test('random shops charge once, and ship nothing that was withdrawn', async () => {
  for (const seed of [6, 10, 20, 36]) {
    const { faults, story } = await new Shop(db.pool, seed).run();
    expect(faults, `seed ${seed}\n${story}`).toEqual([]);
  }
}, 120_000);
