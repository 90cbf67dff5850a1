import { describe, expect, test } from 'vitest';

import { ON_TIME_SECONDS } from '../../../shared/lib/limits.ts';
import { slotsToFire, slotTimes, withEarlierCrons } from '../../../shared/schedules/slots.ts';
import type { MissedPolicy } from '../../../shared/schedules/slots.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
/** Ten seconds after a full hour. */
const NOW = Date.UTC(2026, 10, 30, 12, 0, 10);
const SLOT = NOW - 10_000;

function fire(
  cron: string,
  sinceMs: number,
  missed: MissedPolicy,
  missedLimit = 10,
): { slots: number[]; dropped: boolean } {
  const { slots, dropped } = slotsToFire(slotTimes(cron, 'UTC'), {
    decidedUntil: NOW - sinceMs,
    now: NOW,
    missed,
    missedLimit,
    pauses: [],
  });
  return { slots: slots.map((slot) => (slot - SLOT) / MINUTE_MS), dropped };
}

describe('a schedule that fires every minute, when ticks stop', () => {
  test.each(['skip', 'latest', 'all'] as const)(
    '%s: loses no slot in 30 or 61 seconds',
    (missed) => {
      expect(fire('* * * * *', 30_000, missed)).toEqual({ slots: [0], dropped: false });
      expect(fire('* * * * *', 61_000, missed)).toEqual({ slots: [0], dropped: false });
      // There can be two slots in 61 seconds.
      expect(fire('* * * * *', 71_000, missed)).toEqual({ slots: [-1, 0], dropped: false });
    },
  );

  test('for 10 minutes', () => {
    expect(fire('* * * * *', 10 * MINUTE_MS, 'skip')).toEqual({ slots: [-1, 0], dropped: true });
    expect(fire('* * * * *', 10 * MINUTE_MS, 'latest')).toEqual({ slots: [-1, 0], dropped: true });
    expect(fire('* * * * *', 10 * MINUTE_MS, 'all')).toEqual({
      slots: [-9, -8, -7, -6, -5, -4, -3, -2, -1, 0],
      dropped: false,
    });
  });

  test('for 3 days', () => {
    const days = 3 * 24 * HOUR_MS;
    expect(fire('* * * * *', days, 'latest')).toEqual({ slots: [-1, 0], dropped: true });
    expect(fire('* * * * *', days, 'all', 3)).toEqual({
      slots: [-4, -3, -2, -1, 0],
      dropped: true,
    });
  });
});

describe('a schedule that missed a slot and is not due again yet', () => {
  test('"skip" drops the slot and reports it', () => {
    expect(fire('30 * * * *', HOUR_MS, 'skip')).toEqual({ slots: [], dropped: true });
  });

  test('"latest", the default, fires the slot', () => {
    expect(fire('30 * * * *', HOUR_MS, 'latest')).toEqual({ slots: [-30], dropped: false });
    expect(fire('30 * * * *', 3 * HOUR_MS, 'latest')).toEqual({ slots: [-30], dropped: true });
  });

  test('"all" fires the oldest slots first, up to the limit', () => {
    expect(fire('30 * * * *', 3 * HOUR_MS, 'all')).toEqual({
      slots: [-150, -90, -30],
      dropped: false,
    });
    expect(fire('30 * * * *', 3 * HOUR_MS, 'all', 2)).toEqual({ slots: [-90, -30], dropped: true });
  });
});

test('a slot counts as on time only up to a certain delay', () => {
  const justOnTime = SLOT + ON_TIME_SECONDS * 1000 - 1;
  const decide = (now: number): readonly number[] =>
    slotsToFire(slotTimes('0 * * * *', 'UTC'), {
      decidedUntil: SLOT - 1,
      now,
      missed: 'skip',
      missedLimit: 1,
      pauses: [],
    }).slots;
  expect(decide(justOnTime)).toEqual([SLOT]);
  expect(decide(justOnTime + 1)).toEqual([]);
});

test('nothing fires when there is no new slot', () => {
  expect(fire('* * * * *', 10_000, 'all')).toEqual({ slots: [], dropped: false });
  expect(fire('* * * * *', -5000, 'all')).toEqual({ slots: [], dropped: false });
});

const toTime = (minute: number): number => SLOT + minute * MINUTE_MS;
const toSpan = (after: number, until: number) => ({
  after: new Date(toTime(after)).toISOString(),
  until: new Date(toTime(until)).toISOString(),
});

test.each([
  ['both have missed slots', [toSpan(-7, -5), toSpan(-4, -3)], 10, [-7, -4, -2, -1, 0]],
  ['the limit counts across them', [toSpan(-7, -5), toSpan(-4, -3)], 2, [-4, -2, -1, 0]],
  ['one has a slot that is on time', [toSpan(-7, -2), toSpan(-1, 0)], 10, [-7, -1]],
  ['only one has slots', [toSpan(-7, -2), toSpan(-0.75, -0.5)], 10, [-7, -1, 0]],
])('no slot within two pauses fires: %s', (_, pauses, missedLimit, minutes) => {
  expect(
    slotsToFire(slotTimes('* * * * *', 'UTC'), {
      decidedUntil: toTime(-8),
      now: NOW,
      missed: 'all',
      missedLimit,
      pauses,
    }),
  ).toEqual({ slots: minutes.map(toTime), dropped: true });
});

test('each earlier expression counts only for its own period, and only if it can be read', () => {
  const times = withEarlierCrons(slotTimes('* * * * *', 'UTC'), toTime(-1), [
    { cron: '* * * * *', time_zone: 'Nowhere', ...toSpan(-50, -40) },
    { cron: '*/10 * * * *', time_zone: 'UTC', ...toSpan(-40, -20) },
    { cron: '15 * * * *', time_zone: 'Asia/Kolkata', ...toSpan(-20, -1) },
  ]);
  expect(times.between(toTime(-60), NOW, 9)).toEqual([-30, -20, -15, 0].map(toTime));
  expect(times.between(toTime(-60), NOW, 2)).toEqual([-15, 0].map(toTime));
});
