/** Links between pages lead somewhere, and so do the pages that comments name. */
import { existsSync } from 'node:fs';
import { join, posix } from 'node:path';
import { expect, test } from 'vitest';
import { toSlug } from '../../../infra/site/markdown.ts';
import { readIfPresent, ROOT, sourceFiles } from '../../../infra/generate/source-files.ts';
import { pages } from './support/pages.ts';

const MARKDOWN_LINK = /\]\(([^()\s]+)\)/g;
const PICTURE = /\bsrc(?:set)?="([^"]+)"/g;
const OUTSIDE = /^[a-z]+:/;
const MENTION = /\bdocs\/[\w/-]+\.md\b(?:#[\w-]+)?/g;
/** Some messages get the folder `docs/` from their caller. */
const IN_DOCS = /(?<![\w/.-])(?:guides|run|reference|internals)\/[\w-]+\.md\b(?:#[\w-]+)?/g;
/** A build writes it, so a fresh clone does not have it. */
const GENERATED = 'docs/reference/typescript/README.md';

test('each link on a page leads to a file, and to a heading that exists', () => {
  const top = ['ARCHITECTURE.md', 'CONTRIBUTING.md', 'SECURITY.md', 'CHANGELOG.md'].map((path) => ({
    path,
    text: readIfPresent(path) ?? '',
  }));
  const links = [...pages(), ...top].flatMap(({ path, text }) =>
    [...withoutCode(text).matchAll(MARKDOWN_LINK), ...text.matchAll(PICTURE)]
      .map(([, link = '']) => link)
      .filter((link) => !OUTSIDE.test(link))
      .map((link) => ({ path, link })),
  );
  expect(links.length).toBeGreaterThan(100);
  expect(links.filter(({ path, link }) => !leadsSomewhere(path, link))).toEqual([]);
});

test('each page and heading of the docs that a comment or message names exists', () => {
  const files = ['functions', 'shared', 'infra', 'migrations', 'test', 'docs/examples'].flatMap(
    (folder) => sourceFiles(folder, ['.ts', '.tsx', '.sql', '.yaml', '.toml']),
  );
  const named = [...files, { path: 'wrangler.toml', text: readIfPresent('wrangler.toml') ?? '' }]
    .flatMap(({ path, text }) =>
      [
        ...(text.match(MENTION) ?? []),
        ...(text.match(IN_DOCS) ?? []).map((page) => `docs/${page}`),
      ].map((page) => ({ path, page })),
    )
    .filter(({ page }) => page !== GENERATED && !leadsSomewhere('README.md', page));
  expect(named).toEqual([]);
});

function leadsSomewhere(from: string, link: string): boolean {
  const [file = '', anchor] = link.split('#');
  const path = file === '' ? from : posix.join(posix.dirname(from), file);
  if (!existsSync(join(ROOT, path))) return false;
  return anchor === undefined || anchorsOf(readIfPresent(path) ?? '').has(anchor);
}

/** The anchors that GitHub makes from headings, and those that the page sets itself. */
function anchorsOf(text: string): Set<string> {
  const headings = [...withoutCode(text).matchAll(/^#+ (.+)$/gm)].map(([, heading = '']) =>
    toSlug(heading),
  );
  const own = [...text.matchAll(/<a id="([^"]+)">/g)].map(([, id = '']) => id);
  return new Set([...headings, ...own]);
}

function withoutCode(text: string): string {
  return text.replace(/^( *)```[^]*?^\1```$/gm, '');
}
