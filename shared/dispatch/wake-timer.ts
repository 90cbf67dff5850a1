/**
 * Sets the wake-up timer, with a fallback for when the host refuses.
 *
 * A coarse timer has two ways to wake, and each backs up the other. For a near time it starts a dispatcher at once, and for a
 * later one it stores the time. If starting fails, we store the earliest time that we can. If storing fails, we start a
 * dispatcher, which finds the time in the database, and waits for it in place of the timer.
 */
import { callValue } from '../database/call-sql.ts';
import { pause, waitAtMost, waitFields } from '../lib/async.ts';
import { REPORT_MARGIN_MS, WAKE_TIMEOUT_MS } from '../lib/limits.ts';
import type { DispatchDeps, Platform } from './platform.ts';

/** A dispatcher that waits in place of the timer asks it again this often. Its lease covers two such rounds. */
const ROUND_MS = 10_000;
const STAND_IN_SECONDS = 30;
const REFUSED = 'The host refused to wake the dispatcher. See wake_failed in the log.';

type TimerDeps = Pick<DispatchDeps, 'clock' | 'log' | 'timer'> & {
  readonly platform: Pick<Platform, 'wakeAt' | 'wakeByBackup' | 'leaderWaitMs'>;
};

/** Asks for a wake-up, and uses the fallback if necessary. Returns whether the timer accepted exactly this time. Never rejects. */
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
 * Ensures a successor for a dispatcher that is about to end. Returns who that is: the timer, or a dispatcher that runs already.
 *
 * @throws {Error} if the host refuses, and only its cron is left
 */
export async function handOver(
  deps: DispatchDeps,
  time: number,
  signal?: AbortSignal,
): Promise<'timer' | 'dispatcher'> {
  const { clock, platform } = deps;
  if (platform.leaderWaitMs === undefined) return await platform.wakeAt(time).then(() => 'timer');
  if (!isNear(deps, time)) {
    if (await askTimer(deps, time)) return 'timer';
    // A tick comes long before that time, and asks again. Otherwise a missing permission would keep a function up for good.
    if (time > clock.now() + 2 * (platform.sweepMs ?? Infinity)) throw new Error(REFUSED);
    const successor = await standIn(deps, time, platform.leaderWaitMs / 2, signal);
    if (successor) return successor;
  }
  if (await askTimer(deps, isNear(deps, time) ? time : clock.now())) return 'dispatcher';
  if (await askOtherWay(deps, true)) return 'timer';
  throw new Error(REFUSED);
}

/**
 * Waits in place of the timer until `earlyMs` before the time, or until this invocation must end. Returns a successor if it finds one
 * meanwhile. If several dispatchers wait for about the same time, only one stays, because otherwise they would fill the host's quota.
 */
async function standIn(
  deps: DispatchDeps,
  time: number,
  earlyMs: number,
  signal?: AbortSignal,
): Promise<'timer' | 'dispatcher' | undefined> {
  const { sql, clock, timer, handlers, ids, platform } = deps;
  const lease = { served: [...handlers.queues, Math.floor(time / earlyMs)], holder: ids.uuidv7() };
  // Without the database, we can't tell whether another dispatcher is waiting.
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
 * Asks the timer in the one way that fits the time, and logs a failure. It tries twice, because a Durable Object fails its running
 * calls when it moves or gets new code.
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
  const { leaderWaitMs, wakeByBackup } = deps.platform;
  if (wakeByBackup)
    return (await waitAtMost(deps.timer, WAKE_TIMEOUT_MS, wakeByBackup)).kind === 'value';
  if (leaderWaitMs === undefined) return false;
  return await askTimer(deps, deps.clock.now() + (wasNear ? 2 * leaderWaitMs : 0));
}

function isNear({ clock, platform }: TimerDeps, time: number): boolean {
  return time <= clock.now() + (platform.leaderWaitMs ?? 0);
}
