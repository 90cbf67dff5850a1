import { describe, expect, test } from 'vitest';

import { isValidName } from '../../../shared/lib/names.ts';

describe('names are stored as they are, or refused by a clear rule', () => {
  test.each([
    'image-worker',
    'a'.repeat(47),
    'a'.repeat(48),
    'a'.repeat(63),
    'a'.repeat(64),
    'a'.repeat(128),
    '🐘'.repeat(128),
    `quotes ' " and ; drop table jobs; --`,
    '🐘 emails',
    '../x',
    '%00',
    'a/b',
    '...',
  ])('%s is valid', (name) => {
    expect(isValidName(name, 128)).toBe(true);
  });

  test.each([
    '',
    ' ',
    '.',
    '..',
    ' a',
    'a ',
    'a\n',
    '\u00a0a',
    'a\u0000b',
    'a\u0085b',
    'a\tb',
    '\ud800',
    'a'.repeat(129),
    'a'.repeat(300),
    '🐘'.repeat(129),
  ])('%j is not valid', (name) => {
    expect(isValidName(name, 128)).toBe(false);
  });

  test('two long names can differ in their last character', () => {
    const [one, two] = ['1', '2'].map((end) => 'q'.repeat(127) + end);
    expect(one).not.toBe(two);
    expect(isValidName(one ?? '', 128) && isValidName(two ?? '', 128)).toBe(true);
  });
});
