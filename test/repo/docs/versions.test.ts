import { expect, test } from 'vitest';
import { readIfPresent } from '../../../infra/generate/source-files.ts';

const { packages } = JSON.parse(readIfPresent('package-lock.json') ?? '') as {
  packages: Record<string, { name?: string; version: string }>;
};
const page = readIfPresent('docs/reference/versions.md') ?? '';
const section = page.split(/^## /m).find((text) => text.startsWith('Database libraries')) ?? '';
const rows = [...section.matchAll(/^\|[^|]+\| `(.+?)` +\| (.+?) +\|$/gm)];

test('the docs name each version of a database library that the tests install', () => {
  expect(rows.length).toBeGreaterThan(10);
  for (const [, name, listed = ''] of rows) {
    // A second version is installed under an alias, and then the lock file records its real name.
    const installed = Object.entries(packages)
      .filter(([path]) => path.lastIndexOf('node_modules/') === 0)
      .filter(([path, one]) => (one.name ?? path.replace('node_modules/', '')) === name)
      .map(([, { version }]) => version);
    expect([name, listed.split(', ').toSorted()]).toEqual([name, installed.toSorted()]);
  }
});
