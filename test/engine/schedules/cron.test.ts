import { Cron } from 'croner';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';

import { CRON_RULE, cronProblem, ZONE_RULE, zoneProblem } from '../../../shared/schedules/cron.ts';
import { slotTimes } from '../../../shared/schedules/slots.ts';

const NOW = Date.UTC(2026, 10, 30);
/** Processor time. Much longer than any search takes, and much shorter than a tick could afford. */
const SEARCH_BOUND_MS = 1000;

describe('invalid cron expressions are refused when the schedule is created', () => {
  test.each(['0 0 30 2 *', '0 0 31 4 *', '0 0 31 2,4,6,9,11 *', '0 0 30 FEB *', '* * 31W 4 *'])(
    '%s never fires',
    (expression) => {
      const started = cpuMs();
      expect(cronProblem(expression)).toBe('must match at least one date: no year has such a day');
      expect(cpuMs() - started).toBeLessThan(SEARCH_BOUND_MS);
    },
  );

  test.each([
    ['60 * * * *', 'minute'],
    ['* 24 * * *', 'hour'],
    ['* * 32 * *', 'day of month'],
    ['* * 0 * *', 'day of month'],
    ['* * * 13 *', 'month'],
    ['* * * * 8', 'day of week'],
    ['*/0 * * * *', 'minute'],
    ['10-5 * * * *', 'minute'],
    ['1,,2 * * * *', 'minute'],
    ['-1 * * * *', 'minute'],
    ['* * * * +1', 'day of week'],
    ['* 5/5 * * *', 'hour'],
    ['* * * * SUNDAY', 'day of week'],
  ])('%s has an invalid %s', (expression, field) => {
    expect(cronProblem(expression)).toMatch(new RegExp(`^has an invalid ${field}: it accepts `));
  });

  test.each([
    'cron(0 9 ? * 2-6 *)',
    '0 9 ? * 2-6 *',
    '0 9 ? * 2-6',
    '0 0 9 * * ?',
    'cron(0 9 * * 2)',
  ])('%s is refused, and the answer says to write weekdays as names', (expression) => {
    expect(cronProblem(expression)).toMatch(/weekdays as names.*"0 9 \* \* MON-FRI"/);
  });

  test('six fields are refused, and the answer says why', () => {
    expect(cronProblem('0 0 2 * * *')).toBe(
      `${CRON_RULE}; fields for seconds and years are not supported`,
    );
  });

  test.each(['@reboot', ' @REBOOT '])('%s is refused, and the answer says why', (expression) => {
    expect(cronProblem(expression)).toMatch(
      /^cannot be "@reboot": functions have no start-up time/,
    );
  });

  test.each(['', ' ', '* * * *', '@every 5m', '@fortnightly', '2026-11-30T00:00:00'])(
    '%j is not a cron expression',
    (expression) => {
      expect(cronProblem(expression)).toBe(CRON_RULE);
    },
  );

  test('an expression that is too long is refused', () => {
    expect(cronProblem(`${'1,'.repeat(200)}1 * * * *`)).toBe(CRON_RULE);
  });

  test.each(['EST5', 'Mars/Base', '+05:00', 'GMT+5', '', ' UTC', 'Z', 'Europe/', '../UTC'])(
    'zone %j',
    (zone) => {
      expect(zoneProblem(zone)).toBe(ZONE_RULE);
    },
  );

  test('a refused expression has no times', () => {
    expect(() => slotTimes('0 0 30 2 *', 'UTC')).toThrow('cron must match at least one date');
    expect(() => slotTimes('0 0 * * *', 'EST5')).toThrow('time_zone must be the IANA name');
  });
});

describe('valid cron expressions are accepted', () => {
  test('29 February is accepted, and the next slot is in a leap year', () => {
    expect(cronProblem('0 0 29 2 *')).toBeUndefined();
    expect(at('0 0 29 2 *', 'UTC', NOW)).toBe('2028-02-29T00:00:00.000Z');
    expect(at('0 0 29 2 *', 'UTC', Date.UTC(2096, 1, 29))).toBe('2104-02-29T00:00:00.000Z');
  });

  test.each(['UTC', 'Europe/Oslo', 'America/Argentina/Ushuaia', 'Etc/GMT+5', 'Asia/Calcutta'])(
    'zone %s',
    (zone) => {
      expect(zoneProblem(zone)).toBeUndefined();
    },
  );

  test.each([
    ['@hourly', '2026-11-30T01:00:00.000Z'],
    ['@daily', '2026-12-01T00:00:00.000Z'],
    ['@midnight', '2026-12-01T00:00:00.000Z'],
    ['@weekly', '2026-12-06T00:00:00.000Z'],
    ['@monthly', '2026-12-01T00:00:00.000Z'],
    ['@yearly', '2027-01-01T00:00:00.000Z'],
    ['@annually', '2027-01-01T00:00:00.000Z'],
    ['  5   4\t* * *  ', '2026-11-30T04:05:00.000Z'],
    ['0 9 * jan-feb MON', '2027-01-04T09:00:00.000Z'],
    ['0 9 * * 7', '2026-12-06T09:00:00.000Z'],
    ['0 9 L * *', '2026-11-30T09:00:00.000Z'],
    ['0 9 * * FRI#2', '2026-12-11T09:00:00.000Z'],
  ])('%s', (expression, next) => {
    expect(cronProblem(expression)).toBeUndefined();
    expect(at(expression, 'UTC', NOW)).toBe(next);
  });

  test('with two day fields, a day that matches either one fires', () => {
    expect(at('0 0 13 * FRI', 'UTC', NOW)).toBe('2026-12-04T00:00:00.000Z');
  });
});

test('no expression takes long to check, and every accepted expression fires', async () => {
  let slowestMs = 0;
  await fc.assert(
    fc.property(fields(), fc.constantFrom('UTC', 'America/New_York'), (expression, zone) => {
      const before = cpuMs();
      const accepted = cronProblem(expression) === undefined;
      const next = accepted ? slotTimes(expression, zone).nextAfter(NOW) : NOW + 60_000;
      slowestMs = Math.max(slowestMs, cpuMs() - before);
      return next !== null && next > NOW && next % 60_000 === 0;
    }),
    { numRuns: 300 },
  );
  expect(slowestMs).toBeLessThan(SEARCH_BOUND_MS);
});

describe('slots between two times', () => {
  const times = slotTimes('*/10 * * * *', 'UTC');

  test('exclude the start, include the end, and ignore milliseconds', () => {
    expect(iso(times.between(NOW, NOW + 20 * 60_000, 10))).toEqual([
      '2026-11-30T00:10:00.000Z',
      '2026-11-30T00:20:00.000Z',
    ]);
    expect(times.between(NOW + 1, NOW + 10 * 60_000 - 1, 10)).toEqual([]);
    expect(times.between(NOW - 1, NOW, 10)).toEqual([NOW]);
    expect(times.between(NOW, NOW, 10)).toEqual([]);
  });

  test('only the newest are kept, and a search over three years is as fast as one over an hour', () => {
    const started = cpuMs();
    const newest = slotTimes('* * * * *', 'Europe/Oslo').between(
      NOW - 3 * 366 * 24 * 3600_000,
      NOW,
      3,
    );
    expect(newest).toEqual([NOW - 120_000, NOW - 60_000, NOW]);
    expect(cpuMs() - started).toBeLessThan(SEARCH_BOUND_MS);
  });
});

/** The processor time of this thread. A busy machine does not add to it. */
function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

function at(expression: string, zone: string, after: number): string | undefined {
  return iso([slotTimes(expression, zone).nextAfter(after) ?? 0])[0];
}

function iso(slots: readonly number[]): string[] {
  return slots.map((slot) => new Date(slot).toISOString());
}

describe('the check accepts what the library can calculate, and nothing else', () => {
  const agrees = (expression: string): boolean => {
    const isAccepted = cronProblem(expression) === undefined;
    try {
      const cron = new Cron(expression, { mode: '5-part', utcOffset: 0 });
      return isAccepted === (cron.nextRun(new Date(NOW)) !== null);
    } catch {
      return !isAccepted;
    }
  };

  test('each form of each field', async () => {
    const value = fc.constantFrom(
      '',
      ...'* * 0 1 05 6 7 8 12 13 23 24 31 32 59 60 61 sun MON Sat JAN jul DEC L LW'.split(' '),
    );
    const maybe = (part: fc.Arbitrary<string>) => fc.oneof(fc.constant(''), part);
    const item = fc
      .tuple(
        value,
        maybe(value.map((to) => `-${to}`)),
        maybe(value.map((step) => `/${step}`)),
        maybe(fc.constantFrom('L', 'w', '#', '#0', '#5', '#6', '#l', '1')),
      )
      .map((parts) => parts.join(''));
    const lists = fc.array(item, { minLength: 1, maxLength: 2 });
    const expressions = (await fc.sample(lists, { seed: 1, numRuns: 500 })).flatMap((items) =>
      [0, 1, 2, 3, 4].map((field) =>
        Array<string>(5).fill('*').with(field, items.join(',')).join(' '),
      ),
    );
    expect(expressions.filter((expression) => !agrees(expression))).toEqual([]);
  });

  test.each(['29', '30', '31', '30W', '31,L', 'LW', '30-31'])('day %s in short months', (day) => {
    const ends = ['2 *', '4 *', '2-6/2 *', '2,3 *', '2 MON#5', '2 */1'];
    expect(ends.filter((end) => !agrees(`0 0 ${day} ${end}`))).toEqual([]);
  });
});

/** Mostly well-formed fields, with numbers near the limits. */
function fields(): fc.Arbitrary<string> {
  const number = fc.integer({ min: 0, max: 61 }).map(String);
  const part = fc.oneof(
    fc.constant('*'),
    number,
    fc.tuple(number, number).map(([low, high]) => `${low}-${high}`),
    number.map((step) => `*/${step}`),
    fc.array(number, { minLength: 1, maxLength: 4 }).map((list) => list.join(',')),
    fc.constantFrom('L', 'FEB', 'MON', 'MON#5', '15W', 'LW', '#', '/', '-'),
  );
  return fc.array(part, { minLength: 5, maxLength: 5 }).map((list) => list.join(' '));
}
