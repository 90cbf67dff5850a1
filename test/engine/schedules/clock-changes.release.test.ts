/** Many cron lines in many time zones, around their clock changes. */
import { describe, expect, test } from 'vitest';

import { slotTimes } from '../../../shared/schedules/slots.ts';
import { slotsByWallClock } from './support/wall-clock.ts';
import type { PlainTimes } from './support/wall-clock.ts';

const HOUR_MS = 3600_000;
const MINUTE_MS = 60_000;
const DAY_MS = 24 * HOUR_MS;

/** Clocks go forward at 2:00 on 8 March, and back at 2:00 on 1 November. */
const NEW_YORK = 'America/New_York';
/** Clocks change by half an hour: back at 2:00 on 5 April, forward at 2:00 on 4 October. */
const LORD_HOWE = 'Australia/Lord_Howe';

function range(count: number): number[] {
  return Array.from({ length: count }, (_, at) => at);
}

describe('the cron library agrees with a minute-by-minute search', () => {
  const changes: readonly (readonly [zone: string, from: string])[] = [
    [NEW_YORK, '2026-03-07T00:00Z'],
    [NEW_YORK, '2026-10-31T00:00Z'],
    [LORD_HOWE, '2026-04-03T12:00Z'],
    [LORD_HOWE, '2026-10-02T12:00Z'],
    ['Africa/Cairo', '2026-04-23T00:00Z'],
    ['Africa/Cairo', '2026-10-29T00:00Z'],
    ['America/Sao_Paulo', '2018-11-03T00:00Z'],
    ['Antarctica/Troll', '2026-03-28T00:00Z'],
    ['Antarctica/Troll', '2026-10-24T00:00Z'],
    ['Europe/Dublin', '2026-10-24T00:00Z'],
  ];
  const expressions: readonly (readonly [expression: string, times: PlainTimes])[] = [
    ['30 2 * * *', { minutes: [30], hours: [2], fixed: true }],
    ['0 0 * * *', { minutes: [0], hours: [0], fixed: true }],
    ['15,45 1-3 * * *', { minutes: [15, 45], hours: [1, 2, 3], fixed: true }],
    ['0 * * * *', { minutes: [0], hours: range(24), fixed: false }],
    ['*/20 1 * * *', { minutes: [0, 20, 40], hours: [1], fixed: false }],
    ['30 */2 * * *', { minutes: [30], hours: range(12).map((hour) => hour * 2), fixed: false }],
    ['59 23 * * *', { minutes: [59], hours: [23], fixed: true }],
  ];

  const cases = changes.flatMap(([zone, from]) =>
    expressions.map(([expression, times]) => ({ expression, zone, from, times })),
  );

  test.each(cases)(
    '$expression $zone from $from',
    ({ expression, zone, from: fromText, times }) => {
      const from = Date.parse(fromText);
      const until = from + 3 * DAY_MS;
      const wanted = slotsByWallClock(times, zone, from, until);
      const found = slotTimes(expression, zone);
      const forward: number[] = [];
      for (let slot = found.nextAfter(from - 1); slot !== null && slot < until;) {
        forward.push(slot);
        slot = found.nextAfter(slot);
      }
      expect(forward).toEqual(wanted);
      expect(found.between(from - 1, until - 1, 10_000)).toEqual(wanted);
      // The answer does not depend on where the search starts.
      for (let at = from; at < until - DAY_MS; at += 13 * MINUTE_MS + 1) {
        expect(found.nextAfter(at)).toBe(wanted.find((slot) => slot > at));
      }
    },
  );
});
