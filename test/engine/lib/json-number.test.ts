import * as fc from 'fast-check';
import { expect, test } from 'vitest';

import { isExactJsonNumber } from '../../../shared/lib/json.ts';

test('every double is accepted, in any notation', async () => {
  await fc.assert(
    fc.property(fc.double({ noNaN: true, noDefaultInfinity: true }), (number) => {
      expect(isExactJsonNumber(JSON.stringify(number))).toBe(true);
      expect(isExactJsonNumber(number.toExponential())).toBe(true);
    }),
  );
});

test('an integer is accepted if a double keeps all its digits', async () => {
  await fc.assert(
    fc.property(fc.bigInt({ min: -(2n ** 60n), max: 2n ** 60n }), (integer) => {
      const back = String(Number(integer)) === String(integer);
      expect(isExactJsonNumber(String(integer))).toBe(back);
    }),
  );
});

test.each(['0', '-0', '0.0', '0e999999999999', '100', '1.500', '15e-1', '0.00015e4'])(
  '%s is accepted',
  (text) => {
    expect(isExactJsonNumber(text)).toBe(true);
  },
);

test('a number with a million digits is checked quickly', () => {
  expect(isExactJsonNumber('1'.repeat(1_000_000))).toBe(false);
  expect(isExactJsonNumber(`1.${'0'.repeat(1_000_000)}`)).toBe(true);
  expect(isExactJsonNumber(`0.${'0'.repeat(1_000_000)}1`)).toBe(false);
});
