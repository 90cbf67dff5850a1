/** Lists, stores, pauses, runs and deletes schedules. See `shared/schedules/fire.ts` for an overview. */
import { callValue } from '../database/call-sql.ts';
import type { Changed } from '../jobs/changed.ts';
import { withoutListPath } from '../jobs/enqueue.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { defineScheduledJob } from '../schedules/fire.ts';
import type { Schedule, ScheduleRun, ScheduleSummary } from '../schedules/schemas.ts';
import { slotTimes } from '../schedules/slots.ts';
import { allowsQueue, throwNotFound } from './context.ts';
import type { ActionContext } from './context.ts';

/** If our clock is at most this far ahead of the database's, one statement stores a schedule. */
const CLOCK_MARGIN_MS = 600_000;

type SchedulePage = { schedules: ScheduleSummary[]; next_cursor: string | null };

export async function listSchedules(
  { sql, onlyQueues: only }: ActionContext,
  { limit, cursor }: { readonly limit: number; readonly cursor?: string | undefined },
) {
  return await callValue<'list_schedules', SchedulePage>(sql, 'list_schedules', {
    limit,
    after: cursor ?? null,
    only,
  });
}

/** Returns a schedule. Throws `not_found` if it doesn't exist or the caller may not use its queue. */
export async function getAllowedSchedule(call: ActionContext, name: string): Promise<Schedule> {
  const schedule: Schedule | null = await callValue(call.sql, 'get_schedule', { name });
  if (schedule !== null && allowsQueue(call, schedule.queue)) return schedule;
  return await throwNotFound(call, 'schedule', name);
}

/**
 * Stores a schedule along with its next run time.
 *
 * We compute that time from our own clock, which may be ahead of the database's. If we think it is
 * 9:00:01 while the database says 8:59:59, we would skip the 9:00 run. So we also send the recent
 * runs, and the database picks the next one by its clock. If the clocks are even further apart, the
 * stored `decided_until` shows that, and we store the schedule again. A list can't do that.
 */
export async function storeSchedule<
  Fields extends { readonly cron: string; readonly time_zone: string },
>(
  { sql, clock, actor, changed, isInList }: ActionContext,
  schedule: Fields,
  options?: { readonly must_exist: true },
): Promise<Schedule> {
  const times = slotTimes(schedule.cron, schedule.time_zone);
  const now = clock.now();
  const recent = times.between(now - CLOCK_MARGIN_MS, now, CLOCK_MARGIN_MS / 60_000);
  const args = { schedule, recent_slots: recent.map((at) => new Date(at)), actor, ...options };
  const put = async (slot: number | null) => {
    const next_slot_at = slot === null ? null : new Date(slot).toISOString();
    return requireStored(await callValue(sql, 'put_schedule', { ...args, next_slot_at }));
  };
  const stored = await put(times.nextAfter(now));
  const next = times.nextAfter(Date.parse(stored.decided_until));
  const isLate =
    next !== null && stored.next_slot_at !== null && Date.parse(stored.next_slot_at) > next;
  const result = isLate && !isInList ? await put(next) : stored;
  await changed(wakeAtNextSlot(result));
  return result;
}

/** @throws {LeaseholdError} `not_found`, suggesting the closest matching name */
export async function setSchedulePaused(
  context: ActionContext,
  { name, paused }: { readonly name: string; readonly paused: boolean },
): Promise<Schedule> {
  if (context.onlyQueues !== undefined) await getAllowedSchedule(context, name);
  const stored: Schedule | null = await callValue(context.sql, 'set_schedule_paused', {
    name,
    paused,
    actor: context.actor,
    request_id: context.ids.uuidv7(),
    raise: context.isInList,
  });
  if (stored === null) return await throwNotFound(context, 'schedule', name);
  await context.changed(paused ? {} : wakeAtNextSlot(stored));
  return stored;
}

interface RunInput {
  readonly name: string;
  /** An ISO 8601 timestamp in the past. Default: now. */
  readonly at?: string | undefined;
  /** The new job's id. */
  readonly id?: string | undefined;
}

/**
 * Adds a schedule's job, for now or for a past time.
 *
 * @param check throws if the caller may not run this schedule
 * @throws {LeaseholdError} `not_found`, `job_id_conflict`, or `invalid_request` if the time is in the
 * future, or the job's definition rejects the payload
 */
export async function runSchedule(
  context: ActionContext,
  { name, at, id }: RunInput,
  check?: (schedule: Schedule) => Promise<void>,
): Promise<ScheduleRun> {
  const { sql, actor, handlers, ids } = context;
  const job_id = id ?? ids.uuidv7();
  // The database returns null if the schedule has changed since we read it.
  for (;;) {
    const schedule = await getAllowedSchedule(context, name);
    await check?.(schedule);
    const definition = handlers.definition(schedule.type);
    const run = await callValue<'run_schedule', ScheduleRun | null>(sql, 'run_schedule', {
      ...(definition
        ? await defineScheduledJob(definition, schedule)
        : { options: { lacks_definition: true } }),
      name,
      updated_at: schedule.updated_at,
      job_id,
      at,
      actor,
      request_id: ids.uuidv7(),
    }).catch((error: unknown) => {
      throw withoutListPath(error);
    });
    if (run === null) continue;
    // Wake the dispatcher too, because a debounced job is due later.
    await context.changed({ queues: [schedule.queue], dispatch: true });
    return run;
  }
}

/** Deletes a schedule. Returns false if there was no schedule with this name. */
export async function deleteSchedule(
  { sql, actor, changed, isInTransaction }: ActionContext,
  { name }: { readonly name: string },
): Promise<boolean> {
  // Outside of a transaction, the delete is retried after a lost response, and then can't tell
  // whether the schedule existed. So check that first.
  if (!isInTransaction && (await callValue(sql, 'get_schedule', { name })) === null) return false;
  const isDeleted = await callValue(sql, 'delete_schedule', { name, actor });
  if (isInTransaction && !isDeleted) return false;
  await changed({});
  return true;
}

function wakeAtNextSlot({ next_slot_at: nextSlotAt }: Schedule): Changed {
  return nextSlotAt === null ? {} : { runAt: [new Date(nextSlotAt)] };
}

/** Throws if another request has deleted the schedule since we read it. */
function requireStored(schedule: Schedule | null): Schedule {
  if (schedule !== null) return schedule;
  throw new LeaseholdError('not_found', 'The schedule was deleted in the meantime.');
}
