import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';

import { attemptError, describeError } from '../../../shared/jobs/attempt-error.ts';
import { PermanentError } from '../../../shared/jobs/errors.ts';
import { jsonTextBytes, parseJsonString, safeText } from '../../../shared/lib/json.ts';
import type { JsonValue } from '../../../shared/lib/json.ts';
import {
  MAX_ERROR_BYTES,
  MAX_ERROR_MESSAGE_CHARS,
  MAX_REASON_CHARS,
} from '../../../shared/lib/limits.ts';

/** Texts that caused faults before: odd characters, and lengths near the limits. */
const text = fc.oneof(
  fc.string({ unit: 'binary' }),
  fc
    .tuple(
      fc.constantFrom('x', '\u0000', '\u0001', '\ud800', '\udc00', '"', '\\', 'é', '🐘'),
      fc.constantFrom(1, 99, 101, 1999, 2001, 8192, 100_000),
    )
    .map(([character, times]) => character.repeat(times)),
);
const reported = fc.oneof(
  fc.anything({ withBigInt: true, withDate: true, withMap: true, withNullPrototype: true }),
  text,
  fc.record(
    { code: text, message: text, stack: text, more: fc.dictionary(text, fc.array(text)) },
    { requiredKeys: [] },
  ),
);

const isStorable = (error: JsonValue): boolean =>
  jsonTextBytes(error) <= MAX_ERROR_BYTES && parseJsonString(JSON.stringify(error)).ok;

describe('every reported value becomes an error that can be stored', () => {
  test('values of any shape and length', async () => {
    await fc.assert(
      fc.property(reported, (given) => {
        const error = attemptError(given);
        expect(error.code).not.toBe('');
        expect(error.message).not.toBe('');
        expect(isStorable(error)).toBe(true);
      }),
    );
  });

  test('errors whose properties a handler has changed', async () => {
    await fc.assert(
      fc.property(text, reported, (code, cause) => {
        const thrown = Object.assign(new PermanentError('No.', { code: 'declined' }), {
          code,
          cause,
        });
        const error = describeError(thrown);
        expect(error).toMatchObject({ name: 'PermanentError', message: 'No.' });
        expect(isStorable(error)).toBe(true);
      }),
    );
  });

  test.each([
    ['nothing', undefined, { code: 'unknown', message: 'The worker reported no message.' }],
    ['text', 'boom', { code: 'unknown', message: 'boom' }],
    ['a name with U+0000', { 'co\u0000de': 1, message: 'x' }, { code: 'unknown', message: 'x' }],
    ['a code that is a number', { code: 14, message: 'x' }, { code: '14', message: 'x' }],
    [
      'a message that is null',
      { code: 'e', message: null },
      { code: 'e', message: 'The worker reported no message.' },
    ],
  ])('%s gets a code and a message', (_name, given, error) => {
    expect(attemptError(given)).toEqual(error);
  });

  test('details that are too long are shortened, the last ones first', () => {
    const error = attemptError({
      stack: 's'.repeat(6000),
      output: 'o'.repeat(6000),
      port: 443,
      code: 'exit_1',
      message: 'm'.repeat(3000),
    });
    expect(error.message).toBe(`${'m'.repeat(MAX_ERROR_MESSAGE_CHARS - 1)}…`);
    expect(error['stack']).toBe('s'.repeat(6000));
    expect(error['output']).toMatch(/^o+…$/);
    expect(error['port']).toBeUndefined();
    expect(jsonTextBytes(error)).toBeGreaterThan(MAX_ERROR_BYTES - 8);
  });

  test('an object that contains itself can be stored', () => {
    const circular: Record<string, unknown> = { message: 'x' };
    circular['first'] = circular;
    circular['second'] = circular;
    expect(isStorable(attemptError(circular))).toBe(true);
  });
});

test('a text is never cut within a character', () => {
  expect(safeText('🐘'.repeat(MAX_REASON_CHARS), MAX_REASON_CHARS)).toBe(
    '🐘'.repeat(MAX_REASON_CHARS),
  );
  expect(safeText('🐘'.repeat(4), 3)).toBe('🐘🐘…');
  expect(safeText('a\u0000b\ud800', 3)).toBe('ab\ufffd');
});
