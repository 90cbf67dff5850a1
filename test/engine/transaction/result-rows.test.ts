import { describe, expect, test } from 'vitest';

import { readJson } from '../../../shared/database/adapters.ts';

const ROWS = [{ job_id: 'a', max_attempts: 5 }];
const value = JSON.stringify(ROWS);

describe('the answer of a driver', () => {
  test.each<[string, unknown]>([
    ['rows', [{ value }]],
    ['an object with rows', { rows: [{ value }], rowCount: 1 }],
    ['lists', [[value]]],
    ['renamed columns', [{ Value: value }]],
  ])('is read as %s', (_form, result) => {
    expect(readJson(result)).toEqual(ROWS);
  });

  test.each<[string, unknown]>([
    ['no rows', undefined],
    ['no rows', { rowCount: 1 }],
    ['no rows', []],
    ['a row in an unknown format', [7]],
    ['a row in an unknown format', [value]],
    ['a row in an unknown format', [{ n: 1 }]],
  ])('%s is refused', (message, result) => {
    expect(() => readJson(result)).toThrow(message);
  });
});
