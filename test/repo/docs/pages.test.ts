/** What the pages for users must keep to, beside their links and samples. */
import { expect, test } from 'vitest';
import { readContents } from '../../../infra/site/pages.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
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

test('each page of the contents counts as a page for users', () => {
  const paths = readContents().flatMap((section) =>
    section.pages.map(({ path }) => `docs/${path}`),
  );
  expect(paths.filter((path) => !FOR_USERS.test(path))).toEqual([]);
});
