/**
 * What starts jobs. There are three ways in, and all of them are hints, because the database knows what is due:
 *
 * - `afterCommit`: a producer pokes a few workers for the jobs that it has added, and leaves the rest to the dispatcher.
 * - `wake`: the clock runs the dispatcher.
 * - `tick`: the scheduled trigger runs the dispatcher too, and the upkeep.
 *
 * The dispatcher reads what is due and what runs, in one statement. It launches the workers that are missing, up to
 * `maxConcurrency`, and sets the clock. It never waits for a job. While work is due it polls, so it soon fills a free slot.
 * When nothing is due, it asks for the next due time, and the database can sleep until then.
 *
 * The words: a *task* is what one invocation is started for. The dispatcher *launches* a task and records that in the database;
 * a producer's *poke* is the same task without a record. The *clock* is whatever lets the host call us at a given time.
 *
 * - `platform.ts`: what a host provides, above all `launch` and `wakeAt`. The hosts are in `functions/platforms/`.
 * - `tasks.ts`: what a launched invocation does. It connects the worker of `shared/worker/` to the database.
 * - `loop.ts`: the platform of a process that runs its jobs itself, for `start` and `runDue`.
 * - `declarations.ts` and `upkeep.ts`: the rest of a tick. It writes the code's schedules and limits, and deletes old data.
 * - `crash-alarm.ts`: the wake-up that finds the job of a poked worker that has died.
 * - `alarm-clock.ts`: a clock on top of one alarm, for durable objects.
 * - `api.ts`: the HTTP calls that wake the service or check it.
 */
import { callSql } from '../database/call-sql.ts';
import { checkEnvironment, ensureSchema, reportMismatch } from '../database/schema.ts';
import type { EnqueuedJob } from '../jobs/enqueue.ts';
import { inParallel, pause, waitAtMost, waitFields } from '../lib/async.ts';
import { groupBy, weightedOrder } from '../lib/collections.ts';
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import {
  ALERT_CHECK_MS,
  DEFAULT_MAX_CONCURRENCY,
  MAX_POKED_WORKERS,
  MAX_POKES_PER_COMMIT,
  MAX_POLL_MS,
  MIN_POLL_MS,
  REPORT_MARGIN_MS,
  WAKE_TIMEOUT_MS,
} from '../lib/limits.ts';
import type { Logger, Sql } from '../lib/ports.ts';
import { fireSchedules } from '../schedules/fire.ts';
import type { Changed } from './changed.ts';
import type { DispatchDeps, DispatchState, DueQueue, Platform, Slots, Task } from './platform.ts';
import { runUpkeep } from './upkeep.ts';

/** Jobs of one batch are due a few microseconds apart, to keep their order. They all count as due now. */
const DUE_AT_ONCE_MS = 50;
/** A poke counts for this long, unless this process sees its worker run. */
const POKE_MS = 1000;
/** A wake-up is a full tick if this process has had none for this long. */
const TICK_MS = 60_000;
/** The longest pause between two polls while workers run or are on their way. */
const BUSY_POLL_MS = 1000;
/** A launch that has not claimed within this time counts as lost. */
const LAUNCH_SECONDS = 10;
/** The lease of a dispatcher that stays, and its longest pause: others leave their wake-ups to it. */
const HOLD_SECONDS = 5;
const STAY_POLL_MS = 500;
/** Per poll: queues that it reads, queues whose leases it reaps or whose keys it frees, and rows for each of those. */
const MAX_QUEUES = 1000;
const MAX_CHORES = 20;
const MAX_CHORE_ROWS = 100;
const ACTOR = 'dispatcher';

export function createDispatchState(): DispatchState {
  return { tickAt: 0, crashAlarms: [], armedAt: 0, changedAt: 0, relayedAt: 0, pokes: [] };
}

/** What the wake-ups after a commit need. They don't use the database. */
export type WakeDeps = Pick<
  DispatchDeps,
  | 'clock'
  | 'timer'
  | 'log'
  | 'config'
  | 'handlers'
  | 'platform'
  | 'dispatcher'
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
  const { clock, config, dispatcher, handlers, log, platform } = deps;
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
  const hasAlarm = (dispatcher.alertAlarmAt ?? 0) - now > ALERT_CHECK_MS / 4;
  if (deps.watchProblems && (platform.worker || !hasAlarm)) {
    dispatcher.alertAlarmAt = now + ALERT_CHECK_MS;
    platform.waitUntil(setClock(deps, dispatcher.alertAlarmAt, true));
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

/** Counts a poke for as long as its worker runs in this process. Returns the function to call at its end. */
export function trackPoke({ dispatcher, platform }: WakeDeps): () => void {
  const poke = dispatcher.pokes.find(({ isRunning }) => !isRunning) ?? { until: 0 };
  poke.isRunning = true;
  // The host may cancel the invocation without a word.
  poke.until = platform.deadline();
  return () => void (poke.until = 0);
}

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

/**
 * What the clock calls. At most once a minute it is a full tick, and otherwise it only dispatches.
 *
 * @throws {Error} as `tick` does
 */
export async function wake(deps: DispatchDeps, signal?: AbortSignal): Promise<void> {
  if (deps.clock.now() >= deps.dispatcher.tickAt) return await tick(deps, signal);
  await dispatch(deps, signal).catch((error: unknown) => reportMismatch(deps, error));
}

/**
 * What the scheduled trigger calls. It writes the schedules and limits of the code, starts the upkeep in the background, and
 * dispatches. In a database of another environment, it only logs that. Ticks may overlap, come late and stop anywhere.
 *
 * @param signal stops after the current transaction
 * @param onPolled called when the database has said what is due. The tick may go on for long after that
 * @throws {Error} if the database or the clock fails. The caller should try again
 */
export async function tick(
  deps: DispatchDeps,
  signal?: AbortSignal,
  onPolled?: () => void,
): Promise<void> {
  const { clock, dispatcher, platform, log } = deps;
  await ensureSchema(deps.sql, deps.schema);
  try {
    await checkEnvironment(deps);
  } catch (error) {
    return reportMismatch(deps, error);
  }
  dispatcher.tickAt = clock.now() + TICK_MS;
  dispatcher.recheckAt = Infinity;
  const declare = async (): Promise<void> => {
    const recheckMs = await deps.declared?.apply(deps, platform.declarer);
    if (!recheckMs) return;
    dispatcher.recheckAt = clock.now() + recheckMs;
    dispatcher.tickAt = Math.min(dispatcher.tickAt, dispatcher.recheckAt);
  };
  // Jobs must start also if the declarations can't be written.
  const declaring = declare();
  await declaring.catch((error: unknown) => logFailure(log, 'declarations', error));
  const polling = readPoll(deps);
  const isHealthy = Promise.all([polling, declaring]).then(
    ([{ failedTasks }]) => failedTasks.length === 0,
    () => false,
  );
  platform.waitUntil(runUpkeep(deps, isHealthy));
  const poll = await polling;
  onPolled?.();
  await dispatch(deps, signal, poll);
  await declaring;
}

function logFailure(log: Logger, part: string, error: unknown): void {
  log.error('maintenance_failed', { part, ...errorFields(error) });
}

/**
 * Polls once and sets the clock. Where the clock is coarse, it stays and polls for as long as the next time is near. There, a
 * lease in the database keeps it to one dispatcher, and the others leave.
 */
export async function dispatch(
  deps: DispatchDeps,
  signal?: AbortSignal,
  first?: Poll,
): Promise<void> {
  const { sql, clock, timer, platform } = deps;
  const { stayMs } = platform;
  const wakeAt = async (runAt: number): Promise<void> => {
    // For a near time, a coarse clock starts a dispatcher at once. That one would ask for the same time again.
    const { recheckAt = Infinity } = deps.dispatcher;
    const time = Math.min(runAt, Math.max(recheckAt, clock.now() + 2 * (stayMs ?? 0)));
    if (time < Infinity) await platform.wakeAt(time);
  };
  await ensureSchema(sql, deps.schema);
  let poll = first ?? (await readPoll(deps));
  if (stayMs === undefined) return await wakeAt(await act(deps, poll, signal));
  if (!poll.isBusy && poll.nextAt > clock.now() + stayMs) return await wakeAt(poll.nextAt);

  // For an alarm on the log. While a backlog lasts, the fallback below brings a dispatcher here again and again.
  const runAt = poll.ours.map(({ due, oldest_due_at: at }) => Number((due > 0 && at) || poll.now));
  const waitedMs = Number(poll.now) - Math.min(Number(poll.now), ...runAt);
  deps.log.info('dispatching', { oldest_due_seconds: Math.floor(waitedMs / 1000) });

  const lease = { served: deps.handlers.queues, holder: deps.ids.uuidv7() };
  const hold = async (seconds: number): Promise<boolean> =>
    (await callSql(sql, 'hold_dispatcher', { ...lease, seconds }))[0]?.hold_dispatcher === true;
  const lastPollAt = platform.deadline() - 2 * REPORT_MARGIN_MS;
  let heldAt = -Infinity;
  let next: number;
  do {
    if (clock.now() >= heldAt + (HOLD_SECONDS * 1000) / 3) {
      heldAt = clock.now();
      // If the holder of the lease dies, this wake-up replaces it.
      const [isHeld] = await Promise.all([hold(HOLD_SECONDS), setClock(deps, heldAt + 2 * stayMs)]);
      if (!isHeld) return;
    }
    poll = await readPoll(deps);
    next = await act(deps, poll, signal);
  } while (
    next <= Math.min(clock.now() + stayMs, lastPollAt) &&
    (await pause(timer, Math.min(next - clock.now(), STAY_POLL_MS), signal))
  );
  await hold(0);
  // Another dispatcher may have left since the last poll, and relies on this one.
  const last = await readPoll(deps);
  await wakeAt(last.isBusy && !poll.isBusy ? clock.now() : Math.min(next, last.nextAt));
}

interface Poll extends DueWork {
  /** The queues whose jobs this deployment runs. */
  readonly ours: readonly DueQueue[];
  readonly isRelayDue: boolean;
  /** Whether there is something to do now. */
  readonly isBusy: boolean;
  /** When something new falls due, in local milliseconds. */
  readonly nextAt: number;
}

async function readPoll(deps: DispatchDeps): Promise<Poll> {
  const { sql, handlers, clock, log, dispatcher } = deps;
  const slots = getSlots(deps);
  const sentAt = clock.now();
  const work = await dueQueues(sql, {
    limit: MAX_QUEUES,
    perQueue: slots.countWanted(deps),
    served: handlers.queues,
    environment: deps.environment,
    withOutbox: deps.publisher !== undefined,
  });
  dispatcher.minPauseMs = (clock.now() - sentAt) * slots.pauseFactor;
  for (const task of work.failedTasks) log.error('poll_query_failed', { ...task });
  const ours = work.queues.filter(
    ({ queue, delivery }) => delivery === 'handler' && handlers.serves(queue),
  );
  // Add one, because the times were cut to whole milliseconds.
  const toLocal = (time: Date | null | undefined): number =>
    time ? clock.now() + time.getTime() - work.now.getTime() + 1 : Infinity;
  const isRelayDue = Boolean(work.outbox_at && work.outbox_at <= work.now);
  const isBusy =
    work.queues.some(({ due }) => due > 0) ||
    isRelayDue ||
    // A task that has failed may hide due work.
    work.failedTasks.length > 0 ||
    Boolean(work.is_schedule_due || work.woken || work.cancelled || work.keys_to_free);
  const hasGrown = (work.log_end ?? null) !== dispatcher.logEnd;
  if (hasGrown) deps.feed.changed();
  if (hasGrown || work.woken || (isBusy && !dispatcher.wasBusy)) dispatcher.changedAt = clock.now();
  dispatcher.logEnd = work.log_end ?? null;
  dispatcher.wasBusy = isBusy;
  const nextAt = Math.min(
    toLocal(work.next_at),
    isRelayDue ? Infinity : toLocal(work.outbox_at),
    (await deps.watchProblems?.(deps, work)) ?? Infinity,
  );
  return { ...work, ours, isRelayDue, isBusy, nextAt };
}

function getSlots({ platform }: Pick<DispatchDeps, 'platform'>): Slots {
  return platform.worker ?? INVOCATIONS;
}

/** On a serverless host, each slot is an invocation, which the dispatcher launches. */
const INVOCATIONS: Slots = {
  pauseFactor: 0,
  countPokes: (calls) => calls,
  admitPokes: ({ clock, dispatcher }, wanted) => {
    const now = clock.now();
    dispatcher.pokes = dispatcher.pokes.filter(({ until }) => until > now);
    const allowed = Math.min(MAX_POKES_PER_COMMIT, MAX_POKED_WORKERS - dispatcher.pokes.length);
    const pokes = wanted.slice(0, allowed);
    dispatcher.pokes.push(...pokes.map(() => ({ until: now + POKE_MS })));
    return pokes;
  },
  // Enough to fill all slots, also with calls of `runBatch`.
  countWanted: (deps) => getMaxConcurrency(deps) * deps.handlers.maxJobsPerCall,
  fill: async (deps, queues) => {
    const launches = shareSlots(deps, queues, getMaxConcurrency(deps)).map(
      (queue) => ({ task: 'work', queue, launch_id: deps.ids.uuidv7() }) as const,
    );
    if (launches.length > 0)
      await callSql(deps.sql, 'add_launches', { launches, seconds: LAUNCH_SECONDS });
    return launches;
  },
};

function getMaxConcurrency({
  config,
  platform,
}: Pick<DispatchDeps, 'config' | 'platform'>): number {
  return config.maxConcurrency ?? platform.maxConcurrency ?? DEFAULT_MAX_CONCURRENCY;
}

/** Does what a poll has found. Returns when to poll again, in local milliseconds. */
async function act(
  deps: DispatchDeps,
  poll: Poll,
  signal: AbortSignal | undefined,
): Promise<number> {
  const { sql, clock, log, platform, dispatcher } = deps;
  if (!poll.isBusy) return poll.nextAt;
  // A launch that fails must not stop the rest. Its record expires, and a later poll repeats it.
  const logLaunch = (error: unknown): void => log.warn('worker_start_failed', errorFields(error));
  const tasks = (await getSlots(deps).fill(deps, poll.ours).catch(logLaunch)) ?? [];
  if (poll.isRelayDue && clock.now() >= dispatcher.relayedAt + BUSY_POLL_MS) {
    dispatcher.relayedAt = clock.now();
    tasks.push({ task: 'relay' });
  }
  if (tasks.length > 0) await platform.launch(tasks).catch(logLaunch);

  const request = { limit: MAX_CHORE_ROWS, actor: ACTOR };
  // No worker here claims from these queues, so nothing else would end their expired leases, or the jobs of a deleted queue.
  const toReap = poll.queues.filter((queue) => queue.due > 0 && !poll.ours.includes(queue));
  const fire = async () => (await fireSchedules(deps, signal)).decided;
  const free = async (queue: string) =>
    (await callSql(sql, 'free_keys', { queue, ...request }))[0]?.freed;
  const reap = async (queue: string) =>
    (await callSql(sql, 'reap', { queue, ...request }))[0]?.reap;
  const chores = [
    ...(poll.is_schedule_due ? [['schedules', fire] as const] : []),
    ...(poll.keys_to_free ?? []).map((queue) => ['free_keys', () => free(queue)] as const),
    ...toReap.map(({ queue }) => ['reap', () => reap(queue)] as const),
  ];
  await inParallel(chores.slice(0, MAX_CHORES), 3, async ([part, run]) => {
    try {
      if (signal?.aborted || !(await run())) return;
      // The chore may have made jobs due, so the next poll comes soon.
      dispatcher.changedAt = clock.now();
      deps.feed.changed();
    } catch (error) {
      if (!signal?.aborted) logFailure(log, part, error);
    }
  });
  const hasWorkers = poll.isRelayDue || poll.ours.some(({ due }) => due > 0);
  const pauseMs = getPollInterval(deps, hasWorkers ? BUSY_POLL_MS : MAX_POLL_MS);
  return Math.min(poll.nextAt, clock.now() + pauseMs);
}

/**
 * The pause before the next poll, in milliseconds: a tenth of the time in which nothing has happened. So a slot that a job
 * frees stays empty for at most a tenth of that job's time.
 */
export function getPollInterval(
  { clock, dispatcher }: Pick<DispatchDeps, 'clock' | 'dispatcher'>,
  maxMs: number,
): number {
  const { changedAt, minPauseMs = 0 } = dispatcher;
  return Math.min(Math.max((clock.now() - changedAt) / 10, minPauseMs, MIN_POLL_MS), maxMs);
}

/**
 * Returns one queue name for each worker to launch. Each free slot goes to the queue that has the fewest slots for its weight.
 * Between equal queues, a weighted lot decides.
 */
function shareSlots(
  { config, handlers, random }: Pick<DispatchDeps, 'config' | 'handlers' | 'random'>,
  queues: readonly DueQueue[],
  maxConcurrency: number,
): string[] {
  const shares = queues.map(({ queue: name, weight, startable, workers, launching }) => ({
    name,
    weight,
    slots: workers + launching,
    isDue: startable > 0,
    missing: Math.ceil(startable / (handlers.getQueue(name)?.jobsPerCall ?? 1)) - launching,
  }));
  const order = weightedOrder(shares, () => random.next());
  const byLot = shares.toSorted(
    (one, other) => order.indexOf(one.name) - order.indexOf(other.name),
  );
  let free = shares.reduce((left, { slots }) => left - slots, maxConcurrency);
  if (free < 0 && config.maxConcurrency === undefined) {
    // Claims don't enforce the default, so producers may keep the slots overfilled. Then a few waiting queues still get one worker each.
    const served = shares.filter(({ slots, isDue }) => slots > 0 && isDue).length;
    const starved = byLot
      .filter(({ slots, missing }) => slots === 0 && missing > 0)
      .map(({ name }) => name);
    return starved.slice(0, Math.max(0, MAX_POKES_PER_COMMIT - served));
  }
  const launches: string[] = [];
  for (; free > 0; free -= 1) {
    let next: (typeof shares)[number] | undefined;
    for (const share of byLot) {
      const isFirst = next === undefined || share.slots * next.weight < next.slots * share.weight;
      if (share.missing > 0 && isFirst) next = share;
    }
    if (next === undefined) break;
    next.slots += 1;
    next.missing -= 1;
    launches.push(next.name);
  }
  return launches;
}

interface DueQuery {
  /** At most this many queues. */
  readonly limit: number;
  /** Counts at most this many due jobs per queue. */
  readonly perQueue: number;
  /** The queues for which the caller has handlers; default: all. */
  readonly served?: readonly string[];
  /** The environment of the app. A database of another one throws `environment_mismatch`. Default: no check. */
  readonly environment?: string | undefined;
  /** Whether to read when events of the outbox are due. */
  readonly withOutbox?: boolean;
}

/** The result of a side task is missing if it has failed. */
type Facts = {
  /** When the next job or schedule falls due, apart from what is due now. */
  readonly next_at: Date | null;
  /** The time of the database's clock. */
  readonly now: Date;
  /** The queues for which `leasehold.free_keys` must be called. */
  readonly keys_to_free?: readonly string[] | null;
  /** The queues of parents that this call has made due. `queues` does not count these jobs yet. */
  readonly woken?: readonly string[] | null;
  /** How many jobs this call has cancelled. Their `onCancel` jobs and parents may be due. */
  readonly cancelled?: number;
  /** Changes when the event log grows. */
  readonly log_end?: string | null;
  readonly is_schedule_due?: boolean;
  readonly outbox_at?: Date | null;
};

interface DueWork extends Facts {
  readonly queues: readonly DueQueue[];
  /** The side tasks that failed, by the names of their SQL functions. */
  readonly failedTasks: readonly {
    readonly task: string;
    readonly sql_state: string | undefined;
  }[];
}

/** What a dispatcher needs besides the search, by the name of the SQL function. The search must work without them. */
const SIDE_TASKS = {
  queues_to_free: '(select leasehold.queues_to_free()) as keys_to_free',
  wake_parents: '(select leasehold.wake_parents()) as woken',
  continue_cancel: '(select c.count from leasehold.continue_cancel() c) as cancelled',
  log_end: `(select string_agg(e.xact_id, ',' order by e.xact_id) from leasehold.log_end() e) as log_end`,
  due_schedules: 'exists (select from leasehold.due_schedules(1)) as is_schedule_due',
};
const OUTBOX_TASK = { outbox_next_due: '(select leasehold.outbox_next_due()) as outbox_at' };

/**
 * All that a dispatcher has to ask, in one statement: the queues with work, and when more work is due. It also wakes
 * parents whose children have ended, and continues cancels. If Postgres rejects the statement, the search and each side task run on their own,
 * so that a failing task stops nothing else.
 *
 * @example const { queues, next_at } = await dueQueues(sql, { limit: 100, perQueue: 10, served: ['emails'] });
 */
export async function dueQueues(sql: Sql, input: DueQuery): Promise<DueWork> {
  const { limit, perQueue, served, environment = null } = input;
  const tasks = { ...SIDE_TASKS, ...(input.withOutbox && OUTBOX_TASK) };
  const search = (...columns: string[]) =>
    sql.query<(DueQueue | { queue: null }) & Facts>(
      `select ${['d.*', ...columns].join(', ')},
         (select leasehold.next_wake($3::jsonb)) as next_at, statement_timestamp() as now,
         (select leasehold.check_environment($4::text, true) where $4::text is not null)
       from (values (1)) one
       left join leasehold.due_queues($1::int, $2::int, $3::jsonb) d on true`,
      [limit, perQueue, served ? JSON.stringify(served) : null, environment],
    );
  const failedTasks: DueWork['failedTasks'][number][] = [];
  const rows = await search(...Object.values(tasks)).catch(async (error: unknown) => {
    if (getRejection(error) === undefined) throw error;
    const found = await search();
    for (const [task, column] of Object.entries(tasks)) {
      await sql.query(`select ${column}`, []).then(
        ([row]) => Object.assign(found[0] ?? {}, row),
        (failure: unknown) => failedTasks.push({ task, sql_state: getRejection(failure) }),
      );
    }
    return found;
  });
  // Without due work, there is one row whose queue is null.
  return { ...(rows[0] as Facts), queues: rows.filter((row) => row.queue !== null), failedTasks };
}

/** The SQLSTATE with which Postgres has rejected a statement. Undefined for an outage, in which more statements are useless. */
function getRejection(error: unknown): string | undefined {
  const state = error instanceof LeaseholdError ? error.sqlState : undefined;
  return /^(?:08|53|57P)/.test(state ?? '') ? undefined : state;
}
