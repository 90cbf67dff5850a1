/**
 * The dispatcher starts workers. One *pass* polls what is due and what runs, launches the workers that are missing, and says
 * when the next pass is needed. It never waits for a job. The wake-up timer calls `wake`, and the host's cron calls `tick`.
 * Either call may be lost or duplicated, because only the database says what is due.
 *
 * **While anything has a due time, a wake-up is set for it.** Each run ends by setting the timer, even if it fails. The host's
 * sweep is only for jobs that were added without a poke, and for a timer that the host has lost.
 *
 * What a pass finds is its `Load`:
 * - `idle`: nothing can start. It sets the timer to the next due time, and the database can sleep until then.
 * - `maintenance`: a schedule, an expired lease or deferred work needs a statement of the dispatcher itself.
 * - `backlog`: workers are starting. It keeps polling, so that it sees their claims.
 *
 * The *wake-up timer* is whatever lets the host call us at a given time. An exact one fires for each pass. A coarse one, such
 * as a cron, would be too late. There, one invocation takes a lease as the *leader*, and runs passes while the next one is
 * near.
 *
 * A *task* is what one invocation is started for. The dispatcher *launches* a task and records that in the database, so that
 * the next pass counts it. A *poke* is the same task without a record: a producer sends it, so that a new job need not wait for
 * a pass.
 *
 * Most invocations only add or run a job, so the hosts load this file on first use.
 *
 * - `platform.ts`: what a host provides, above all `launch` and `wakeAt`. The hosts are in `functions/platforms/`.
 * - `poll.ts`: the statements of a pass. `launches.ts` shares the slots, and `tasks.ts` is what a launched invocation does.
 * - `wake-timer.ts`: sets the timer, and stands in for one that the host refuses.
 * - `wake-ups.ts`: what a producer does after its commit, and the watchdog that recovers the job of a poked worker that dies.
 * - `app-transaction.ts`: the same for `{ tx }`, where the app commits. `successors.ts`: the same after the end of a job.
 * - `loop.ts`: the platform of a process that runs its jobs itself, for `start` and `runDue`.
 * - `declarations.ts` and `maintenance.ts`: the rest of a tick. It writes the code's schedules and limits, and deletes old data.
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

/** A wake-up is a full tick if this process has had none for this long. */
const TICK_MS = 60_000;
/** The longest pause between two passes. */
const MAX_PAUSE_MS = { backlog: 1000, maintenance: MAX_RETRY_MS };
/**
 * The leader's lease, and its longest pause. Followers exit at once, so the jobs that woke them wait for the leader's next
 * pass.
 */
const LEADER_SECONDS = 5;
const LEADER_PAUSE_MS = 500;
/** With a coarse timer, retries of failed runs are rounded to multiples of this, so that they all share one wake-up. */
const RETRY_GRID_MS = 20_000;
/** A run that has not polled after this time may hang until the host ends it. */
const SLOW_MS = 5000;
/** Per pass: queues that it reads, queues whose leases it reaps or whose keys it frees, and rows for each of those. */
const MAX_QUEUES = 1000;
const MAX_MAINTAINED = 20;
const MAINTENANCE = { limit: 100, actor: 'dispatcher' };

/**
 * What the timer calls. At most once a minute it is a full tick, and otherwise it only dispatches.
 *
 * @throws {Error} as `tick` does
 */
export async function wake(deps: DispatchDeps, signal?: AbortSignal): Promise<void> {
  const last = deps.dispatcher.tick;
  if (last.state === 'due' || deps.clock.now() >= last.until) return await tick(deps, signal);
  await dispatch(deps, signal);
}

/**
 * What the scheduled trigger calls. It writes the schedules and limits of the code, starts the maintenance in the background, and
 * dispatches. In a database of another environment, it only logs that. Ticks may overlap, come late and stop anywhere.
 *
 * @param signal stops after the current transaction
 * @param onPolled called when the database has said what is due. The tick may go on for long after that
 * @throws {Error} if the database or the timer fails. The next try is already set, unless the host refuses every way to do so
 */
export async function tick(
  deps: DispatchDeps,
  signal?: AbortSignal,
  onPolled?: () => void,
): Promise<void> {
  await runAndSetTimer(deps, signal, () => runTick(deps, signal, onPolled));
}

/** Runs one pass, or many as the leader, and sets the timer for the next. */
export async function dispatch(deps: DispatchDeps, signal?: AbortSignal): Promise<void> {
  await runAndSetTimer(deps, signal, async () => {
    await ensureSchema(deps.sql, deps.schema);
    return { nextAt: await runPasses(deps, await findWork(deps), signal) };
  });
}

interface RunResult {
  /** When the next pass is needed, in local milliseconds. */
  readonly nextAt: number;
  readonly failure?: { readonly error: unknown } | undefined;
}

/** The one way out of the dispatcher, on every host: however `run` ends, the timer is set for what comes next. */
async function runAndSetTimer(
  deps: DispatchDeps,
  signal: AbortSignal | undefined,
  run: () => Promise<RunResult>,
): Promise<void> {
  const { clock, timer, dispatcher, platform, log } = deps;
  const { tick: before, activity } = dispatcher;
  // An exact timer fires again if its run is killed. A coarse one does not, so a slow run sets its retry beforehand.
  const cancel = timer.after(SLOW_MS, () => {
    if (platform.leaderWaitMs !== undefined && dispatcher.activity === activity)
      platform.waitUntil(askTimer(deps, getRetryAt(deps, clock.now())));
  });
  const { nextAt, failure } = await run()
    .catch((error: unknown): RunResult => reportMismatch(deps, error) ?? { nextAt: Infinity })
    .catch((error: unknown): RunResult => ({ nextAt: Infinity, failure: { error } }))
    .finally(cancel);
  if (failure) {
    // The pause depends on how long ticks have failed, and not on how often. Otherwise each new job would lengthen it.
    const last = before.state === 'failed' ? before : { since: clock.now(), until: 0 };
    const until = last.until > clock.now() ? last.until : getRetryAt(deps, last.since);
    dispatcher.tick = { state: 'failed', since: last.since, until };
    await deps.watchProblems?.(deps, failure);
  }
  const wakeAt = Math.min(nextAt, getNextTickAt(deps));
  const successor = wakeAt < Infinity ? await handOver(deps, wakeAt, signal) : undefined;
  if (failure === undefined) return;
  // A host repeats an invocation that throws. Wake-ups on the timer merge into one, but dispatchers that we invoke directly would multiply.
  if (successor !== 'dispatcher') throw failure.error;
  log.error('poll_failed', errorFields(failure.error));
}

/** When to repeat a tick that has been failing `since` then. */
function getRetryAt({ clock, platform }: DispatchDeps, since: number): number {
  const now = clock.now();
  if (platform.leaderWaitMs === undefined)
    return now + Math.min(FAILED_TICK_MS + now - since, MAX_RETRY_MS);
  return Math.ceil((now + platform.leaderWaitMs + FAILED_TICK_MS) / RETRY_GRID_MS) * RETRY_GRID_MS;
}

/**
 * When a tick is needed even if no job is due. It lies beyond `leaderWaitMs`, or a coarse timer would start a dispatcher at once,
 * which would ask for the same time again, in a busy loop.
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
  // The pass and the maintenance run even if storing the declarations fails. The error is thrown at the end.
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

/** Finishes a pass, and runs more as the leader. Returns when the next one is needed. */
async function runPasses(deps: DispatchDeps, work: Work, signal?: AbortSignal): Promise<number> {
  const { leaderWaitMs } = deps.platform;
  if (leaderWaitMs === undefined) return await startWork(deps, work, signal);
  const needsLeader = work.load !== 'idle' || work.nextAt <= deps.clock.now() + leaderWaitMs;
  const dueAt = work.ours.filter(isDue).map(({ oldest_due_at: at }) => Number(at));
  // Monitoring can alert on this line. It repeats while jobs are due, because each wake-up for a standby or a lease comes here.
  if (needsLeader || dueAt.length > 0) {
    const waitedMs = Number(work.now) - Math.min(Number(work.now), ...dueAt);
    deps.log.info('dispatching', { oldest_due_seconds: Math.floor(waitedMs / 1000) });
  }
  return needsLeader ? await lead(deps, leaderWaitMs, signal) : work.nextAt;
}

/** Runs passes under the leader's lease, and returns the time of the next one. A follower leaves that to the leader. */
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
      // If the leader dies, nothing else would run the next pass. So keep a standby wake-up set.
      const standby = askTimer(deps, renewedAt + 2 * leaderWaitMs);
      const [isLeader] = await Promise.all([elect(LEADER_SECONDS), standby]);
      if (!isLeader) return Infinity;
    }
    // Poll again even the first time, because the previous leader may have launched workers since our first poll.
    work = await findWork(deps);
    nextAt = await startWork(deps, work, signal);
  } while (
    nextAt <= Math.min(clock.now() + leaderWaitMs, lastPassAt) &&
    (await pause(timer, Math.min(nextAt - clock.now(), LEADER_PAUSE_MS), signal))
  );
  await elect(0);
  // A follower may have found new work after our last pass, and left it to us. So look once more after giving up the lease.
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
  /** When something new falls due, in local milliseconds. */
  readonly nextAt: number;
}

/** The first half of a pass. It includes the deferred work, because only that shows whether it makes any job due. */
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
  // The poll came too early to see these jobs. A process need not wait for the next, because its worker shares the slots itself.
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
  // If a part of the poll has failed, we cannot know that nothing is due, so keep polling.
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
  // Time on the network isn't a sign of load, but waiting for a connection is. We can only measure their sum, so the estimate of
  // the network time falls immediately, but rises by only a millisecond per poll.
  const outsideMs = Math.max(0, readAt - sentAt - (Number(poll.ended_at) - Number(poll.now)));
  const networkMs = Math.min(outsideMs, (before.networkMs ?? Infinity) + 1);
  const minPauseMs = (readAt - sentAt - networkMs) * slots.pauseFactor;
  dispatcher.activity = { load, logEnd, changedAt, minPauseMs, networkMs };

  // A `Date` drops the microseconds of Postgres. Add a millisecond, so that we don't wake just before the job is due.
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

/** The second half of a pass. Returns when the next one is needed, in local milliseconds. */
async function startWork(deps: DispatchDeps, work: Work, signal?: AbortSignal): Promise<number> {
  const { clock, log, platform, dispatcher } = deps;
  if (work.load === 'idle') return work.nextAt;
  // A launch that fails must not stop the rest. Its record expires, and a later pass repeats it.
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
  // No worker here claims from these queues, so nothing else would end their expired leases, or the jobs of a deleted queue.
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
      // It may have made jobs due, so the next pass comes soon.
      dispatcher.activity = { ...dispatcher.activity, changedAt: clock.now() };
      deps.feed.changed();
    } catch (error) {
      if (!signal?.aborted) logFailure(log, part, error);
    }
  });
}

/** Backs off to a tenth of the time since the last activity. So a freed slot idles for about a tenth of its job's run time. */
export function nextPassAt(
  { changedAt, minPauseMs }: Activity,
  now: number,
  maxPauseMs: number,
): number {
  return now + Math.min(Math.max((now - changedAt) / 10, minPauseMs, MIN_POLL_MS), maxPauseMs);
}

/** The queues in which this app has a handler that it may run. */
function getServed({ handlers, declared }: DispatchDeps): string[] {
  return handlers.queues.filter((queue) => !declared?.isRefused?.(queue));
}

function isDue({ due }: DueQueue): boolean {
  return due > 0;
}

function logFailure(log: Logger, part: string, error: unknown): void {
  log.error('maintenance_failed', { part, ...errorFields(error) });
}
