/**
 * The wake-ups that a producer sends after it commits. It starts a few workers directly (*pokes* them), and sets the wake-up
 * timer so that the dispatcher handles the remaining jobs.
 *
 * If a worker dies right after claiming a job, a poll is needed when the lease expires. The dispatcher schedules that poll for
 * the workers it launches, but it doesn't know about poked workers. So a poked worker needs a *watchdog*, which is a wake-up
 * scheduled before the claim.
 *
 * Any wake-up between the claim and the lease's expiry can act as the watchdog, because its poll finds the lease and sets the
 * timer for the expiry. So a process remembers the watchdogs it has set, and reuses them for later jobs. Alerts reuse them too,
 * because any poll after a commit schedules the next health check.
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

/**
 * Jobs due within this time of being enqueued count as due now. The tolerance is needed because jobs in a batch get due times a
 * few microseconds apart to preserve their order.
 */
const DUE_AT_ONCE_MS = 50;

/** The dependencies for sending wake-ups after a commit, which doesn't require the database. */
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
 * Sends the wake-ups for a commit in the background. Pokes workers for a few of the jobs that are due now, and sets the timer for
 * everything else. Never throws.
 *
 * @example afterCommit(deps, { queues: ['emails'] });
 */
export function afterCommit(deps: WakeDeps, changed: Changed): void {
  const { clock, config, sent, handlers, log, platform } = deps;
  const now = clock.now();
  const isOurs = (queue: string): boolean =>
    handlers.serves(queue) || platform.forward !== undefined;
  const added = (changed.added ?? []).filter(({ queue }) => isOurs(queue));
  // `run_at` must be compared with the database's clock, so use `created_at` as the current time. Take the latest value, because
  // a deduplicated job has an older `created_at`.
  const addedAt = added.reduce((last, job) => Math.max(last, job.created_at.getTime()), -Infinity);
  const isDue = ({ run_at }: EnqueuedJob): boolean => run_at.getTime() - addedAt <= DUE_AT_ONCE_MS;
  const later = added.filter((job) => !isDue(job)).map(({ run_at }) => run_at);
  // If another deployment runs a job's queue, schedule a wake-up for when the job expires. Our own queues don't need this,
  // because a job that can't start causes a dispatcher poll, which finds the expiry time.
  const expiries = (changed.added ?? []).flatMap((job) =>
    job.expires_at && !handlers.serves(job.queue) ? [job.expires_at] : [],
  );
  const firstAt = [...(changed.runAt ?? []), ...later, ...expiries].reduce(
    (first, time) => Math.min(first, time.getTime()),
    Infinity,
  );
  // Also poke for a delayed job whose type has an `onCancel`. If it replaced another job, that job's `onCancel` is due now.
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

  // Schedule a health check for alerts, because any commit can cause or resolve a problem, even in a queue whose jobs run
  // elsewhere. Normally, a wake-up that is already scheduled will do. With an in-process worker, always set a new one, because
  // the timer in `loop.ts` ignores `keep` and may have dropped the earlier one.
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
/** Maximum time that we delay a claim while its watchdog timer is being set. */
const WAIT_MS = 1000;
/**
 * Lets only one request per second set a watchdog (a wake-up in case a worker dies). A watchdog can't be shared until it has been
 * set, so otherwise every request in a burst would set its own.
 */
const ONE_PER_BURST = { max: 1, ms: WAIT_MS };
/** A timer may fire up to this many milliseconds early. */
const EARLY_MS = 2000;
/**
 * A claim relies on an existing wake-up for crash recovery only if that wake-up is at least this far away. If it fired before the
 * claim committed, the dispatcher wouldn't see the lease.
 */
const CLAIM_MS = 10_000;

/**
 * Sets the watchdog timer in parallel with the enqueue, so that the workers don't have to set it before they claim. Pass the
 * result to `afterCommit`. Never rejects.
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
 * Ensures that a watchdog timer is set for the claim that is about to run. Never rejects, because the job should run even if the
 * timer fails.
 *
 * @param ofProducer the time of the watchdog that the producer already set, if any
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
 * Ensures that a watchdog (a wake-up in case the worker dies) fires within `ms`. The watchdog set before a claim isn't always
 * enough. It may have fired during a slow claim, or the lease may be shorter than expected.
 */
export function armWithin(deps: WakeDeps, ms: number): void {
  const time = toWatchdogTime(deps, ms);
  if (!findWatchdog(deps, deps.clock.now() + EARLY_MS, time + EARLY_MS + WAIT_MS))
    deps.platform.waitUntil(setWatchdog(deps, time));
}

/**
 * Returns the `time` at which a new watchdog for this claim would fire. If an existing watchdog can be reused instead, its time
 * is returned as `shared`.
 */
function planWatchdog(deps: WakeDeps, queue: string) {
  const leaseSeconds = deps.handlers.getQueue(queue)?.leaseSeconds ?? DEFAULT_LEASE_SECONDS;
  const time = toWatchdogTime(deps, leaseSeconds * 1000 + EARLY_MS);
  const earliest = Math.min(deps.clock.now() + CLAIM_MS, time - WAIT_MS);
  return { time, shared: findWatchdog(deps, earliest, time + WAIT_MS) };
}

/**
 * Returns when to wake up to check for a crashed worker, which is always more than `leaderWaitMs` from now. For an earlier time,
 * the host would keep a dispatcher running until then, which is too costly to do for every job.
 */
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
