/**
 * What a producer does after its commit: it pokes a few workers, and sets the wake-up timer so that the dispatcher does the
 * rest.
 *
 * If a worker dies right after its claim, something must poll when the lease expires. The dispatcher sees to that for the
 * workers that it launches. It does not know of poked workers, so these need a *watchdog*: a wake-up that is set before the
 * claim.
 *
 * Any wake-up between the claim and the end of the lease will do, because its poll finds the lease and sets the timer to its
 * end. So a process remembers the watchdogs that it has set, and its jobs share them. Alerts share them too, because any poll
 * after a commit schedules the next health check.
 */
import type { Changed } from '../jobs/changed.ts';
import type { EnqueuedJob } from '../jobs/enqueue.ts';
import type { NewJob } from '../jobs/options.ts';
import { waitAtMost } from '../lib/async.ts';
import { groupBy } from '../lib/collections.ts';
import { errorFields } from '../lib/errors.ts';
import { ALERT_CHECK_MS } from '../lib/limits.ts';
import { takePermit } from '../lib/permits.ts';
import { getSlots } from './launches.ts';
import type { DispatchDeps, Task } from './platform.ts';
import { setWakeTimer } from './wake-timer.ts';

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
 * Sends the wake-ups after a commit, in the background: pokes for a few jobs that are due now, and the timer for all else.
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
  // `run_at` must be compared with the database's clock. Use the latest `created_at`, because a deduplicated job has an old
  // one.
  const addedAt = added.reduce((last, job) => Math.max(last, job.created_at.getTime()), -Infinity);
  const isDue = ({ run_at }: EnqueuedJob): boolean => run_at.getTime() - addedAt <= DUE_AT_ONCE_MS;
  const later = added.filter((job) => !isDue(job)).map(({ run_at }) => run_at);
  // If one of our own jobs cannot start, a poll follows and finds its expiry. No poll follows for jobs that other workers run.
  const expiries = (changed.added ?? []).flatMap((job) =>
    job.expires_at && !handlers.serves(job.queue) ? [job.expires_at] : [],
  );
  const firstAt = [...(changed.runAt ?? []), ...later, ...expiries].reduce(
    (first, time) => Math.min(first, time.getTime()),
    Infinity,
  );
  // A delayed job may have replaced another one, whose `onCancel` is due now.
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

  // Any commit can begin or end a problem, also in a queue whose jobs run elsewhere, so a health check must follow. The timer
  // of `loop.ts` ignores `keep`, so there an earlier watchdog may be gone, and cannot be shared.
  if (deps.watchProblems && platform.worker)
    platform.waitUntil(setWakeTimer(deps, now + ALERT_CHECK_MS, true));
  else if (deps.watchProblems && takePermit(sent, 'alerts', now, ONE_PER_BURST))
    platform.waitUntil(
      Promise.resolve(changed.watchdog).then(() => armWithin(deps, ALERT_CHECK_MS)),
    );

  const slots = getSlots(deps);
  const wanted: Task[] = changed.relay === true && deps.publisher ? [{ task: 'relay' }] : [];
  for (const [queue, jobs] of groupBy(due.filter(isOurs), (name) => name)) {
    const calls = slots.countPokes(jobs.length / (handlers.getQueue(queue)?.jobsPerCall ?? 1));
    for (let call = 0; call < calls; call += 1) wanted.push({ task: 'work', queue });
  }
  const pokes = config.insertPokes ? slots.admitPokes(deps, wanted) : [];

  const wakeAt =
    changed.dispatch === true || pokes.length < wanted.length ? Math.min(now, firstAt) : firstAt;
  if (wakeAt < Infinity) platform.waitUntil(setWakeTimer(deps, wakeAt));
  const { watchdog } = changed;
  if (pokes.length === 0) return watchdog && platform.waitUntil(watchdog);
  const launching =
    watchdog?.then((watchdog_at) =>
      platform.launch(pokes.map((poke) => ({ ...poke, watchdog_at }))),
    ) ?? platform.launch(pokes);
  platform.waitUntil(
    launching.catch(async (error: unknown) => {
      log.warn('worker_start_failed', errorFields(error));
      await setWakeTimer(deps, clock.now());
    }),
  );
}

const DEFAULT_LEASE_SECONDS = 30;
/** A claim waits at most this long for its watchdog to be set. */
const WAIT_MS = 1000;
/** Concurrent requests cannot share a watchdog that is still being set, so only one per second sets it. */
const ONE_PER_BURST = { max: 1, ms: WAIT_MS };
/** A timer may fire this much too early. */
const EARLY_MS = 2000;
/** A watchdog that fires before the claim finds no lease. So one is shared only if it leaves the claim this much time. */
const CLAIM_MS = 10_000;

/**
 * Sets the watchdog while a producer stores its jobs, so that their workers need not wait for that. Pass the result to
 * `afterCommit`. It never rejects.
 */
export function armDuringEnqueue(
  deps: WakeDeps,
  jobs: readonly NewJob[],
): Promise<number | undefined> | undefined {
  const { clock, config, sent, handlers, platform } = deps;
  if (platform.worker || platform.forward || !config.insertPokes) return undefined;
  const due = jobs.find(
    (job) => handlers.serves(job.queue) && !job.delay_ms && !job.run_at && !job.debounce_key,
  );
  if (due === undefined) return undefined;
  const { time, shared } = planWatchdog(deps, due.queue);
  if (shared || !takePermit(sent, 'crashes', clock.now(), ONE_PER_BURST))
    return Promise.resolve(shared);
  return waitForTimer(deps, setWatchdog(deps, time));
}

/**
 * Ensures a watchdog for a claim that follows at once. Never rejects, because the job should run even if the timer fails.
 *
 * @param ofProducer the time of a watchdog that the sender of the poke has set
 */
export async function armBeforeClaim(
  deps: WakeDeps,
  queue: string,
  ofProducer?: number,
): Promise<void> {
  if (ofProducer !== undefined) remember(deps, ofProducer);
  const { time, shared } = planWatchdog(deps, queue);
  if (shared) return;
  const setting = setWatchdog(deps, time);
  deps.platform.waitUntil(setting);
  await waitForTimer(deps, setting);
}

/**
 * Sets a watchdog unless one fires within `ms`. A claim may have taken so long that its watchdog already fired, or may have
 * got a shorter lease than expected.
 */
export function armWithin(deps: WakeDeps, ms: number): void {
  const time = toWatchdogTime(deps, ms);
  if (!findWatchdog(deps, deps.clock.now() + EARLY_MS, time + EARLY_MS + WAIT_MS))
    deps.platform.waitUntil(setWatchdog(deps, time));
}

/** Returns the time for a claim's new watchdog, and the time of an existing watchdog that it can share instead. */
function planWatchdog(deps: WakeDeps, queue: string) {
  const leaseSeconds = deps.handlers.getQueue(queue)?.leaseSeconds ?? DEFAULT_LEASE_SECONDS;
  const time = toWatchdogTime(deps, leaseSeconds * 1000 + EARLY_MS);
  const earliest = Math.min(deps.clock.now() + CLAIM_MS, time - WAIT_MS);
  return { time, shared: findWatchdog(deps, earliest, time + WAIT_MS) };
}

/** Keeps the time beyond `leaderWaitMs`. Otherwise each job would keep a leader running, for a crash that rarely happens. */
function toWatchdogTime({ clock, platform }: WakeDeps, inMs: number): number {
  return clock.now() + Math.max(inMs, 2 * (platform.leaderWaitMs ?? 0));
}

function findWatchdog({ sent }: WakeDeps, after: number, until: number): number | undefined {
  return sent.watchdogs.findLast((time) => time > after && time <= until);
}

async function setWatchdog(deps: WakeDeps, time: number): Promise<number | undefined> {
  if (!(await setWakeTimer(deps, time, true))) return undefined;
  remember(deps, time);
  return time;
}

function remember({ clock, sent }: WakeDeps, time: number): void {
  const others = sent.watchdogs.filter((other) => other > clock.now() && other !== time);
  sent.watchdogs = [...others, time];
}

async function waitForTimer({ timer }: WakeDeps, setting: Promise<number | undefined>) {
  const waited = await waitAtMost(timer, WAIT_MS, () => setting);
  return waited.kind === 'value' ? waited.value : undefined;
}
