import { expect, test } from 'vitest';

import { Heartbeats, LocalLease, Progress } from '../../../shared/leases/lease.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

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

test.for([1000, 15_000, 25_000])(
  'heartbeats and the signal stay on time if the clock is set back after %i ms',
  async (stepAt) => {
    const time = new ManualClock(0);
    const clock = { now: () => time.now() - (time.now() < stepAt ? 0 : 120_000) };
    const seen: string[] = [];
    new Heartbeats({
      clock,
      timer: time.timer,
      log: new RecordingLog(),
      local: new LocalLease(0, 30_000),
      progress: new Progress(clock, undefined),
      count: () => 1,
      heartbeat: async () => {
        if (time.now() > 20_000) throw new Error('The database is down.');
        seen.push(`renewed at ${time.now()}`);
        return { outcome: 'held', lease_remaining_ms: '30000', cancel_requested: false } as never;
      },
      onStop: (reason) => seen.push(`${reason} at ${time.now()}`),
    }).keepUntil(900_000);
    await time.advance(60_000);
    expect(seen).toEqual(['renewed at 10000', 'renewed at 20000', 'lease_expired at 49000']);
  },
);
