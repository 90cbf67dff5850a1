import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { readRoutines } from '../../functions/platforms/node/migrations/routines.ts';
import { sourceFiles } from '../../infra/generate/source-files.ts';
import { SCALED } from '../proofs/chaos/scaled-retention.ts';
import { MUTATIONS } from '../proofs/simulation/mutations.ts';
import { objectsOf } from './syntax.ts';

// The mutations themselves run only before a release. This tells at once who has changed the code under one.
test('each mutation of the proofs finds the text that it replaces', () => {
  // Some stand in test files, which cannot be imported. So we search for objects with `from`, and `routine` or `file`.
  const written = sourceFiles('test/proofs', ['.ts'])
    .filter(({ text }) => text.includes('from:'))
    .flatMap((source) =>
      objectsOf(source).map(({ routine, file, from }) => ({
        proof: source.path,
        routine,
        file,
        from,
      })),
    )
    .filter(({ routine, file, from }) => (routine ?? file) && from);
  expect(written.length).toBeGreaterThan(100);
  const faults: Partial<Record<'routine' | 'file' | 'from', string | undefined>>[] = [
    ...written,
    ...MUTATIONS.flatMap((mutation) => mutation.faults),
    ...Object.entries(SCALED).flatMap(([routine, changes]) =>
      changes.map(([from]) => ({ routine, from })),
    ),
  ];
  const routines = readRoutines();
  const stale = faults.filter(({ routine = '', file, from = '' }) => {
    const text = file
      ? readFileSync(new URL(`../../${file}`, import.meta.url), 'utf8')
      : routines.get(routine);
    return !text?.includes(from);
  });
  expect(stale).toEqual([]);
});
