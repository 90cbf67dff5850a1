/** docs/reference/guarantees.md defines the ids with which the titles of some tests begin. */
import { describe, expect, test } from 'vitest';
import { readIfPresent, sourceFiles } from '../../infra/generate/source-files.ts';
import { listTests, TEST_LISTS } from '../support/test-lists.ts';
import { titlesOf } from './syntax.ts';

/** An id of any group, such as S1.4 or C.2. The groups are those of the page, so this file can't forget one. */
const ID = /\b[A-Z]\d?\.\d+\b/g;

const page = readIfPresent('docs/reference/guarantees.md') ?? '';
/** One entry for each id, with the test files that its row names. */
const promises = [...page.matchAll(/^\|[^|]+\|([^|]+)\|([^|\n]+)\|$/gm)].flatMap(
  ([, ids = '', proof = '']) => {
    const files: string[] = proof.match(/test\/[\w/.-]+\.ts/g) ?? [];
    return (ids.match(ID) ?? []).map((id) => ({ id, files }));
  },
);

const titlesByFile = sourceFiles('test', ['.test.ts', 'suite.ts']).map(
  (file) => [file.path, titlesOf(file).join('\n')] as const,
);
const idsByFile = new Map(titlesByFile.map(([file, titles]) => [file, new Set(titles.match(ID))]));

describe('the ids of promises', () => {
  test('the page lists each id once, and skips none of a group', () => {
    const groups = Map.groupBy(promises, ({ id }) => id.replace(/\.\d+$/, ''));
    const expected = [...groups].flatMap(([group, own]) =>
      own.map((_, at) => `${group}.${at + 1}`),
    );
    expect(promises.map(({ id }) => id).sort()).toEqual(expected.sort());
  });

  test('the row of an id names a file that has a test with that id in its title', () => {
    const unproven = promises.filter(
      ({ id, files }) => !files.some((file) => idsByFile.get(file)?.has(id)),
    );
    expect(unproven).toEqual([]);
  });

  test('every id in a test title exists', () => {
    const known = new Set(promises.map(({ id }) => id));
    const wrong = [...idsByFile].flatMap(([file, ids]) =>
      [...ids].filter((id) => !known.has(id)).map((id) => `${file}: ${id}`),
    );
    expect(wrong).toEqual([]);
  });
});

test.for(TEST_LISTS)('npm test -- --%s finds the tests of each letter by their titles', (name) => {
  const list = listTests(name);
  expect(list.length).toBeGreaterThan(0);
  expect(list.filter(({ files }) => files.length === 0)).toEqual([]);
  const listed = list.flatMap(({ label, files }) => files.map((file) => `${label}: ${file}`));
  const labels = new RegExp(`${name} test \\(\\w\\)`, 'g');
  const found = titlesByFile.flatMap(([file, titles]) =>
    (titles.match(labels) ?? []).map((label) => `${label}: ${file}`),
  );
  expect(new Set(found)).toEqual(new Set(listed));
});
