/**
 * `onAlert`: tells the app when a problem begins, and when it is over. Only an app with that option loads this file.
 *
 * 1. Each poll of the dispatcher calls `watchProblems`. Once a minute, that reads the problems, in the background.
 * 2. `leasehold.record_alerts` compares them with what the app was told, and adds a job for each change.
 * 3. A worker runs that job like any other. `readAlert` turns its payload into what `onAlert` gets.
 *
 * Each check also tries a write. If that keeps failing, `outage.ts` tells the app without a job.
 *
 * The timer is set only if something has happened since the last check, or if time alone can change a problem. So an idle
 * database can sleep, even while a problem lasts.
 */
import { callRow, underLease } from '../database/call-sql.ts';
import { POOL_EXHAUSTED } from '../database/pool.ts';
import type { DispatchDeps, PollFacts } from '../dispatch/platform.ts';
import { runTask } from '../dispatch/tasks.ts';
import { setWakeTimer } from '../dispatch/wake-timer.ts';
import { describeProblem, readProblems, toDashboardPath } from '../health/problems.ts';
import type { Problem } from '../health/problems.ts';
import { roughly } from '../health/wait-reason.ts';
import { errorFields } from '../lib/errors.ts';
import { ALERT_CHECK_MS } from '../lib/limits.ts';
import { ALERT_TYPE } from '../lib/names.ts';
import { getDashboardUrl } from './outage.ts';
import type { Alert } from './types.ts';

/** The shortest pause between two checks of one process. */
const MIN_CHECK_MS = 15_000;
/** An alert that has waited this long for a slot gets a worker of its own. */
const SLOT_WAIT_MS = 10_000;
/** A message lists at most this many queues, one per line. */
const MAX_LINES = 20;
/** A pool that is full for this long counts as an outage, like a queue without a worker. */
const FULL_POOL_MS = 120_000;
const DELIVERY = { task: 'work', queue: ALERT_TYPE } as const;

/** Per process: the latest check, with what its poll saw; the next one; and when an alert last got a worker of its own. */
const WATCHES = new WeakMap<
  object,
  Record<'checkedAt' | 'nextAt' | 'pushedAt', number> & { activity: string; poolFullSince?: number }
>();

/** Starts a check if one is due. Returns when the dispatcher must poll again for the next one, in local milliseconds. */
export function watchProblems(deps: DispatchDeps, poll: PollFacts | { error: unknown }): number {
  const { clock, sent, platform } = deps;
  const now = clock.now();
  const state = WATCHES.get(sent) ?? { checkedAt: 0, nextAt: 0, pushedAt: 0, activity: '' };
  WATCHES.set(sent, state);

  if ('error' in poll) {
    if (!String(poll.error).includes(POOL_EXHAUSTED)) return Infinity;
    const since = (state.poolFullSince ??= now);
    if (now >= Math.max(since + FULL_POOL_MS, state.checkedAt + ALERT_CHECK_MS)) {
      Object.assign(state, { checkedAt: now, activity: '' });
      // Holders of leases have spare connections beside the pool, so the check and the alert borrow those.
      const spare = { ...deps, sql: underLease(deps.sql) };
      platform.waitUntil(check(spare, state, now - since).then(() => runTask(spare, DELIVERY)));
    }
    return Infinity;
  }
  delete state.poolFullSince;

  // The alert may be about jobs that occupy all slots, so after a while it runs without one.
  const waiting = poll.queues.find(({ queue, startable }) => queue === ALERT_TYPE && startable > 0);
  const waitedMs = Number(poll.now) - Number(waiting?.oldest_due_at ?? poll.now);
  if (Math.min(waitedMs, now - state.pushedAt) >= SLOT_WAIT_MS) {
    state.pushedAt = now;
    const starting = platform.worker ? runTask(deps, DELIVERY) : platform.launch([DELIVERY]);
    platform.waitUntil(starting.catch((error: unknown) => logFailure(deps, error)));
  }

  // No poll would follow by itself while all slots are taken.
  const pushAt = waiting ? Math.max(now - waitedMs, state.pushedAt) + SLOT_WAIT_MS : Infinity;

  const activity = JSON.stringify([poll.log_end, poll.outbox_at, poll.is_schedule_due]);
  const dueAt = Math.min(state.nextAt, state.checkedAt + ALERT_CHECK_MS);
  const outage = deps.writes?.outage;
  const isQuiet = activity === state.activity && !outage;
  if (now < dueAt) return Math.min(pushAt, isQuiet ? state.nextAt : dueAt);
  // No job can start during an outage. Workers get a minute to catch up, or they would be blamed for it.
  const onlyWrites = outage?.sent && outage.failedAt >= state.checkedAt;
  const nextAt = onlyWrites ? now + ALERT_CHECK_MS : Infinity;
  Object.assign(state, { activity, checkedAt: now, nextAt });
  platform.waitUntil(onlyWrites ? checkWrites(deps) : check(deps, state));
  return Math.min(pushAt, nextAt);
}

/** Polls only read, so they would not show that the writes of producers fail. Never rejects. */
async function checkWrites(deps: DispatchDeps): Promise<void> {
  await callRow(deps.sql, 'check_writes', {}).catch((error: unknown) => logFailure(deps, error));
}

/** Records the problems, and sets the timer. Never rejects. */
async function check(deps: DispatchDeps, state: { nextAt: number }, poolFullMs = 0): Promise<void> {
  const { sql, clock } = deps;
  await checkWrites(deps);
  try {
    const found = await readProblems(sql);
    const report = { ...found, problems: [...found.problems] };
    // The database may see nothing wrong, because the app cannot add jobs either.
    if (poolFullMs > 0) {
      const since = new Date(Date.parse(found.at) - poolFullMs).toISOString();
      report.problems.push({
        kind: 'no_worker',
        cause: 'pool',
        severity: 'critical',
        queue: null,
        since,
        count: 1,
        capped: false,
      });
    }
    const { has_due: hasDue, check_at: checkAt } = await callRow(sql, 'record_alerts', { report });
    const inMs = checkAt ? checkAt.getTime() - Date.parse(report.at) + 1 : Infinity;
    state.nextAt = clock.now() + Math.max(inMs, MIN_CHECK_MS);
    if (hasDue) await setWakeTimer(deps, clock.now());
  } catch (error) {
    logFailure(deps, error);
    state.nextAt = clock.now() + ALERT_CHECK_MS;
  }
  if (deps.writes?.outage) state.nextAt = Math.min(state.nextAt, clock.now() + ALERT_CHECK_MS);
  if (state.nextAt < Infinity) await setWakeTimer(deps, state.nextAt);
}

function logFailure({ log }: DispatchDeps, error: unknown): void {
  log.error('maintenance_failed', { part: 'alerts', ...errorFields(error) });
}

type Stored = Problem & { readonly at: string };

/** What `leasehold.record_alerts` stores. `problems` has each queue's problem, at its worst. */
interface Payload extends Pick<Alert, 'status'> {
  readonly problems: readonly [Stored, ...Stored[]];
  readonly is_repeat: boolean;
  /** At the end: how long it has lasted, and how the jobs of its queues have ended since it began. */
  readonly seconds: number | null;
  readonly outcomes: Readonly<Record<'done' | 'dead' | 'expired', number | null>>;
}

type AlertJob = { readonly id: string; readonly payload: unknown };
type AlertDeps = Pick<DispatchDeps, 'config' | 'mount' | 'handlers' | 'declared'>;

/** Returns what `onAlert` gets for a job. Steps and error codes are not stored, so it reads them now, and leaves them out if it can't. */
export async function readAlert(
  job: AlertJob,
  deps: AlertDeps & Pick<DispatchDeps, 'sql'>,
): Promise<Alert> {
  const alert = toAlert(job, deps);
  if (alert.status === 'resolved' || !['failing', 'dead'].includes(alert.kind)) return alert;
  const now = await readProblems(underLease(deps.sql), alert.queues).catch(() => undefined);
  const problems = alert.problems.map((told) => {
    const found = now?.problems.find(
      ({ kind, queue, type }) => kind === alert.kind && queue === told.queue && type === told.type,
    );
    return { ...told, step: found?.step, errorCode: found?.error_code };
  });
  return { ...alert, problems };
}

/** Builds the alert from what its job has stored. */
export function toAlert({ id, payload }: AlertJob, deps: AlertDeps): Alert {
  const { config, handlers, declared } = deps;
  const { status, problems, is_repeat: isRepeat, seconds, outcomes } = payload as Payload;
  // A producer could put mentions or links into a name, and the message may go to a chat. So quote only names from the app's
  // code.
  const isOurs = (name: string | null | undefined) =>
    handlers.jobs.some(({ type, queue }) => name === type || name === queue) ||
    declared?.hasSettings?.(name ?? '');
  const lines = problems.slice(0, MAX_LINES).map((problem) => {
    const shown = {
      ...problem,
      queue: isOurs(problem.queue) ? problem.queue : 'another queue',
      type: isOurs(problem.type) ? problem.type : problem.type && 'a job type',
      schedule: isOurs(problem.schedule) ? problem.schedule : 'for a job',
      error: problem.error && 'it cannot add its job',
    };
    return `${describeProblem(shown, Date.parse(problem.at))}.`;
  });
  if (problems.length > MAX_LINES) lines.push(`And ${problems.length - MAX_LINES} more.`);
  const [first] = problems;
  const app = config.appName ? `[${config.appName}] ` : '';
  const gap = problems.length > 1 ? '\n' : ' ';
  const { done, dead, expired } = outcomes;
  const totals =
    done === null
      ? ''
      : `${gap}Jobs since it began: ${done} succeeded, ${dead} died, ${expired} expired.`;
  const dashboard = getDashboardUrl(deps);
  return {
    id,
    app: config.appName,
    status,
    severity: first.severity,
    kind: first.kind,
    queues: problems.flatMap(({ queue }) => queue ?? []),
    problems: problems.map(({ queue, since, count, capped, total, type, version }) => ({
      queue,
      since,
      count,
      capped,
      total,
      type,
      version,
    })),
    message:
      status === 'firing'
        ? `${app}${isRepeat ? `Jobs are dying from a new error.${gap}` : ''}${lines.join(gap)}`
        : `${app}Resolved after ${roughly(Number(seconds) * 1000)}. At its worst:${gap}${lines.join(gap)}${totals}`,
    url: problems.length > 1 ? dashboard : dashboard + toDashboardPath(first),
  };
}
