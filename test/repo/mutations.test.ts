import { expect, test } from 'vitest';

import { readRoutines } from '../../functions/platforms/node/migrations/routines.ts';
import { MUTATIONS } from '../proofs/simulation/mutations.ts';

// The mutations themselves run only before a release. This tells at once who has changed a routine under one.
test('each mutation of the simulation finds the text that it replaces', () => {
  const routines = readRoutines();
  const faults = MUTATIONS.flatMap((mutation) => mutation.faults);
  expect(faults.filter(({ routine, from }) => !routines.get(routine)?.includes(from))).toEqual([]);
});
