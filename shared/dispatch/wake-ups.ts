/** The producer's half: after a commit, it pokes a few workers, and sets the clock so that the dispatcher does the rest. */
import type { Changed } from '../jobs/changed.ts';
import type { EnqueuedJob } from '../jobs/enqueue.ts';
import { waitAtMost, waitFields } from '../lib/async.ts';
import { groupBy } from '../lib/collections.ts';
import { errorFields } from '../lib/errors.ts';
import { ALERT_CHECK_MS, WAKE_TIMEOUT_MS } from '../lib/limits.ts';
import { getSlots } from './launches.ts';
import type { DispatchDeps, Platform, Task } from './platform.ts';

/** Jobs of one batch are due a few microseconds apart, to keep their order. They all count as due now. */
const DUE_AT_ONCE_MS = 50;

/** What the wake-ups after a commit need. They don't use the database. */
export type WakeDeps = Pick<
  DispatchDeps,
  | 'clock'
  | 'timer'
  | 'log'
  | 'config'
  | 'handlers'
  | 'platform'
  | 'sent'
  | 'publisher'
  | 'watchProblems'
>;

/**
 * Sends the wake-ups after a commit, in the background: pokes for a few jobs that are due now, and the clock for all else.
 * Never throws.
 *
 * @example afterCommit(deps, { queues: ['emails'] });
 */
export function afterCommit(deps: WakeDeps, changed: Changed): void {
  const { clock, config, sent, handlers, log, platform } = deps;
  const now = clock.now();
  const isOurs = (queue: string): boolean =>
    handlers.serves(queue) || platform.forward !== undefined;
  const added = (changed.added ?? []).filter(({ queue }) => isOurs(queue));
  // The time by the database's clock. Take the latest, because a job that existed already may be older.
  const addedAt = added.reduce((last, job) => Math.max(last, job.created_at.getTime()), -Infinity);
  const isDue = ({ run_at }: EnqueuedJob): boolean => run_at.getTime() - addedAt <= DUE_AT_ONCE_MS;
  const later = added.filter((job) => !isDue(job)).map(({ run_at }) => run_at);
  const firstAt = [...(changed.runAt ?? []), ...later].reduce(
    (first, time) => Math.min(first, time.getTime()),
    Infinity,
  );
  // A job for later may have replaced another one, whose `onCancel` is due now.
  const needsPoke = (job: EnqueuedJob): boolean =>
    isDue(job) || Boolean(handlers.getQueue(job.queue)?.find(job.type)?.onCancel);
  const due = [...(changed.queues ?? []), ...added.filter(needsPoke).map(({ queue }) => queue)];
  if (platform.forward !== undefined) {
    const time = changed.dispatch === true ? now : firstAt;
    const relay = changed.relay === true;
    if (due.length > 0 || time < Infinity || relay)
      platform.waitUntil(platform.forward({ queues: due, time, relay }));
    return;
  }

  // Any commit can begin or end a problem, also in a queue whose jobs run elsewhere. The timer of a process keeps no time.
  // A clock may ring early, so a commit shares only an alarm that is well ahead.
  const hasAlarm = sent.alertAlarmAt - now > ALERT_CHECK_MS / 4;
  if (deps.watchProblems && (platform.worker || !hasAlarm)) {
    sent.alertAlarmAt = now + ALERT_CHECK_MS;
    platform.waitUntil(setClock(deps, sent.alertAlarmAt, true));
  }

  const slots = getSlots(deps);
  const wanted: Task[] = changed.relay === true && deps.publisher ? [{ task: 'relay' }] : [];
  for (const [queue, jobs] of groupBy(due.filter(isOurs), (name) => name)) {
    const calls = slots.countPokes(jobs.length / (handlers.getQueue(queue)?.jobsPerCall ?? 1));
    for (let call = 0; call < calls; call += 1) wanted.push({ task: 'work', queue });
  }
  const pokes = config.insertPokes ? slots.admitPokes(deps, wanted) : [];

  const wakeAt =
    changed.dispatch === true || pokes.length < wanted.length ? Math.min(now, firstAt) : firstAt;
  if (wakeAt < Infinity) platform.waitUntil(setClock(deps, wakeAt));
  const { crashAlarm } = changed;
  if (pokes.length === 0) return crashAlarm && platform.waitUntil(crashAlarm);
  const launching =
    crashAlarm?.then((alarm_at) => platform.launch(pokes.map((poke) => ({ ...poke, alarm_at })))) ??
    platform.launch(pokes);
  platform.waitUntil(
    launching.catch(async (error: unknown) => {
      log.warn('worker_start_failed', errorFields(error));
      await setClock(deps, clock.now());
    }),
  );
}

/** The `launch` of a process that only adds jobs. Unless it has `forward`, it has nobody to wake. */
export async function launchNothing(): Promise<void> {}

type ClockDeps = Pick<DispatchDeps, 'log' | 'timer'> & {
  readonly platform: Pick<Platform, 'wakeAt'>;
};

/**
 * Sets the clock, and logs a failure: the safety sweep then finds the work. It tries twice, because a durable object that moves
 * or gets new code fails its running calls. Returns whether the clock has the time.
 */
export async function setClock(
  { log, timer, platform }: ClockDeps,
  time: number,
  keep?: boolean,
): Promise<boolean> {
  const asked = await waitAtMost(timer, WAKE_TIMEOUT_MS, () =>
    platform.wakeAt(time, keep).catch(() => platform.wakeAt(time, keep)),
  );
  if (asked.kind !== 'value') log.warn('wake_failed', waitFields(asked));
  return asked.kind === 'value';
}
