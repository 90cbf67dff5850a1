import { expect, test } from 'vitest';

import { readIfPresent } from '../tidy/source-files.ts';

test('each promise and number in the README links to its test or benchmark', () => {
  const [, claims = ''] =
    /^## Why Leasehold\n([^]*?)^## Try/m.exec(readIfPresent('README.md') ?? '') ?? [];
  // A table belongs to the sentence before it.
  const blocks = claims
    .trim()
    .split(/\n\n(?!\|)|\n(?=- )/)
    .filter((block) => !/^(?:<picture>|#)/.test(block));
  expect(blocks.length).toBeGreaterThan(8);
  expect(
    blocks.filter(
      (block) => !/\]\((?:test\/|docs\/benchmarks\/|docs\/reference\/guarantees)/.test(block),
    ),
  ).toEqual([]);
});
