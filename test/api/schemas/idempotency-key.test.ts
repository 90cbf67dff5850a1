import { describe, expect, test } from 'vitest';

import { parseIdempotencyKey } from '../../../functions/http/idempotency.ts';

describe('an Idempotency-Key', () => {
  test.each([
    ['order-17', 'order-17'],
    ['"order-17"', 'order-17'],
    ['  order-17  ', 'order-17'],
    ['a b', 'a b'],
    [String.raw`"a\"b\\c"`, String.raw`a"b\c`],
    ['k'.repeat(255), 'k'.repeat(255)],
    [`"${'k'.repeat(255)}"`, 'k'.repeat(255)],
  ])('%j is accepted', (header, key) => {
    expect(parseIdempotencyKey(header)).toBe(key);
  });

  test.each([
    '',
    '   ',
    '""',
    '"open',
    String.raw`"bad \escape"`,
    '"a";p=1',
    '"a", "b"',
    'schlüssel',
    'tab\tinside',
    'k'.repeat(256),
    `"${'k'.repeat(256)}"`,
  ])('%j is refused', (header) => {
    expect(parseIdempotencyKey(header)).toBeUndefined();
  });
});
