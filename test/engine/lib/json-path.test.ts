import { expect, test } from 'vitest';

import { formatJsonPath } from '../../../shared/lib/json.ts';

test.each([
  [[], '$'],
  [['payload', 'items', 2, 'name'], 'payload.items[2].name'],
  [[0, 'a'], '$[0].a'],
  [['a b'], '$["a b"]'],
  [['a', ''], 'a[""]'],
  [['a', 'it"s'], String.raw`a["it\"s"]`],
])('%j is written as %s', (path, text) => {
  expect(formatJsonPath(path)).toBe(text);
});

test('a very long key is shortened', () => {
  expect(formatJsonPath(['a'.repeat(1_000_000)]).length).toBeLessThan(200);
});
