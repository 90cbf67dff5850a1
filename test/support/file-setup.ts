/** Runs before each test file. Files share their process, so this undoes what a file may leave behind. */
import { readFileSync } from 'node:fs';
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

const testPath = expect.getState().testPath ?? '';

// The other tests start hosts and browsers, which have the machine's date.
const FIXED_DATE = /\/test\/(?:engine|api|cli|dashboard(?!\/browser))\/|\.quick\.test\.ts$/;
if (FIXED_DATE.test(testPath)) useFixedDate();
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

/** What the product keeps in `globalThis`, so that all its copies in a process share it. */
const PROCESS_STATE = /^leasehold\.v1\.(?:apps$|versions$|instance )/;
/** An AWS client keeps the address of this file's emulator, and a module keeps an imported mock. */
const TAINTS_MODULES = /AWS_ENDPOINT_URL|\bvi\.mock\(/;
const variables = { ...process.env };

afterAll(async () => {
  for (const [id, parser] of parsers.entries())
    if (types.getTypeParser(id) !== parser) types.setTypeParser(id, parser);
  vi.useRealTimers();
  vi.unstubAllEnvs();
  vi.unstubAllGlobals();
  // The code under test may set variables too, without a stub.
  for (const name of Object.keys(process.env))
    if (!(name in variables)) Reflect.deleteProperty(process.env, name);
  Object.assign(process.env, variables);
  // Otherwise the apps of this file would count as part of the next file's deployment.
  for (const key of Object.getOwnPropertySymbols(globalThis))
    if (PROCESS_STATE.test(key.description ?? '')) Reflect.deleteProperty(globalThis, key);
  await endLoan();
  // The next file must then load the whole product again, so we only do this where it is needed.
  if (TAINTS_MODULES.test(readFileSync(testPath, 'utf8'))) vi.resetModules();
  // After `vi.resetModules`, the next file loads `clock.ts` again, which must find the real `Date`.
  useRealDate();
});
