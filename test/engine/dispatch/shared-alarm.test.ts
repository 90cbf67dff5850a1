/** Passes in quick succession share one alarm. The app has no jobs, so each pass is one statement. */
import { expect, test } from 'vitest';

import { AlarmTimer } from '../../../shared/dispatch/alarm-timer.ts';
import { tick, wake } from '../../../shared/dispatch/dispatcher.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { useApp } from '../../support/app.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { FakeAlarm } from './support/fake-alarm.ts';

const app = await useApp({ jobs: [] });

/**
 * Fires one alarm. Returns the times of its polls and of the next alarm. All times are in ms since it fired.
 *
 * @param requests pairs of when a wake-up is requested, and for which time. Each arrives during a poll or a pause
 */
async function fire(requests: [at: number, time: number][], signal?: AbortSignal) {
  const clock = new ManualClock();
  const start = clock.now();
  const polls: number[] = [];
  const deliver = async (isPoll: boolean): Promise<void> => {
    const now = clock.now() - start;
    if (isPoll) polls.push(now);
    for (const [at, time] of requests) if (at === now) await alarmTimer.wakeAt(start + time);
  };
  const query: Sql['query'] = (text, values) =>
    deliver(true).then(() => app.deps().sql.query(text, values));
  const sleep = async (ms: number, stop?: AbortSignal): Promise<void> => {
    stop?.throwIfAborted();
    clock.jump(ms);
    await deliver(false);
  };
  const deps = app.deps({ clock, timer: { ...clock.timer, sleep } });
  const storage = new FakeAlarm({ now: () => clock.now(), fire: () => alarmTimer.fire(false) });
  const alarmTimer: AlarmTimer = new AlarmTimer({
    ...deps,
    storage,
    sweepMs: () => undefined,
    tick: () => wake({ ...deps, sql: { query } }, signal, alarmTimer),
  });
  await tick(deps);
  await app.backgroundDone();
  await alarmTimer.fire(false);
  return { polls, alarm: storage.alarm && storage.alarm - start };
}

test('an alarm waits for a near wake-up, and leaves a later one to the next alarm', async () => {
  expect(
    await fire([
      [0, 120],
      [120, 500],
    ]),
  ).toEqual({ polls: [0, 120], alarm: 500 });
});

test('an earlier wake-up shortens the wait', async () => {
  expect(
    await fire([
      [0, 250],
      [50, 60],
    ]),
  ).toEqual({ polls: [0, 60], alarm: null });
});

test('after ten statements, the next pass gets a new alarm and its subrequests', async () => {
  const times = Array.from({ length: 20 }, (_, at) => at * 50);
  expect(await fire(times.map((at) => [at, at]))).toEqual({
    polls: times.slice(0, 10),
    alarm: 500,
  });
});

test('a tick that has timed out takes no wake-up', async () => {
  expect(await fire([[0, 0]], AbortSignal.abort())).toEqual({ polls: [0], alarm: 50 });
});
