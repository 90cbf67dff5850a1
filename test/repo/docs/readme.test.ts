/** The README has few links, so the page of guarantees ties its promises to their tests. */
import { expect, test } from 'vitest';
import { readIfPresent } from '../../../infra/generate/source-files.ts';

/** Links and pictures in any form: inline, by reference, in HTML, or as a bare URL. */
const LINK = /\]\([^)]*\)|\]\[|^\[.+\]: \S+|\b(?:href|src|srcset)="[^"]*"|https?:\/\//gm;

const readme = readIfPresent('README.md') ?? '';

test('the README links to the page of guarantees, and not to a test', () => {
  const links: string[] = readme.match(LINK) ?? [];
  expect(links).toContain('](docs/reference/guarantees.md)');
  expect(links.filter((link) => /\btest\//.test(link))).toEqual([]);
});

test('the page of guarantees links to a test for each reason in the README', () => {
  const page = readIfPresent('docs/reference/guarantees.md') ?? '';
  const reasons = readme.match(/(?<=^- [*[]*)\w[\w -]*/gm) ?? [];
  const tested: string[] = page.match(/(?<=^- \*\*).+(?=:\*\* .*\]\(\.\.\/\.\.\/test\/)/gm) ?? [];
  expect(reasons.length).toBeGreaterThan(0);
  expect(reasons.filter((reason) => !tested.includes(reason))).toEqual([]);
  expect(tested.filter((promise) => !readme.includes(promise))).toEqual([]);
});
