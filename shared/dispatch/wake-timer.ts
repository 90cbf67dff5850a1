/**
 * Sets the wake-up timer, with a fallback in case the host rejects the request.
 *
 * On a host with an imprecise timer, we have two ways to deliver a wake-up, and each is the other's fallback:
 * - If the wake-up is due soon, we start a dispatcher now. It reads the due time from the database and waits. If it can't be
 *   started, we set the host's timer as early as possible.
 * - Otherwise we set the host's timer. If that fails, we start a dispatcher.
 */
import { callValue } from '../database/call-sql.ts';
import { pause, waitAtMost, waitFields } from '../lib/async.ts';
import { REPORT_MARGIN_MS, WAKE_TIMEOUT_MS } from '../lib/limits.ts';
import type { DispatchDeps, Platform } from './platform.ts';

/**
 * If the wake-up timer can't be set, the dispatcher stays alive and tries again every `ROUND_MS`. Meanwhile it holds a lease, so
 * that other dispatchers don't do the same. The lease lasts `STAND_IN_SECONDS`, which covers two rounds.
 */
const ROUND_MS = 10_000;
const STAND_IN_SECONDS = 30;
const REFUSED = 'The host refused to wake the dispatcher. See wake_failed in the log.';
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** Vercel Queues keeps a message for at most 7 days, including its delay. Stopping at 6 leaves a day for delivery. */
const MAX_DAYS_AHEAD = 6;

type TimerDeps = Pick<DispatchDeps, 'clock' | 'log' | 'timer'> & {
  readonly platform: Pick<Platform, 'wakeAt' | 'wakeByBackup' | 'wakeTimer'>;
};

/**
 * Requests a wake-up, using the fallback if necessary. Returns true only if the timer accepted the requested time. Never rejects.
 */
export async function setWakeTimer(
  deps: TimerDeps,
  time: number,
  keep?: boolean,
): Promise<boolean> {
  const wasNear = isNear(deps, time);
  if (await askTimer(deps, time, keep)) return true;
  await askOtherWay(deps, wasNear);
  return false;
}

/**
 * Ensures that a dispatcher runs again at `time`, after this one exits. Returns `timer` if a wake-up is scheduled, or
 * `dispatcher` if another running dispatcher is taking over.
 *
 * @throws {Error} if the host rejects the requests, which leaves only its cron to wake the dispatcher
 */
export async function handOver(
  deps: DispatchDeps,
  time: number,
  signal?: AbortSignal,
): Promise<'timer' | 'dispatcher'> {
  const { clock, platform } = deps;
  if (platform.wakeTimer.kind === 'exact') return await platform.wakeAt(time).then(() => 'timer');
  if (!isNear(deps, time)) {
    if (await askTimer(deps, time)) return 'timer';
    // The timer couldn't be set, so our fallback is to keep this invocation alive until `time`. If that is more than two cron
    // intervals away, give up and let the cron retry the timer. Otherwise an app that isn't permitted to set timers would keep a
    // function running forever.
    if (time > clock.now() + 2 * (platform.sweepMs ?? Infinity)) throw new Error(REFUSED);
    const successor = await standIn(deps, time, platform.wakeTimer.leaderWaitMs / 2, signal);
    if (successor) return successor;
  }
  if (await askTimer(deps, isNear(deps, time) ? time : clock.now())) return 'dispatcher';
  if (await askOtherWay(deps, true)) return 'timer';
  throw new Error(REFUSED);
}

/**
 * Keeps this dispatcher alive as a substitute for a timer that couldn't be set. Waits until `earlyMs` before `time`, or until the
 * invocation has to end. Returns early in two cases:
 * - `timer`: a retry managed to set the timer.
 * - `dispatcher`: another dispatcher is already waiting for about the same time, and a second would waste the host's quota.
 */
async function standIn(
  deps: DispatchDeps,
  time: number,
  earlyMs: number,
  signal?: AbortSignal,
): Promise<'timer' | 'dispatcher' | undefined> {
  const { sql, clock, timer, handlers, ids, platform } = deps;
  const lease = { served: [...handlers.queues, Math.floor(time / earlyMs)], holder: ids.uuidv7() };
  // Checks whether another dispatcher is already waiting for about the same time. If the database doesn't respond, assume that
  // none is.
  const hasRival = async (seconds: number): Promise<boolean> => {
    const elected = await waitAtMost(timer, REPORT_MARGIN_MS, (stop) =>
      callValue(sql, 'elect_leader', { ...lease, seconds }, { signal: stop }),
    );
    return elected.kind === 'value' && !elected.value;
  };
  const until = Math.min(time - earlyMs, platform.deadline() - 3 * REPORT_MARGIN_MS);
  while (clock.now() < until) {
    if (await hasRival(STAND_IN_SECONDS)) return 'dispatcher';
    if (!(await pause(timer, Math.min(ROUND_MS, until - clock.now()), signal))) break;
    const mayAsk = clock.now() + WAKE_TIMEOUT_MS < until && !isNear(deps, time - earlyMs);
    if (mayAsk && (await askTimer(deps, time - earlyMs))) return 'timer';
  }
  await hasRival(0);
  return undefined;
}

/**
 * Sets the timer without any fallback, and logs a failure. It tries twice, because calls in flight to a Durable Object fail when
 * the object is moved or redeployed.
 */
export async function askTimer(
  { log, timer, platform }: TimerDeps,
  time: number,
  keep?: boolean,
): Promise<boolean> {
  const asked = await waitAtMost(timer, WAKE_TIMEOUT_MS, () =>
    platform.wakeAt(time, keep).catch(() => platform.wakeAt(time, keep)),
  );
  if (asked.kind !== 'value') log.warn('wake_failed', waitFields(asked));
  return asked.kind === 'value';
}

async function askOtherWay(deps: TimerDeps, wasNear: boolean): Promise<boolean> {
  const { wakeTimer, wakeByBackup } = deps.platform;
  if (wakeByBackup)
    return (await waitAtMost(deps.timer, WAKE_TIMEOUT_MS, wakeByBackup)).kind === 'value';
  if (wakeTimer.kind === 'exact') return false;
  return await askTimer(deps, deps.clock.now() + (wasNear ? 2 * wakeTimer.leaderWaitMs : 0));
}

/**
 * Returns the time to set a timer for, on a host that stores each requested time separately, as a schedule or a message.
 *
 * Callers choose due times freely, so without a limit they could fill the account's quota. A time that is more than two hours
 * away is therefore rounded down to the hour, and one that is more than two days away to the day, at most `MAX_DAYS_AHEAD` days
 * from now. That leaves about 50 distant times. The dispatcher that runs then reads the due time from the database, and asks
 * again. A watchdog is never moved, because a worker's lease lasts at most an hour.
 */
export function roundDistantTime(time: number, now: number): number {
  const grid = [DAY_MS, HOUR_MS].find((ms) => time > now + 2 * ms);
  if (grid === undefined) return time;
  const latest = (Math.floor(now / DAY_MS) + MAX_DAYS_AHEAD) * DAY_MS;
  return Math.min(Math.floor(time / grid) * grid, latest);
}

function isNear({ clock, platform }: TimerDeps, time: number): boolean {
  return time <= clock.now() + getLeaderWaitMs(platform);
}

/** Returns the longest delay for which the host starts a dispatcher at once, instead of setting its timer. */
export function getLeaderWaitMs({ wakeTimer }: Pick<Platform, 'wakeTimer'>): number {
  return wakeTimer.kind === 'coarse' ? wakeTimer.leaderWaitMs : 0;
}
