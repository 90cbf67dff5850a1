/** The limits of the parser, at their real size. */
import { describe, expect, test } from 'vitest';

import { parseJsonBytes } from '../../../shared/lib/json.ts';
import type { JsonTextOutcome } from '../../../shared/lib/json.ts';
import { MAX_JSON_KEYS, MAX_JSON_VALUES } from '../../../shared/lib/limits.ts';

function parse(text: string): JsonTextOutcome {
  return parseJsonBytes(new TextEncoder().encode(text));
}

describe('invalid JSON is reported, and never causes a crash', () => {
  test('accepts the largest number of keys and values, not one more', () => {
    const object = (keys: number): string =>
      `{${Array.from({ length: keys }, (_, key) => `"${key}":0`).join(',')}}`;
    const list = (values: number): string => `[${Array(values).fill('0').join(',')}]`;
    expect(parse(object(MAX_JSON_KEYS)).ok).toBe(true);
    expect(parse(object(MAX_JSON_KEYS + 1))).toMatchObject({
      ok: false,
      problems: [
        { path: '$', message: expect.stringContaining(`${MAX_JSON_KEYS} keys`) as string },
      ],
    });
    expect(parse(list(MAX_JSON_VALUES)).ok).toBe(true);
    expect(parse(list(MAX_JSON_VALUES + 1)).ok).toBe(false);
    expect(parse(JSON.stringify(':,'.repeat(MAX_JSON_VALUES))).ok).toBe(true);
  });
});
