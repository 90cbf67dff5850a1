/** docs/internals/requirements.md says which test proves which requirement. The titles of the tests must match. */
import { describe, expect, test } from 'vitest';
import { readIfPresent, sourceFiles } from '../../infra/generate/source-files.ts';
import { readTestList, TEST_LISTS } from '../support/test-lists.ts';
import { titlesOf } from './syntax.ts';

/** An id of any group, such as S1.4 or C.2. The groups are those of the page, so this file can't forget one. */
const ID = /\b[A-Z]\d?\.\d+\b/g;
const ROW = new RegExp(`^\\| *(${ID.source}) *\\|.*\\|([^|]+)\\|$`);

interface Row {
  readonly id: string;
  /** The test files in this row. */
  readonly files: readonly string[];
  readonly hasBenchmark: boolean;
  readonly open: boolean;
}

const page = readIfPresent('docs/internals/requirements.md') ?? '';
const rows: Row[] = page.split('\n').flatMap((line) => {
  const [, id, proof] = ROW.exec(line) ?? [];
  if (id === undefined || proof === undefined) return [];
  const files = proof.match(/test\/[\w/.-]+(?:\.test|suite)\.ts/g) ?? [];
  return [
    {
      id,
      files,
      hasBenchmark: proof.includes('npm run bench'),
      open: proof.trim() === 'open',
    },
  ];
});

const titlesByFile = sourceFiles('test', ['.test.ts', 'suite.ts']).map(
  (file) => [file.path, titlesOf(file).join('\n')] as const,
);
const idsByFile = new Map(titlesByFile.map(([file, titles]) => [file, new Set(titles.match(ID))]));

describe('docs/internals/requirements.md', () => {
  test('lists every requirement once, and skips none of a group', () => {
    const groups = Map.groupBy(rows, ({ id }) => id.replace(/\.\d+$/, ''));
    const expected = [...groups].flatMap(([group, own]) =>
      own.map((_, at) => `${group}.${at + 1}`),
    );
    expect(rows.map(({ id }) => id).sort()).toEqual(expected.sort());
  });

  test('has a row for each id that it mentions', () => {
    expect(new Set(page.match(ID))).toEqual(new Set(rows.map(({ id }) => id)));
  });

  test('names only tests that exist, and benchmarks with published targets', () => {
    const files = page.match(/test\/[\w/.-]+\.ts/g) ?? [];
    expect(files.filter((file) => readIfPresent(file) === undefined)).toEqual([]);
    const benchmarks = page.match(/(?<=npm run bench -- )[\w-]+/g) ?? [];
    expect(
      benchmarks.filter(
        (name) => !readIfPresent(`docs/benchmarks/${name}.json`)?.includes('"reached"'),
      ),
    ).toEqual([]);
  });

  test('names test files or a benchmark in each row, or says open', () => {
    expect(
      rows.filter(
        ({ files, hasBenchmark, open }) => open !== (files.length === 0 && !hasBenchmark),
      ),
    ).toEqual([]);
  });

  test('each named file has a test with the id in its title', () => {
    const wrong = rows.flatMap(({ id, files }) =>
      files.filter((file) => !idsByFile.get(file)?.has(id)).map((file) => `${id}: ${file}`),
    );
    expect(wrong).toEqual([]);
  });

  test.for(TEST_LISTS)('npm test -- --%s finds the tests of each row by their titles', (name) => {
    const list = readTestList(name);
    expect(list.length).toBeGreaterThan(0);
    expect(list.filter(({ files }) => files.length === 0)).toEqual([]);
    const listed = list.flatMap(({ label, files }) => files.map((file) => `${label}: ${file}`));
    const labels = new RegExp(`${name} test \\(\\w\\)`, 'g');
    const found = titlesByFile.flatMap(([file, titles]) =>
      (titles.match(labels) ?? []).map((label) => `${label}: ${file}`),
    );
    expect(new Set(found)).toEqual(new Set(listed));
  });

  test('an open requirement has no test', () => {
    const wrong = rows
      .filter(({ open }) => open)
      .flatMap(({ id }) =>
        [...idsByFile].filter(([, ids]) => ids.has(id)).map(([file]) => `${id}: ${file}`),
      );
    expect(wrong).toEqual([]);
  });

  test('every id in a test title exists', () => {
    const known = new Set(rows.map(({ id }) => id));
    const wrong = [...idsByFile].flatMap(([file, ids]) =>
      [...ids].filter((id) => !known.has(id)).map((id) => `${file}: ${id}`),
    );
    expect(wrong).toEqual([]);
  });
});
