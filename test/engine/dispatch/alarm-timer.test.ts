import { beforeEach, describe, expect, test } from 'vitest';

import { AlarmTimer } from '../../../shared/dispatch/alarm-timer.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import {
  FAILED_TICK_MS,
  MAX_RETRY_MS,
  MAX_TICK_MS,
  TIMER_GAP_MS,
  WAKE_STUCK_MS,
} from '../../../shared/lib/limits.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { FakeAlarm } from './support/fake-alarm.ts';

const HOUR_MS = 3_600_000;

let time: ManualClock;
let log: RecordingLog;
let alarm: FakeAlarm;
let wakeTimer: AlarmTimer;
let sweepMs: number | undefined;
let ticks: number;
/** What the next ticks do. */
let onTick: (signal: AbortSignal) => Promise<void>;

beforeEach(() => {
  time = new ManualClock();
  log = new RecordingLog();
  sweepMs = HOUR_MS;
  ticks = 0;
  onTick = async () => undefined;
  alarm = new FakeAlarm({ now: () => time.now(), fire: (isRetry) => wakeTimer.fire(isRetry) });
  wakeTimer = newTimer();
});

/** The object after its process died: everything in memory is lost. */
function newTimer(): AlarmTimer {
  return new AlarmTimer({
    storage: alarm,
    clock: time,
    timer: time.timer,
    log,
    sweepMs: () => sweepMs,
    tick: async (signal) => {
      ticks += 1;
      await onTick(signal);
    },
  });
}

/** Milliseconds until the alarm fires, or null if it is not set. */
function firesIn(): number | null {
  return alarm.alarm === null ? null : alarm.alarm - time.now();
}

/** Lets time pass, and fires the alarm whenever it is due. */
async function pass(milliseconds: number): Promise<void> {
  const until = time.now() + milliseconds;
  while (alarm.alarm !== null && alarm.alarm <= until) {
    time.jump(Math.max(0, alarm.alarm - time.now()));
    await alarm.fireIfDue();
  }
  time.jump(until - time.now());
}

describe('the alarm is set to the earliest requested time', () => {
  test('S1.16 the earlier of two times wins in either order, and a repeated request sets the alarm once', async () => {
    await wakeTimer.wakeAt(time.now() + 5000);
    await wakeTimer.wakeAt(time.now() + 9000);
    await wakeTimer.wakeAt(time.now() + 5000);
    expect(firesIn()).toBe(5000);
    expect(alarm.sets).toBe(1);
    await wakeTimer.wakeAt(time.now() + 1000);
    expect(firesIn()).toBe(1000);
  });

  test('a time in the past means now', async () => {
    await wakeTimer.wakeAt(time.now() - 60_000);
    expect(firesIn()).toBe(0);
  });

  test('after a tick that requests no time, only the sweep follows', async () => {
    await wakeTimer.wakeAt(time.now());
    await pass(0);
    expect(ticks).toBe(1);
    expect(firesIn()).toBe(HOUR_MS);
    await pass(3 * HOUR_MS);
    expect(ticks).toBe(4);
  });

  test('after a tick that requests no time, nothing follows if the sweep is off', async () => {
    sweepMs = undefined;
    await wakeTimer.wakeAt(time.now());
    await pass(24 * HOUR_MS);
    await wakeTimer.check();
    expect(ticks).toBe(1);
    expect(firesIn()).toBeNull();
  });

  test('the time that a tick requests is the next alarm', async () => {
    onTick = () => wakeTimer.wakeAt(time.now() + 7000);
    await wakeTimer.wakeAt(time.now());
    await pass(0);
    expect(firesIn()).toBe(7000);
  });

  test('times requested before a tick are dropped, because the tick has read them from the database', async () => {
    await wakeTimer.wakeAt(time.now() + 1000);
    await wakeTimer.wakeAt(time.now() + 500);
    await pass(500);
    expect(firesIn()).toBe(HOUR_MS);
  });

  test('the times of claims outlast earlier ticks and a restart, and share one firing per second', async () => {
    time.jump(1000 - (time.now() % 1000));
    for (const ms of [9000, 5100, 5900]) await wakeTimer.wakeAt(time.now() + ms, true);
    wakeTimer = newTimer();
    await wakeTimer.wakeAt(time.now());
    await pass(0);
    expect(firesIn()).toBe(5000);
    await pass(5000);
    expect(firesIn()).toBe(4000);
    await pass(4000);
    expect([ticks, firesIn()]).toEqual([3, HOUR_MS]);
  });

  test('any call replaces a lost alarm with a tick at once', async () => {
    await wakeTimer.wakeAt(time.now() + 5000);
    alarm.lose();
    await wakeTimer.wakeAt(time.now() + 9000);
    expect(firesIn()).toBe(0);
    alarm.lose();
    await wakeTimer.check();
    expect(firesIn()).toBe(0);
  });

  test('times requested during a tick are kept, from the tick itself and from other callers', async () => {
    const others = Promise.withResolvers<void>();
    onTick = async () => {
      await wakeTimer.wakeAt(time.now() + 20_000);
      await others.promise;
    };
    await wakeTimer.wakeAt(time.now());
    const firing = alarm.fireIfDue();
    await wakeTimer.wakeAt(time.now() + 3000);
    await wakeTimer.wakeAt(time.now() + 400_000);
    others.resolve();
    await firing;
    expect(firesIn()).toBe(3000);
  });

  test('constant requests for a tick run one tick at a time, with a pause between them', async () => {
    onTick = () => wakeTimer.wakeAt(time.now());
    await wakeTimer.wakeAt(time.now());
    await pass(10 * TIMER_GAP_MS - 1);
    expect(ticks).toBe(10);
  });

  test('an alarm that fires during a tick does not start a second tick', async () => {
    const going = Promise.withResolvers<void>();
    onTick = () => going.promise;
    await wakeTimer.wakeAt(time.now());
    const firing = alarm.fireIfDue();
    await wakeTimer.fire(false);
    expect(ticks).toBe(1);
    going.resolve();
    await firing;
    expect(firesIn()).toBe(TIMER_GAP_MS);
  });
});

describe('the alarm is always set again', () => {
  test('a tick that keeps failing and asks for nothing is retried within a minute, and never stops', async () => {
    onTick = () => Promise.reject(new LeaseholdError('database_unavailable', 'It is gone.'));
    const pauses: (number | null)[] = [];
    await wakeTimer.wakeAt(time.now());
    for (let tried = 0; tried < 20; tried += 1) {
      await pass(0);
      pauses.push(firesIn());
      time.jump(firesIn() ?? 0);
    }
    expect(new Set(pauses)).toEqual(new Set([MAX_RETRY_MS]));
    expect(log.lines.at(0)).toMatchObject({
      level: 'error',
      event: 'poll_failed',
      fields: { code: 'database_unavailable' },
    });
    onTick = async () => undefined;
    await pass(0);
    expect(firesIn()).toBe(HOUR_MS);
  });

  test('the cron does not bring a failing tick forward', async () => {
    onTick = () => Promise.reject(new Error('no schema'));
    await wakeTimer.check();
    for (let failed = 0; failed < 8; failed += 1) {
      await pass(0);
      if (failed < 7) time.jump(firesIn() ?? 0);
    }
    const before = firesIn();
    await wakeTimer.check();
    expect(firesIn()).toBe(before);
  });

  test('a tick that hangs is aborted and counts as failed', async () => {
    let stopped = false;
    onTick = (signal) =>
      new Promise(() => {
        signal.addEventListener('abort', () => {
          stopped = true;
        });
      });
    await wakeTimer.wakeAt(time.now());
    const firing = alarm.fireIfDue();
    await time.advance(MAX_TICK_MS);
    await firing;
    expect(stopped).toBe(true);
    expect(firesIn()).toBe(MAX_RETRY_MS);
  });

  test.for([1, 20])(
    'an alarm remains when the process dies during %i ticks in a row',
    async (deaths) => {
      onTick = () => new Promise(() => undefined);
      await wakeTimer.wakeAt(time.now());
      for (let death = 0; death < deaths; death += 1) {
        void alarm.fireIfDue();
        await time.advance(FAILED_TICK_MS);
        alarm.failHandler();
        wakeTimer = newTimer();
      }
      onTick = async () => undefined;
      await pass(WAKE_STUCK_MS);
      expect(ticks).toBe(deaths + 1);
    },
  );

  test('a firing sets the alarm once', async () => {
    await wakeTimer.wakeAt(time.now());
    await pass(0);
    expect([ticks, alarm.sets]).toEqual([1, 2]);
  });

  test('an overdue alarm is set again by the next request or by the cron', async () => {
    await wakeTimer.wakeAt(time.now() + 1000);
    time.jump(1000 + WAKE_STUCK_MS);
    await wakeTimer.wakeAt(time.now() + 60_000);
    expect(alarm.sets).toBe(1); // this delay is still allowed
    time.jump(1);
    await wakeTimer.wakeAt(time.now() + 60_000);
    expect(firesIn()).toBe(0);
    expect(log.events).toEqual(['timer_alarm_late']);
    time.jump(WAKE_STUCK_MS + 1);
    await wakeTimer.check();
    expect(firesIn()).toBe(0);
  });

  test('S1.16 if the storage is lost, the next cron run checks the database', async () => {
    await wakeTimer.wakeAt(time.now());
    await pass(60_000);
    await wakeTimer.check();
    expect(ticks).toBe(1);
    alarm.wipe();
    await wakeTimer.check();
    expect(firesIn()).toBe(0);
    await pass(0);
    expect(ticks).toBe(2);
  });

  test('if only the alarm is lost, the sweep still runs', async () => {
    await wakeTimer.wakeAt(time.now());
    await pass(600_000);
    alarm.lose();
    await wakeTimer.check();
    await pass(0);
    expect([ticks, firesIn()]).toEqual([2, HOUR_MS]);
  });

  test('an alarm that the platform dropped after failures is set again', async () => {
    onTick = () => Promise.reject(new Error('not now'));
    await wakeTimer.wakeAt(time.now());
    await pass(0);
    alarm.lose();
    time.jump(TIMER_GAP_MS);
    await wakeTimer.check();
    expect(firesIn()).toBe(0);
  });
});

describe('a tick that takes 10 seconds', () => {
  beforeEach(async () => {
    onTick = async () => time.jump(10_000);
    await wakeTimer.wakeAt(time.now());
  });

  test('is followed by another if the time of a claim passes meanwhile', async () => {
    await wakeTimer.wakeAt(time.now() + 5000, true);
    await alarm.fireIfDue();
    expect(firesIn()).toBe(TIMER_GAP_MS);
  });

  test('does not delay the sweep', async () => {
    await alarm.fireIfDue();
    expect(firesIn()).toBe(HOUR_MS - 10_000);
  });
});
