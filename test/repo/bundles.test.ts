/** The package passes through an app's bundler, and may meet other versions of itself there (docs/internals/package.md). */
import { expect, test } from 'vitest';
import { sourceFiles } from '../../infra/generate/source-files.ts';

const sources = ['functions', 'shared', 'infra'].flatMap((folder) => sourceFiles(folder, ['.ts']));
const findAll = (pattern: RegExp): string[] =>
  sources.flatMap(({ text }) => text.match(pattern) ?? []);

test('each key that copies of the package share has a version', () => {
  const keys = findAll(/(?<=Symbol\.for\(\s*['`])leasehold[^'`]*/g);
  expect(keys).toContain('leasehold.v1.marks');
  expect(keys.filter((key) => !/^leasehold\.v\d+\./.test(key))).toEqual([]);
});

test("webpack and Turbopack must leave each import() of a host's module alone", () => {
  expect(findAll(/\bimport\(\s*'(?!node:)\w+:.*/g)).toEqual([]);
});
