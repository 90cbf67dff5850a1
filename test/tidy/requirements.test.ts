/** docs/requirements.md says which test proves which requirement. The titles of the tests must match. */
import { describe, expect, test } from 'vitest';
import { readIfPresent, sourceFiles } from './source-files.ts';
import { titlesOf } from './syntax.ts';

/** The number of requirements per group: S1.1 to S1.19, C.1 to C.6. */
const GROUPS: readonly (readonly [group: string, count: number])[] = [
  ['S1', 19],
  ['S2', 10],
  ['S3', 7],
  ['S4', 10],
  ['C', 6],
  ['B', 7],
  ['H', 4],
  ['D', 16],
  ['O', 10],
  ['X', 3],
  ['W', 13],
  ['E', 8],
  ['J', 10],
  ['V', 6],
];
const IDS = GROUPS.flatMap(([group, count]) =>
  Array.from({ length: count }, (_, index) => `${group}.${index + 1}`),
);
const ID = /\b(?:S[1-4]|[BCDEHJOVWX])\.\d+\b/g;
const ROW = /^\|\s*((?:S[1-4]|[BCDEHJOVWX])\.\d+)\s*\|([^|]+)\|([^|]+)\|\s*$/;

interface Row {
  readonly id: string;
  readonly sentence: string;
  /** The test files in this row. */
  readonly files: readonly string[];
  readonly hasBenchmark: boolean;
  readonly open: boolean;
}

const rows: Row[] = (readIfPresent('docs/requirements.md') ?? '').split('\n').flatMap((line) => {
  const [, id, sentence, proof] = ROW.exec(line) ?? [];
  if (id === undefined || sentence === undefined || proof === undefined) return [];
  const files = proof.match(/test\/[\w/.-]+(?:\.test|suite)\.ts/g) ?? [];
  return [
    {
      id,
      sentence: sentence.trim(),
      files,
      hasBenchmark: proof.includes('npm run bench'),
      open: proof.trim() === 'open',
    },
  ];
});

const idsByFile = new Map(
  sourceFiles('test', ['.test.ts', 'suite.ts']).map((file) => [
    file.path,
    new Set(titlesOf(file).flatMap((title) => title.match(ID) ?? [])),
  ]),
);

describe('docs/requirements.md', () => {
  test('lists every requirement once', () => {
    expect(rows.map(({ id }) => id).sort()).toEqual([...IDS].sort());
  });

  test('describes each requirement', () => {
    expect(rows.filter(({ sentence }) => sentence.length < 10)).toEqual([]);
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

  test('an open requirement has no test', () => {
    const wrong = rows
      .filter(({ open }) => open)
      .flatMap(({ id }) =>
        [...idsByFile].filter(([, ids]) => ids.has(id)).map(([file]) => `${id}: ${file}`),
      );
    expect(wrong).toEqual([]);
  });

  test('every id in a test title exists', () => {
    const known = new Set(IDS);
    const wrong = [...idsByFile].flatMap(([file, ids]) =>
      [...ids].filter((id) => !known.has(id)).map((id) => `${file}: ${id}`),
    );
    expect(wrong).toEqual([]);
  });
});
