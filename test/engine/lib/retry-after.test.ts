import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';

import { RetryAfter } from '../../../shared/jobs/errors.ts';
import { parseRetryAfter, readRetryDelay } from '../../../shared/lib/retry-after.ts';

const NOW = Date.parse('2026-11-30T08:49:37.000Z');

describe('Retry-After', () => {
  test.each([
    ['seconds', '2', 2],
    ['zero', '0', 0],
    ['a fraction', '89.5', 90],
    ['a duration', '6m0s', 360],
    ['a short duration', '20ms', 1],
    ['a Unix time', String(NOW / 1000 + 120), 120],
    ['a Unix time in milliseconds', String(NOW + 120_000), 120],
    ['an ISO date', '2026-11-30T08:51:37Z', 120],
    ['two headers with dates', 'Mon, 30 Nov 2026 08:51:37 GMT, Mon, 30 Nov 2026 08:52:37 GMT', 180],
    ['a day', '86400', 86_400],
    ['white space around', ' 120 ', 120],
    ['an IMF date 120 s ahead', 'Mon, 30 Nov 2026 08:51:37 GMT', 120],
    ['an RFC 850 date', 'Monday, 30-Nov-26 08:51:37 GMT', 120],
    ['an asctime date', 'Mon Nov 30 08:51:37 2026', 120],
    ['an asctime date with one digit', 'Tue Dec  1 08:49:37 2026', 86_400],
    ['a leap second', 'Mon, 30 Nov 2026 08:49:60 GMT', 23],
    ['a past date', 'Sun, 06 Nov 1994 08:49:37 GMT', 0],
    ['a past RFC 850 date of the last century', 'Sunday, 06-Nov-94 08:49:37 GMT', 0],
  ])('%s', (_name, header, seconds) => {
    expect(parseRetryAfter(header, NOW)).toBe(seconds);
  });

  test.each([
    ['none', null],
    ['empty', ''],
    ['text', 'soon'],
    ['a negative number', '-5'],
    ['hexadecimal', '0x10'],
    ['too many digits', '9'.repeat(40)],
    ['a date that does not exist', 'Mon, 31 Nov 2026 08:51:37 GMT'],
    ['an hour that does not exist', 'Mon, 30 Nov 2026 24:51:37 GMT'],
    ['a month that does not exist', 'Mon, 30 Foo 2026 08:51:37 GMT'],
    ['an unknown weekday', 'Foo, 30 Nov 2026 08:51:37 GMT'],
    ['an unknown weekday in an RFC 850 date', 'Someday, 30-Nov-26 08:51:37 GMT'],
    ['an unknown weekday in an asctime date', 'Foo Nov 30 08:51:37 2026'],
    ['another time zone', 'Mon, 30 Nov 2026 08:51:37 CET'],
    ['NaN', 'NaN'],
    ['Infinity', 'Infinity'],
  ])('%s is ignored', (_name, header) => {
    expect(parseRetryAfter(header, NOW)).toBeUndefined();
  });

  test('two headers are joined, and the longer wait counts', () => {
    const headers = new Headers([
      ['retry-after', '2'],
      ['retry-after', '120'],
    ]);
    expect(parseRetryAfter(headers.get('retry-after'), NOW)).toBe(120);
  });

  test('a year with two digits is at most 50 years ahead', () => {
    const years = (seconds: number | undefined): number => (seconds ?? 0) / (365.25 * 86_400);
    expect(years(parseRetryAfter('Monday, 30-Nov-76 08:49:37 GMT', NOW))).toBeCloseTo(50, 1);
    expect(parseRetryAfter('Tuesday, 30-Nov-77 08:49:37 GMT', NOW)).toBe(0);
    const atCenturysEnd = Date.parse('2099-12-31T23:59:00Z');
    expect(parseRetryAfter('Friday, 01-Jan-00 00:00:00 GMT', atCenturysEnd)).toBe(60);
  });

  test('any text gives a whole number of seconds or nothing', async () => {
    const pieces = fc.constantFrom('Mon', ', ', '30', ' ', 'Nov', '2026', '08:51:37', ' GMT', '-');
    const header = fc.oneof(
      fc.string(),
      fc.array(pieces).map((parts) => parts.join('')),
    );
    await fc.assert(
      fc.property(header, (text) => {
        const seconds = parseRetryAfter(text, NOW) ?? 0;
        expect(Number.isInteger(seconds) && seconds >= 0).toBe(true);
      }),
    );
  });

  test('dates of the next years are read to the second', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: 300_000_000 }), (seconds) => {
        expect(parseRetryAfter(new Date(NOW + seconds * 1000).toUTCString(), NOW)).toBe(seconds);
      }),
    );
  });
});

test.each([
  ['89.5', '89.5 s'],
  ['120, 120', '120 s'],
  ['6m0s', '360 s'],
  ['2 min', '2 min'],
  ['1800000000', new Date(1.8e12)],
])('RetryAfter reads %s', (header, after) => {
  expect(new RetryAfter(header).retryAfter).toEqual(after);
});

const RESET = { 'x-ratelimit-remaining': '0', 'x-ratelimit-reset': '30' };
test.each([
  [429, RESET, 30],
  [503, RESET, undefined],
  [429, { ...RESET, 'x-ratelimit-remaining': '5' }, undefined],
  [429, { ...RESET, 'retry-after': '7' }, 7],
  [429, { 'retry-after-ms': 'soon', 'retry-after': '7' }, 7],
  [503, { 'retry-after-ms': '1500', 'retry-after': '7' }, 2],
])('a %i with %j asks for %s seconds', (status, headers, seconds) => {
  expect(readRetryDelay({ status, headers }, NOW)).toBe(seconds);
});
