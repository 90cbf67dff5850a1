/**
 * An assertion about a type does nothing at run time, and `npm run check` doesn't compile the tests.
 * So this test finds each file with such an assertion, and compiles it.
 */
import { dirname } from 'node:path';
import { expect, test } from 'vitest';

import { sourceFiles } from '../../../infra/generate/source-files.ts';
import { compileFiles } from './support/compile.ts';

/** A directive without a reason is part of a sample, because the linter asks for one. */
const ASSERTION = /\b(?:expectTypeOf|assertType)[(<]|^\s*\/\/ @ts-expect-error \S/m;

const sources = sourceFiles('test', ['.ts', '.tsx', 'tsconfig.json']);
const configs = sources.map(({ path }) => path).filter((path) => path.endsWith('tsconfig.json'));
const nearestConfig = (file: string) =>
  configs
    .filter((config) => file.startsWith(`${dirname(config)}/`))
    .reduce((a, b) => (a.length > b.length ? a : b));
const asserting = sources.filter(({ text }) => ASSERTION.test(text)).map(({ path }) => path);

test.for([...Map.groupBy(asserting, nearestConfig)])(
  'the assertions about types hold under %s',
  { timeout: 300_000 },
  async ([config, files]) => {
    expect(await compileFiles(config, files)).toEqual([]);
  },
);
