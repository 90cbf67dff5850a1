/** Runs before each test file. Files share their process, so this undoes what a file may leave behind. */
import { crc32 } from 'node:zlib';
import { types } from '@neondatabase/serverless';
import * as fc from 'fast-check';
import { afterAll, beforeEach, expect, vi } from 'vitest';

import { useAudit } from './audit.ts';
import { useFixedDate, useRealDate } from './clock.ts';
import { SEED } from './conditions.ts';
import { endLoan } from './fixture.ts';
import { seededRandom } from './seeded-random.ts';

await endLoan();
useAudit();

// The other tests start hosts and browsers, which have the machine's date.
const FIXED_DATE = /\/test\/(?:engine|api|cli|dashboard(?!\/browser))\/|\.quick\.test\.ts$/;
if (FIXED_DATE.test(expect.getState().testPath ?? '')) useFixedDate();
else useRealDate();

fc.configureGlobal({ seed: SEED });
// The seed includes the test's name, so that tests draw different numbers, and the same ones in any order.
beforeEach(({ task }) => {
  Math.random = seededRandom(crc32(task.fullName, SEED));
});

/** The built-in types of Postgres have ids below this one. */
const TYPE_IDS = 5000;
// Drizzle changes these parsers for the whole process.
const parsers = Array.from(
  { length: TYPE_IDS },
  (_, id) => types.getTypeParser(id) as (text: string) => unknown,
);

afterAll(async () => {
  for (const [id, parser] of parsers.entries())
    if (types.getTypeParser(id) !== parser) types.setTypeParser(id, parser);
  vi.useRealTimers();
  vi.unstubAllEnvs();
  vi.unstubAllGlobals();
  // Otherwise the apps of this file would count as part of the next file's deployment.
  Reflect.deleteProperty(globalThis, Symbol.for('leasehold.v1.apps'));
  await endLoan();
  // After `vi.resetModules`, the next file loads `clock.ts` again, which must find the real `Date`.
  useRealDate();
});
