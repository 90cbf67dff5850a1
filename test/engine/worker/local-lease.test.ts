import { expect, test } from 'vitest';

import { LocalLease } from '../../../shared/leases/lease.ts';
import { SteadyClock, wallTime } from '../../../shared/lib/steady-clock.ts';

test('the worker counts a lease from the moment it sent the request, minus a margin', () => {
  const lease = new LocalLease(1000, 30_000);
  expect(lease.nextBeatAt).toBe(11_000);
  expect(lease.stopAt).toBe(30_000);
  lease.renew(11_000, 30_000);
  expect(lease.nextBeatAt).toBe(21_000);
  expect(lease.stopAt).toBe(40_000);
});

test('a short lease has a short margin, and not too many heartbeats', () => {
  const lease = new LocalLease(0, 300);
  expect(lease.stopAt).toBe(270);
  expect(lease.beatInterval).toBe(200);
});

test('the lease clock ignores a step back, but counts the time that the machine was suspended', () => {
  let [wall, monotonic] = [500_000, 0];
  const clock = new SteadyClock({ now: () => wall, monotonic: () => monotonic });
  [wall, monotonic] = [381_000, 1000];
  expect([clock.now(), wallTime(clock)]).toEqual([501_000, 381_000]);
  wall += 60_000;
  expect(clock.now()).toBe(561_000);
});
