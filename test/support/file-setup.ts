/** Runs before each test file. Files share their process, so this undoes what a file may leave behind. */
import { types } from '@neondatabase/serverless';
import { afterAll, vi } from 'vitest';

import { resetDate } from './clock.ts';

/** The built-in types of Postgres have ids below this one. */
const TYPE_IDS = 5000;
// Drizzle changes these parsers for the whole process.
const parsers = Array.from(
  { length: TYPE_IDS },
  (_, id) => types.getTypeParser(id) as (text: string) => unknown,
);

afterAll(() => {
  for (const [id, parser] of parsers.entries())
    if (types.getTypeParser(id) !== parser) types.setTypeParser(id, parser);
  vi.useRealTimers();
  vi.unstubAllEnvs();
  vi.unstubAllGlobals();
  // Otherwise the apps of this file would count as part of the next file's deployment.
  Reflect.deleteProperty(globalThis, Symbol.for('leasehold.v1.apps'));
  resetDate();
});
