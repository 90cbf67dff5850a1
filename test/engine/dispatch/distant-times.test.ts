/** Hosts that store each requested time share their timers for distant times. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';

import { roundDistantTime } from '../../../shared/dispatch/wake-timer.ts';

const DAY_MS = 86_400_000;

test('a chain of shared timers always moves forward, and ends exactly at the due time', async () => {
  const delays = fc.oneof(
    ...[0.125, 3, 400].map((days) => fc.integer({ min: 1, max: days * DAY_MS })),
  );
  await fc.assert(
    fc.property(fc.nat(DAY_MS), delays, (start, delayMs) => {
      const dueAt = start + delayMs;
      for (let now = start; now < dueAt;) {
        const next = roundDistantTime(dueAt, now);
        expect(next).toBeGreaterThan(now);
        expect(next).toBeLessThanOrEqual(dueAt);
        now = next;
      }
    }),
  );
});
