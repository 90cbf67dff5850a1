/** The pages in docs/reference/ say what the code says. */
import { expect, test } from 'vitest';
import { createLlmsText } from './tables/llms.ts';
import { referencePages, TABLES, withTables } from './tables/pages.ts';
import { readIfPresent, sourceFiles } from '../tidy/source-files.ts';

const VARIABLE = /\bLEASEHOLD_[A-Z_]*[A-Z]\b/g;
/** Only `leasehold dev` and tests set these. */
const NOT_SETTINGS = /^LEASEHOLD_(?:DEV|DEV_TOKEN|INSERT_POKES|TIMED_WAKES)$/;

test('the tables are current: otherwise run "npm run reference"', async () => {
  const pages = referencePages();
  for (const { text } of pages) expect(text).toBe(await withTables(text));
  const unused = Object.keys(TABLES).filter((name) =>
    pages.every(({ text }) => !text.includes(`<!-- ${name} -->`)),
  );
  expect(unused).toEqual([]);
});

test('llms.txt is current, and lists each page for users', () => {
  const text = createLlmsText();
  expect(readIfPresent('docs/llms.txt')).toBe(text);
  const pages = ['guides', 'run', 'reference'].flatMap((name) =>
    sourceFiles(`docs/${name}`, ['.md']),
  );
  const paths = pages.map(({ path }) => path.slice('docs/'.length));
  expect(paths.filter((path) => !text.includes(`(${path})`))).toEqual([]);
});

test('settings.md lists the variables that the code reads', () => {
  const code = ['functions', 'shared', 'infra/cli'].flatMap((folder) =>
    sourceFiles(folder, ['.ts']),
  );
  const read = code
    .flatMap(({ text }) => text.match(VARIABLE) ?? [])
    .filter((name) => !NOT_SETTINGS.test(name));
  const page = readIfPresent('docs/reference/settings.md') ?? '';
  const listed = [...page.matchAll(/^\| `(\w+)`/gm)].map(([, name = '']) => name);
  const others = ['DATABASE_URL', 'CRON_SECRET'];
  expect(new Set(listed)).toEqual(new Set([...read, ...others]));
});
