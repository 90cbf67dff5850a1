/**
 * `onAlert`: tells the app when a problem begins, and when it is over. Only an app with that option loads this file.
 *
 * 1. Each poll of the dispatcher calls `watchProblems`. Once a minute, that reads the problems, in the background.
 * 2. `leasehold.record_alerts` compares them with what the app was told, and adds a job for each change.
 * 3. A worker runs that job like any other. `toAlert` turns its payload into what `onAlert` gets.
 *
 * The timer is set only if something has happened since the last check, or if time alone can change a problem. So an idle
 * database sleeps, also with a problem that lasts.
 */
import { callRow } from '../database/call-sql.ts';
import type { DispatchDeps, PollFacts } from '../dispatch/platform.ts';
import { runTask } from '../dispatch/tasks.ts';
import { setWakeTimer } from '../dispatch/wake-timer.ts';
import { describeProblem, readProblems, toDashboardPath } from '../health/problems.ts';
import type { Problem } from '../health/problems.ts';
import { roughly } from '../health/wait-reason.ts';
import { errorFields } from '../lib/errors.ts';
import { ALERT_CHECK_MS } from '../lib/limits.ts';
import { ALERT_TYPE } from '../lib/names.ts';
import type { Alert } from './types.ts';

/** The shortest pause between two checks of one process. */
const MIN_CHECK_MS = 15_000;
/** An alert that has waited this long for a slot gets a worker of its own. */
const SLOT_WAIT_MS = 10_000;
/** A message names this many further queues. */
const MAX_NAMED = 5;

/** Per process: the latest check, with what its poll saw; the next one; and when an alert last got a worker of its own. */
const WATCHES = new WeakMap<
  object,
  Record<'checkedAt' | 'nextAt' | 'pushedAt', number> & { activity: string }
>();

/** Starts a check if one is due. Returns when the dispatcher must poll again for the next one, in local milliseconds. */
export function watchProblems(deps: DispatchDeps, poll: PollFacts): number {
  const { clock, sent, platform } = deps;
  const now = clock.now();
  const state = WATCHES.get(sent) ?? { checkedAt: 0, nextAt: 0, pushedAt: 0, activity: '' };
  WATCHES.set(sent, state);

  // The alert may be about jobs that occupy all slots, so after a while it runs without one.
  const waiting = poll.queues.find(({ queue, startable }) => queue === ALERT_TYPE && startable > 0);
  const waitedMs = Number(poll.now) - Number(waiting?.oldest_due_at ?? poll.now);
  if (Math.min(waitedMs, now - state.pushedAt) >= SLOT_WAIT_MS) {
    state.pushedAt = now;
    const task = { task: 'work', queue: ALERT_TYPE } as const;
    const starting = platform.worker ? runTask(deps, task) : platform.launch([task]);
    platform.waitUntil(starting.catch((error: unknown) => logFailure(deps, error)));
  }

  // No poll would follow by itself while all slots are taken.
  const pushAt = waiting ? Math.max(now - waitedMs, state.pushedAt) + SLOT_WAIT_MS : Infinity;

  const activity = JSON.stringify([poll.log_end, poll.outbox_at, poll.is_schedule_due]);
  const dueAt = Math.min(state.nextAt, state.checkedAt + ALERT_CHECK_MS);
  if (now < dueAt) return Math.min(pushAt, activity === state.activity ? state.nextAt : dueAt);
  Object.assign(state, { activity, checkedAt: now, nextAt: Infinity });
  platform.waitUntil(check(deps, state));
  return pushAt;
}

/** Records the problems, and sets the timer. Never rejects. */
async function check(deps: DispatchDeps, state: { nextAt: number }): Promise<void> {
  const { sql, clock } = deps;
  try {
    const report = await readProblems(sql);
    const { has_due: hasDue, check_at: checkAt } = await callRow(sql, 'record_alerts', { report });
    const inMs = checkAt ? checkAt.getTime() - Date.parse(report.at) + 1 : Infinity;
    state.nextAt = clock.now() + Math.max(inMs, MIN_CHECK_MS);
    if (hasDue) await setWakeTimer(deps, clock.now());
  } catch (error) {
    logFailure(deps, error);
    state.nextAt = clock.now() + ALERT_CHECK_MS;
  }
  if (state.nextAt < Infinity) await setWakeTimer(deps, state.nextAt);
}

function logFailure({ log }: DispatchDeps, error: unknown): void {
  log.error('maintenance_failed', { part: 'alerts', ...errorFields(error) });
}

/** What `leasehold.record_alerts` stores. `problem` is that of the first queue, at its worst. */
interface Payload extends Pick<Alert, 'status' | 'queues'> {
  readonly problem: Problem & { readonly at: string };
  readonly is_repeat: boolean;
  /** At the end: how long it has lasted, and how the jobs of its queues have ended since it began. */
  readonly seconds: number | null;
  readonly outcomes: Readonly<Record<'done' | 'dead' | 'expired', number | null>>;
}

/** Returns what `onAlert` gets for a job. */
export function toAlert(
  { id, payload }: { readonly id: string; readonly payload: unknown },
  deps: Pick<DispatchDeps, 'config' | 'mount' | 'handlers' | 'declared'>,
): Alert {
  const { config, mount, handlers, declared } = deps;
  const { status, queues, problem, is_repeat: isRepeat, seconds, outcomes } = payload as Payload;
  // A producer could put mentions or links into a name, and the message may go to a chat. So quote only names from the app's
  // code.
  const isOurs = (name: string | null | undefined) =>
    handlers.jobs.some(({ type, queue }) => name === type || name === queue) ||
    declared?.hasSettings?.(name ?? '');
  const shown = {
    ...problem,
    queue: isOurs(problem.queue) ? problem.queue : 'another queue',
    type: isOurs(problem.type) ? problem.type : problem.type && 'a job type',
    schedule: isOurs(problem.schedule) ? problem.schedule : 'for a job',
    error: problem.error && 'it cannot add its job',
  };
  const others = queues.slice(1);
  const named = others.filter(isOurs).slice(0, MAX_NAMED);
  const rest = others.length > named.length ? [`${others.length - named.length} more`] : [];
  const also = others.length > 0 ? ` Also in ${[...named, ...rest].join(', ')}.` : '';
  const sentence = `${describeProblem(shown, Date.parse(problem.at))}.${also}`;
  const { done, dead, expired } = outcomes;
  const totals =
    done === null
      ? ''
      : ` Jobs since it began: ${done} succeeded, ${dead} died, ${expired} expired.`;
  const dashboard =
    (config.url ?? mount?.api ?? '').replace(/\/+$/, '') + (mount ? '' : '/dashboard');
  return {
    id,
    status,
    kind: problem.kind,
    queues,
    message:
      status === 'firing'
        ? `${isRepeat ? 'A new error kills jobs. ' : ''}${sentence}`
        : `Resolved after ${roughly(Number(seconds) * 1000)}. At its worst: ${sentence}${totals}`,
    url: others.length > 0 ? dashboard : dashboard + toDashboardPath(problem),
  };
}
