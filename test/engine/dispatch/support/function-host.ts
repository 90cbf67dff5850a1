import type { HttpDeps } from '../../../../functions/http/route.ts';
import { AlarmTimer } from '../../../../shared/dispatch/alarm-timer.ts';
import { wake } from '../../../../shared/dispatch/dispatcher.ts';
import type { Platform } from '../../../../shared/dispatch/platform.ts';
import { runTask } from '../../../../shared/dispatch/tasks.ts';
import type { Job } from '../../../../shared/handlers/define-job.ts';
import { webClock, webTimer } from '../../../../shared/lib/web-ports.ts';
import { createTestApp } from '../../../support/app.ts';
import type { Answer, TestApp, CallOptions } from '../../../support/app.ts';
import { advanceClock } from '../../../support/clock.ts';
import type { Fixture } from '../../../support/fixture.ts';
import { FakeAlarm } from './fake-alarm.ts';

const MINUTE_MS = 60_000;
const COPIES = { lost: 0, arrive: 1, doubled: 2 };

export interface FunctionHostOptions {
  readonly jobs: readonly Job[];
  readonly config?: Readonly<Record<string, string>>;
  /** Milliseconds between two sweeps; null turns them off. Default: one hour. */
  readonly sweepMs?: number | null;
  /** What happens to the times that a request asks of the timer. Those of the dispatcher and of workers always arrive. */
  readonly wakes?: 'arrive' | 'lost' | 'doubled';
  /** What happens to the pokes of a request. The dispatcher's launches always arrive, once or twice. */
  readonly pokes?: 'arrive' | 'lost' | 'doubled';
}

/**
 * A function host in one process, with a real database: the app that launches its own tasks, an exact timer with its alarm,
 * and a cron. Time passes only when the test says so, for the database and for `Date`.
 */
export interface FunctionHost {
  readonly app: TestApp;
  readonly alarm: FakeAlarm;
  /** The ports of a request. */
  readonly deps: HttpDeps;
  /** How often the timer has run the dispatcher, and how many tasks were launched. */
  readonly counts: { ticks: number; launches: number };
  /** What the cron does. */
  check(): Promise<void>;
  /** The timer loses its storage and its memory. */
  wipe(): void;
  call(method: string, path: string, options?: CallOptions): Promise<Answer>;
  /**
   * Lets time pass. Alarms fire when they are due, the cron runs each minute, and the call waits for the work that they
   * start.
   */
  pass(milliseconds: number, options?: { readonly cron?: boolean }): Promise<void>;
  /** Fires the alarm until nothing is due within a second. */
  settle(): Promise<void>;
  /** Counts the requests to the `/sql` endpoint while `during` runs. */
  requests(during: () => Promise<void>): Promise<number>;
}

/** @param db a fixture with the clock `shared` */
export function createFunctionHost(db: Fixture, options: FunctionHostOptions): FunctionHost {
  const app = createTestApp(db, options);
  const { pool } = db;
  const counts = { ticks: 0, launches: 0 };
  const sweepMs = options.sweepMs === undefined ? 60 * MINUTE_MS : (options.sweepMs ?? undefined);
  const alarm = new FakeAlarm({ now: webClock.now, fire: (isRetry) => wakeTimer.fire(isRetry) });
  const createPlatform = (wakes: number, launches: number): Partial<Platform> => ({
    deadline: () => webClock.now() + 30_000,
    role: 'function',
    wakeTimer: { kind: 'exact' },
    wakeAt: async (time) => {
      for (let copy = 0; copy < wakes; copy += 1) await wakeTimer.wakeAt(time);
    },
    launch: async (tasks) => {
      counts.launches += tasks.length;
      for (let copy = 0; copy < launches; copy += 1)
        for (const task of tasks) inside.platform.waitUntil(runTask(inside, task));
    },
  });
  const [wakes, pokes] = [COPIES[options.wakes ?? 'arrive'], COPIES[options.pokes ?? 'arrive']];
  const inside = app.deps({ platform: createPlatform(wakes || 1, pokes || 1) });
  const deps = app.deps({ platform: createPlatform(wakes, pokes) });
  const newTimer = (): AlarmTimer =>
    new AlarmTimer({
      storage: alarm,
      clock: webClock,
      timer: webTimer,
      log: app.log,
      sweepMs: () => sweepMs,
      tick: async (signal) => {
        counts.ticks += 1;
        await wake(inside, signal);
      },
    });
  let wakeTimer = newTimer();
  // A real alarm fires a little late, and the database counts in microseconds.
  const untilAlarm = (): number => (alarm.alarm ?? Infinity) + 1 - webClock.now();

  return {
    app,
    alarm,
    deps,
    counts,
    check: () => wakeTimer.check(),
    wipe: () => {
      alarm.wipe();
      wakeTimer = newTimer();
    },
    call: async (method, path, callOptions) =>
      await app.callApp({ deps }, await app.request(method, path, callOptions)),
    pass: async (milliseconds, { cron = true } = {}) => {
      await app.backgroundDone();
      let left = milliseconds;
      let untilCron = MINUTE_MS;
      for (;;) {
        while (await alarm.fireIfDue()) await app.backgroundDone();
        const step = Math.min(left, Math.max(0, untilAlarm()), cron ? untilCron : Infinity);
        await advanceClock(pool, step);
        left -= step;
        untilCron -= step;
        if (cron && untilCron <= 0) {
          await wakeTimer.check();
          untilCron = MINUTE_MS;
        }
        if (left <= 0 && (alarm.alarm ?? Infinity) > webClock.now()) break;
      }
      await app.backgroundDone();
    },
    settle: async () => {
      await app.backgroundDone();
      while (alarm.alarm !== null && alarm.alarm <= webClock.now() + 1000) {
        await advanceClock(pool, Math.max(0, untilAlarm()));
        await alarm.fireIfDue();
        await app.backgroundDone();
      }
    },
    requests: async (during) => {
      const before = app.http.endpoint.requests;
      await during();
      return app.http.endpoint.requests - before;
    },
  };
}
