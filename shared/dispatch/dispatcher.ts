/**
 * The dispatcher starts workers. In each *pass*, it polls the database for due and running jobs, launches any additional workers
 * that are needed, and works out when to run the next pass. It never waits for a job to finish. The wake-up timer calls `wake`,
 * and the host's cron calls `tick`. It is safe for either call to be lost or duplicated, because the database alone determines
 * what is due.
 *
 * **As long as anything has a due time, a wake-up is scheduled for it.** Every run ends by setting the timer, even if the run
 * fails. The host's safety sweep is only needed if jobs were added without a poke, or if the host loses a timer.
 *
 * Each pass classifies the current `Load` as one of these:
 * - `idle`: no work can start. The dispatcher sets the timer to the next due time, and the database can sleep until then.
 * - `maintenance`: the dispatcher itself has to fire a schedule, reap an expired lease or run deferred work.
 * - `backlog`: workers are starting. The dispatcher keeps polling so that it sees their claims.
 *
 * The *wake-up timer* is the host's mechanism for calling us at a given time. An *exact* timer fires once for each pass. A
 * *coarse* timer, such as a cron, would fire too late for that. So on those hosts, one invocation takes a lease to become the
 * *leader*, and keeps running passes as long as the next pass is due soon.
 *
 * A *task* is the work that an invocation is started to do. When the dispatcher *launches* a task, it records the launch in the
 * database so that the next pass can count it. A *poke* is a task that a producer sends directly, without recording it, so that a
 * new job doesn't have to wait for a pass.
 *
 * Hosts load this file lazily, because most invocations only enqueue or run a job.
 *
 * - `platform.ts`: the interface that hosts implement, mainly `launch` and `wakeAt`. The hosts are in `functions/platforms/`.
 * - `poll.ts`: the queries in a pass. `launches.ts` divides the slots among queues, and `tasks.ts` runs a launched task.
 * - `wake-timer.ts`: sets the timer, with a fallback in case the host rejects the request.
 * - `wake-ups.ts`: the wake-ups that a producer sends after it commits, and the watchdog that recovers a job if a poked worker
 *   dies.
 * - `app-transaction.ts`: wake-ups for `{ tx }`, where the app commits. `successors.ts`: wake-ups after a job ends.
 * - `loop.ts`: the platform that `start` and `runDue` use to run jobs in the current process.
 * - `declarations.ts` and `maintenance.ts`: the rest of a tick, which stores the app's schedules and limits and deletes old data.
 */
import { callRow, callValue } from '../database/call-sql.ts';
import { checkEnvironment, ensureSchema, reportMismatch } from '../database/schema.ts';
import { inParallel, pause } from '../lib/async.ts';
import { errorFields } from '../lib/errors.ts';
import { FAILED_TICK_MS, MAX_RETRY_MS, MIN_POLL_MS, REPORT_MARGIN_MS } from '../lib/limits.ts';
import type { Logger } from '../lib/ports.ts';
import { fireSchedules } from '../schedules/fire.ts';
import { getSlots, planRelay } from './launches.ts';
import type { Activity, DispatchDeps, DueQueue, LaunchPlan, Load } from './platform.ts';
import { readPoll, runDeferredWork } from './poll.ts';
import type { Poll } from './poll.ts';
import { runMaintenance } from './maintenance.ts';
import { askTimer, handOver } from './wake-timer.ts';
import { afterCommit } from './wake-ups.ts';

/** A wake-up runs a full tick if this process's last tick was at least this long ago. */
const TICK_MS = 60_000;
/** Maximum delay between dispatcher passes, for each kind of load. */
const MAX_PAUSE_MS = { backlog: 1000, maintenance: MAX_RETRY_MS };
/**
 * How long the leading dispatcher's lease lasts, and its maximum delay between passes. While there is a leader, a dispatcher that
 * is woken for a new job just exits. The job then waits for the leader's next pass, so the delay must be short.
 */
const LEADER_SECONDS = 5;
const LEADER_PAUSE_MS = 500;
/**
 * On hosts with an imprecise timer, such as a cron, the dispatcher's retry times are rounded up to a multiple of this, so that
 * failed runs share a single wake-up.
 */
const RETRY_GRID_MS = 20_000;
/** If a run hasn't completed a poll after this long, we assume that it may hang until the host kills it. */
const SLOW_MS = 5000;
/**
 * Limits for one dispatcher pass: the number of queues to read, the number of queues to maintain (by reaping expired leases or
 * unblocking ordering keys), and the number of rows per maintenance call.
 */
const MAX_QUEUES = 1000;
const MAX_MAINTAINED = 20;
const MAINTENANCE = { limit: 100, actor: 'dispatcher' };

/**
 * Entry point for the wake-up timer. Runs a full tick at most once a minute, and otherwise only dispatches due work.
 *
 * @throws {Error} in the same cases as `tick`
 */
export async function wake(deps: DispatchDeps, signal?: AbortSignal): Promise<void> {
  const last = deps.dispatcher.tick;
  const leftMs = last.state === 'due' ? 0 : last.until - deps.clock.now();
  // A successful tick postpones the next tick by at most `TICK_MS`, so a longer wait means that the clock was set back.
  if (leftMs <= 0 || (last.state !== 'failed' && leftMs > TICK_MS)) return await tick(deps, signal);
  await dispatch(deps, signal);
}

/**
 * Entry point for the host's scheduled trigger. Stores the app's schedules and limits, starts maintenance in the background, and
 * dispatches due work. If the database belongs to another environment, it only logs the mismatch. It is safe for ticks to
 * overlap, run late or be interrupted at any point.
 *
 * @param signal stops the tick after the current transaction
 * @param onPolled called once the first poll has returned. The tick may keep running long after that
 * @throws {Error} if the database or the timer fails. A retry has already been scheduled, unless the host rejected every way of
 * scheduling one
 */
export async function tick(
  deps: DispatchDeps,
  signal?: AbortSignal,
  onPolled?: () => void,
): Promise<void> {
  await runAndSetTimer(deps, signal, () => runTick(deps, signal, onPolled));
}

/** Runs one pass, or several if this dispatcher becomes the leader, and then sets the timer for the next pass. */
export async function dispatch(deps: DispatchDeps, signal?: AbortSignal): Promise<void> {
  await runAndSetTimer(deps, signal, async () => {
    await ensureSchema(deps.sql, deps.schema);
    return { nextAt: await runPasses(deps, await findWork(deps), signal) };
  });
}

interface RunResult {
  /** When the next pass should run, in milliseconds on the local clock. */
  readonly nextAt: number;
  readonly failure?: { readonly error: unknown } | undefined;
}

/**
 * Calls `run`, and then sets the timer for the next wake-up even if `run` failed. Every dispatcher run on every host goes through
 * this function.
 */
async function runAndSetTimer(
  deps: DispatchDeps,
  signal: AbortSignal | undefined,
  run: () => Promise<RunResult>,
): Promise<void> {
  const { clock, timer, dispatcher, platform, log } = deps;
  const { tick: before, activity } = dispatcher;
  // A slow run may be killed by the host. Hosts with a precise timer then fire it again, but the others (which set
  // `leaderWaitMs`) don't. So on those hosts, schedule the retry in advance.
  const cancel = timer.after(SLOW_MS, () => {
    if (platform.leaderWaitMs !== undefined && dispatcher.activity === activity)
      platform.waitUntil(askTimer(deps, getRetryAt(deps, clock.now())));
  });
  const { nextAt, failure } = await run()
    .catch((error: unknown): RunResult => reportMismatch(deps, error) ?? { nextAt: Infinity })
    .catch((error: unknown): RunResult => ({ nextAt: Infinity, failure: { error } }))
    .finally(cancel);
  if (failure) {
    // Base the backoff on how long ticks have been failing, not on the number of failures. Otherwise each new job would trigger
    // another failure and lengthen the backoff.
    const last = before.state === 'failed' ? before : { since: clock.now(), until: 0 };
    const until = last.until > clock.now() ? last.until : getRetryAt(deps, last.since);
    dispatcher.tick = { state: 'failed', since: last.since, until };
    await deps.watchProblems?.(deps, failure);
  }
  const wakeAt = Math.min(nextAt, getNextTickAt(deps));
  const successor = wakeAt < Infinity ? await handOver(deps, wakeAt, signal) : undefined;
  if (failure === undefined) return;
  // Don't throw if `handOver` invoked another dispatcher. The host retries an invocation that throws, and each retry would invoke
  // yet another dispatcher. If `handOver` only set the timer, throwing is safe because the timer merges duplicate wake-ups.
  if (successor !== 'dispatcher') throw failure.error;
  log.error('poll_failed', errorFields(failure.error));
}

/** Returns when to retry a failed tick. `since` is the time of the first failure. */
function getRetryAt({ clock, platform }: DispatchDeps, since: number): number {
  const now = clock.now();
  if (platform.leaderWaitMs === undefined)
    return now + Math.min(FAILED_TICK_MS + now - since, MAX_RETRY_MS);
  return Math.ceil((now + platform.leaderWaitMs + FAILED_TICK_MS) / RETRY_GRID_MS) * RETRY_GRID_MS;
}

/**
 * Returns when to retry a failed tick or recheck a deploy in progress, or Infinity if neither is needed. The time is always more
 * than `leaderWaitMs` away. For anything sooner, a host with an imprecise timer starts a dispatcher immediately, which would
 * request the same time again and cause a busy loop.
 */
function getNextTickAt(deps: DispatchDeps): number {
  const { clock, dispatcher, platform } = deps;
  const last = dispatcher.tick;
  if (last.state === 'deploying')
    return Math.max(last.recheckAt, clock.now() + 2 * (platform.leaderWaitMs ?? 0));
  if (last.state !== 'failed') return Infinity;
  return platform.leaderWaitMs === undefined ? last.until : getRetryAt(deps, last.since);
}

async function runTick(
  deps: DispatchDeps,
  signal?: AbortSignal,
  onPolled?: () => void,
): Promise<RunResult> {
  if (deps.dispatcher.tick.state === 'failed') deps.dispatcher.tick = { state: 'due' };
  await ensureSchema(deps.sql, deps.schema);
  await checkEnvironment(deps);
  // If the app's schedules and limits can't be stored, still dispatch jobs and run maintenance. The error is thrown afterward.
  const failure = await declare(deps).then(
    () => undefined,
    (error: unknown) => ({ error }),
  );
  if (failure) logFailure(deps.log, 'declarations', failure.error);
  const finding = findWork(deps);
  const isHealthy = finding.then(
    ({ failed }) => failed.length === 0 && !failure,
    () => false,
  );
  deps.platform.waitUntil(runMaintenance(deps, isHealthy));
  const work = await finding;
  onPolled?.();
  return { nextAt: await runPasses(deps, work, signal), failure };
}

async function declare(deps: DispatchDeps): Promise<void> {
  const { clock, dispatcher, declared, platform } = deps;
  const until = clock.now() + TICK_MS;
  dispatcher.tick = { state: 'done', until };
  const recheckMs = await declared?.apply(deps, platform.declarer);
  if (!recheckMs) return;
  const recheckAt = clock.now() + recheckMs;
  dispatcher.tick = { state: 'deploying', until: Math.min(until, recheckAt), recheckAt };
}

/** Finishes the current pass, and runs more passes if this dispatcher becomes the leader. Returns when the next pass should run. */
async function runPasses(deps: DispatchDeps, work: Work, signal?: AbortSignal): Promise<number> {
  const { leaderWaitMs } = deps.platform;
  if (leaderWaitMs === undefined) return await startWork(deps, work, signal);
  const needsLeader = work.load !== 'idle' || work.nextAt <= deps.clock.now() + leaderWaitMs;
  const dueAt = work.ours.filter(isDue).map(({ oldest_due_at: at }) => Number(at));
  // Log how long jobs have been waiting, so that monitoring can alert on it. This is logged repeatedly while jobs are due,
  // because the timer keeps waking a dispatcher to check for a dead leader or an expired lease.
  if (needsLeader || dueAt.length > 0) {
    const waitedMs = Number(work.now) - Math.min(Number(work.now), ...dueAt);
    deps.log.info('dispatching', { oldest_due_seconds: Math.floor(waitedMs / 1000) });
  }
  return needsLeader ? await lead(deps, leaderWaitMs, signal) : work.nextAt;
}

/**
 * Tries to become the leader, and runs passes while it holds the lease. Returns when the next pass should run, or Infinity if
 * another dispatcher is the leader and will take care of that.
 */
async function lead(
  deps: DispatchDeps,
  leaderWaitMs: number,
  signal?: AbortSignal,
): Promise<number> {
  const { sql, clock, timer, platform } = deps;
  const lease = { served: getServed(deps), holder: deps.ids.uuidv7() };
  const elect = (seconds: number) => callValue(sql, 'elect_leader', { ...lease, seconds });
  const lastPassAt = platform.deadline() - 2 * REPORT_MARGIN_MS;
  let renewedAt = -Infinity;
  let nextAt: number;
  let work: Work;
  do {
    if (clock.now() >= renewedAt + (LEADER_SECONDS * 1000) / 3) {
      renewedAt = clock.now();
      // Keep a standby wake-up scheduled, because nothing else would run the next pass if the leader died.
      const standby = askTimer(deps, renewedAt + 2 * leaderWaitMs);
      const [isLeader] = await Promise.all([elect(LEADER_SECONDS), standby]);
      if (!isLeader) return Infinity;
    }
    // Poll again even on the first iteration, because the previous leader may have launched workers since our earlier poll.
    work = await findWork(deps);
    nextAt = await startWork(deps, work, signal);
  } while (
    nextAt <= Math.min(clock.now() + leaderWaitMs, lastPassAt) &&
    (await pause(timer, Math.min(nextAt - clock.now(), LEADER_PAUSE_MS), signal))
  );
  await elect(0);
  // Poll once more after releasing the lease. Another dispatcher may have found new work since our last pass, and exited because
  // we were still the leader.
  const last = await findWork(deps);
  return last.load !== 'idle' && last.load !== work.load
    ? clock.now()
    : Math.min(nextAt, last.nextAt);
}

interface Work extends Poll {
  readonly load: Load;
  /** The queues whose jobs this deployment runs. */
  readonly ours: readonly DueQueue[];
  readonly keysToFree: readonly string[];
  readonly plans: readonly LaunchPlan[];
  /** When more work becomes due, in milliseconds on the local clock. */
  readonly nextAt: number;
}

/**
 * Runs the first half of a pass, which polls the database and decides which workers to start. It also runs the work that earlier
 * transactions left for the dispatcher, such as unfinished cancels, because we can't tell in advance whether that work will make
 * any jobs due.
 */
async function findWork(deps: DispatchDeps): Promise<Work> {
  const { sql, clock, log, dispatcher } = deps;
  const served = getServed(deps);
  const slots = getSlots(deps);
  const sentAt = clock.now();
  const poll = await readPoll(sql, {
    limit: MAX_QUEUES,
    perQueue: slots.countWanted(deps),
    served,
    environment: deps.environment,
    withOutbox: deps.publisher !== undefined,
  });
  const readAt = clock.now();
  const deferred = poll.has_deferred_work ? await runDeferredWork(sql) : { failed: [] };
  // These jobs became due after the poll. An in-process worker allocates its own slots, so we can wake it now instead of waiting
  // for the next poll.
  if (deferred.woken && deps.platform.worker) afterCommit(deps, { queues: deferred.woken });
  const failed = [...poll.failed, ...deferred.failed];
  for (const part of failed) log.error('poll_query_failed', part);

  const ours = poll.queues.filter(
    ({ queue, delivery }) => delivery === 'handler' && served.includes(queue),
  );
  const isRelayDue = Boolean(poll.outbox_at && poll.outbox_at <= poll.now);
  const plans = [slots.plan(deps, ours, poll), ...(isRelayDue ? [planRelay(deps, poll)] : [])];
  const hasChanged = Boolean(
    deferred.woken || deferred.cancelled || deferred.expired || deferred.promoted,
  );
  // Keep polling if part of the poll failed, because we can't be sure that nothing is due.
  const needsPass =
    hasChanged ||
    deferred.keys_to_free ||
    poll.is_schedule_due ||
    failed.length > 0 ||
    poll.queues.some((queue) => isDue(queue) && !ours.includes(queue));
  const load = plans.some(({ isBusy }) => isBusy) ? 'backlog' : needsPass ? 'maintenance' : 'idle';

  const before = dispatcher.activity;
  const logEnd = poll.log_end ?? null;
  if (logEnd !== before.logEnd) deps.feed.changed();
  const isActive =
    hasChanged || logEnd !== before.logEnd || (load !== 'idle' && before.load === 'idle');
  const changedAt = isActive ? readAt : before.changedAt;
  // We poll less often when polls are slow, but network latency shouldn't count as slowness. Estimate the latency from the time
  // spent outside Postgres. That time also spikes when we have to wait for a connection, which is real load. So the estimate can
  // drop immediately, but only rises by one millisecond per poll.
  const outsideMs = Math.max(0, readAt - sentAt - (Number(poll.ended_at) - Number(poll.now)));
  const networkMs = Math.min(outsideMs, (before.networkMs ?? Infinity) + 1);
  const minPauseMs = (readAt - sentAt - networkMs) * slots.pauseFactor;
  dispatcher.activity = { load, logEnd, changedAt, minPauseMs, networkMs };

  // `Date` truncates the microseconds in a Postgres timestamp. Add a millisecond so that we don't wake just before the job is
  // due.
  const toLocal = (time: Date | null | undefined): number =>
    time ? readAt + time.getTime() - poll.now.getTime() + 1 : Infinity;
  const nextAt = Math.min(
    toLocal(poll.next_at),
    ...plans.map(({ retryAt }) => retryAt),
    isRelayDue ? Infinity : toLocal(poll.outbox_at),
    (await deps.watchProblems?.(deps, poll)) ?? Infinity,
  );
  const keysToFree = deferred.keys_to_free ?? [];
  return { ...poll, failed, load, ours, keysToFree, plans, nextAt };
}

/**
 * Runs the second half of a pass, which launches workers and does maintenance. Returns when the next pass should run, in
 * milliseconds on the local clock.
 */
async function startWork(deps: DispatchDeps, work: Work, signal?: AbortSignal): Promise<number> {
  const { clock, log, platform, dispatcher } = deps;
  if (work.load === 'idle') return work.nextAt;
  // If a worker can't be started, just log the error so that the rest of the pass continues. A later pass will try again once the
  // database record of this launch has expired.
  const logLaunch = (error: unknown): void => log.warn('worker_start_failed', errorFields(error));
  const started = await Promise.all(work.plans.map((plan) => plan.start().catch(logLaunch)));
  const tasks = started.flatMap((ofPlan) => ofPlan ?? []);
  if (tasks.length > 0) await platform.launch(tasks).catch(logLaunch);
  await maintain(deps, work, signal);
  const passAt = nextPassAt(dispatcher.activity, clock.now(), MAX_PAUSE_MS[work.load]);
  return Math.min(work.nextAt, passAt);
}

async function maintain(deps: DispatchDeps, work: Work, signal?: AbortSignal): Promise<void> {
  const { sql, clock, log, dispatcher } = deps;
  // Reap the queues that this deployment's workers don't claim from. Otherwise nothing would clean up their expired leases, or
  // the jobs left in a deleted queue.
  const toReap = work.queues.filter((queue) => isDue(queue) && !work.ours.includes(queue));
  const fire = async () => (await fireSchedules(deps, signal)).decided;
  const free = async (queue: string) =>
    (await callRow(sql, 'free_keys', { queue, ...MAINTENANCE })).freed;
  const reap = (queue: string) => callValue(sql, 'reap', { queue, ...MAINTENANCE });
  const parts = [
    ...(work.is_schedule_due ? [['schedules', fire] as const] : []),
    ...work.keysToFree.map((queue) => ['free_keys', () => free(queue)] as const),
    ...toReap.map(({ queue }) => ['reap', () => reap(queue)] as const),
  ];
  await inParallel(parts.slice(0, MAX_MAINTAINED), 3, async ([part, run]) => {
    try {
      if (signal?.aborted || !(await run())) return;
      // This call may have made jobs due, so record it as activity to bring the next pass forward.
      dispatcher.activity = { ...dispatcher.activity, changedAt: clock.now() };
      deps.feed.changed();
    } catch (error) {
      if (!signal?.aborted) logFailure(log, part, error);
    }
  });
}

/**
 * Returns the time of the next pass. The delay is a tenth of the time since the last activity, so polling slows down while long
 * jobs are running. When a job ends, its slot is refilled within about a tenth of the time that the job took.
 */
export function nextPassAt(
  { changedAt, minPauseMs }: Activity,
  now: number,
  maxPauseMs: number,
): number {
  return now + Math.min(Math.max((now - changedAt) / 10, minPauseMs, MIN_POLL_MS), maxPauseMs);
}

/** Returns the queues that this app has handlers for and is allowed to run. */
function getServed({ handlers, declared }: DispatchDeps): string[] {
  return handlers.queues.filter((queue) => !declared?.isRefused?.(queue));
}

function isDue({ due }: DueQueue): boolean {
  return due > 0;
}

function logFailure(log: Logger, part: string, error: unknown): void {
  log.error('maintenance_failed', { part, ...errorFields(error) });
}
