/** What the pages for users must keep to, beside their links and samples. */
import { expect, test } from 'vitest';
import { readIfPresent } from '../tidy/source-files.ts';
import { pages } from './support/pages.ts';

const FOR_USERS = /^README|^docs\/(?:README|compare|concepts|start|guides\/|run\/|reference\/)/;
/** What they had on 2026-12-26, rounded. To pay for a new page, remove what another one repeats. */
const MAX_WORDS = 50_700;
const DATE = /^\d{4}-\d\d-\d\d$/;

test('the pages for users do not grow', () => {
  // Code counts. The bars of a table and other bare punctuation don't.
  const words = pages()
    .filter(({ path }) => FOR_USERS.test(path))
    .flatMap(({ text }) => text.split(/\s+/))
    .filter((word) => /\w/.test(word));
  expect(words.length).toBeGreaterThan(MAX_WORDS / 2);
  expect(words.length).toBeLessThanOrEqual(MAX_WORDS);
});

test('each cell of the comparison links to a source, and its row or column ends with a date', () => {
  const tables = readIfPresent('docs/compare.md')?.match(/(?:^\|.*\n)+/gm) ?? [];
  expect(tables.length).toBeGreaterThan(0);
  const bare = tables.flatMap((table) => {
    const rows = table
      .trim()
      .split('\n')
      .slice(2)
      .map((row) => row.split(/ *\| */).slice(2, -1));
    return rows.flatMap((row) =>
      row.filter((cell, column) => {
        const isDated = [row.at(-1), rows.at(-1)?.[column]].some((last = '') => DATE.test(last));
        return !DATE.test(cell) && !(isDated && cell.includes(']('));
      }),
    );
  });
  expect(bare).toEqual([]);
});

test('the README gives the ranges that the benchmarks have measured', () => {
  const readme = readIfPresent('README.md');
  const toRange = (bench: string, names: RegExp, factor = 1): string => {
    const { targets } = JSON.parse(readIfPresent(`docs/benchmarks/${bench}.json`) ?? '') as {
      targets: { name: string; measured: number }[];
    };
    const values = targets
      .filter(({ name }) => names.test(name))
      .map(({ measured }) => measured * factor);
    const ends = [Math.min(...values), Math.max(...values)].map((one) => one.toPrecision(2));
    return [...new Set(ends)].join(' to ');
  };
  // `mixed` would be a best case: a batch of pg-boss waits for its slowest job.
  expect(readme).toContain(`${toRange('package', /^(?!mixed).*second.*pg-boss/)} times as many`);
  // Our worst loads have no target against graphile-worker, so this range comes from the rates themselves.
  const { tables } = JSON.parse(readIfPresent('docs/benchmarks/package.json') ?? '') as {
    tables: { rows: string[][] }[];
  };
  const [ours = [], theirs = []] = ['Leasehold', 'graphile-worker, batched'].map((system) =>
    tables[0]?.rows
      .find(([name]) => name === system)
      ?.map((cell) => Number.parseFloat(cell.replace(',', ''))),
  );
  const ratios = ours.map((rate, at) => rate / Number(theirs[at])).filter((ratio) => ratio > 0);
  expect(readme).toContain(
    `${Math.min(...ratios).toPrecision(2)} to ${Math.max(...ratios).toPrecision(2)} of its rate`,
  );
  expect(readme).toContain(`${toRange('package', /DBOS/)} times as fast`);
  expect(readme).toContain(`${toRange('burst', /the ideal/, 100)} % of the ideal`);
});
