/** The pages in docs/reference/ say what the code says. */
import { expect, test } from 'vitest';
import { createLlmsText } from '../../../infra/generate/reference/llms.ts';
import { referencePages, TABLES, withTables } from '../../../infra/generate/reference/pages.ts';
import { readIfPresent, sourceFiles } from '../../../infra/generate/source-files.ts';

/** Each name with our prefix, and each other one that is read as `env.NAME` or `env['NAME']`. */
const VARIABLE =
  /\bLEASEHOLD_[A-Z_]*[A-Z]\b|(?<=\b(?:env|variables|settings)(?:\.|\['))[A-Z][A-Z_]+\b/g;
/** Hosts, shells and tools set these. */
const NOT_OURS =
  /^(?:(?:AWS|MINIFLARE|NODE|SUPABASE|TURBO|VERCEL|XDG)_\w+|DEV|INIT_CWD|IS_PULL_REQUEST|NO_COLOR|PATH|PORT)$/;
/** This is how `leasehold dev` talks to its own preload. It isn't a setting, because `dev` always overwrites it. */
const HANDOVER = 'LEASEHOLD_DEV_WORKERS';
const MAX_VARIABLES = 21;
const COMMENT = /^\s*(?:\/?\*|\/\/|#).*$/gm;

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

test('settings.md lists the variables that the product reads, and they are few', () => {
  const read = ['functions', 'shared', 'infra']
    .flatMap((folder) => sourceFiles(folder, ['.ts', '.tsx', '.cjs', '.mjs', '.yaml']))
    .map(({ text }) => text)
    .concat(readIfPresent('wrangler.toml') ?? '')
    .flatMap((text) => text.replaceAll(COMMENT, '').match(VARIABLE) ?? [])
    .filter((name) => !NOT_OURS.test(name) && name !== HANDOVER);
  const page = readIfPresent('docs/reference/settings.md') ?? '';
  const listed = [...page.matchAll(/^\| `(\w+)`/gm)].map(([, name = '']) => name);
  expect(listed.toSorted()).toEqual([...new Set(read)].toSorted());
  expect(listed.length).toBeLessThanOrEqual(MAX_VARIABLES);
});
