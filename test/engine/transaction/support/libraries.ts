import { expect } from 'vitest';

import { DRIVERS } from './drivers.ts';

/** The quick group tests a rule with `pg`. A slow or release file imports the quick one, and so repeats it with the others. */
export function listLibraries(): string[] {
  const isQuick = !/\.(?:slow|release)\.test\.ts$/.test(expect.getState().testPath ?? '');
  return isQuick ? ['pg'] : Object.keys(DRIVERS).filter((name) => name !== 'pg');
}

/** Whether the running file is the slow one, which may leave cases to the release file. */
export function isSlowFile(): boolean {
  return expect.getState().testPath?.endsWith('.slow.test.ts') === true;
}
