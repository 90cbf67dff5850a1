/**
 * Schedules: a cron expression in a time zone that adds a job at each of its times.
 *
 * Each such time is a slot. A row of `leasehold.schedules` holds the job to add, the next slot (`next_slot_at`), and the time up
 * to which all slots are handled (`decided_until`). Postgres cannot read cron expressions, so this code calculates the slots.
 *
 * 1. An operator stores a schedule over HTTP, or an app declares `cron` on a job, or calls
 *    `jobs.schedules.upsert` (`write.ts`).
 * 2. At `next_slot_at` the dispatcher wakes up and calls `fireSchedules`.
 * 3. `slots.ts` decides which slots since `decided_until` get a job. Slots during a pause get none, and the policy `missed`
 *    decides about slots that an outage has missed.
 * 4. `leasehold.fire_schedule` adds the jobs and moves both times, in one transaction. It changes nothing if `decided_until` has
 *    moved meanwhile, so each slot adds exactly one job.
 *
 * A schedule that cannot add its job is quarantined and retried later. The other schedules continue, and the API shows the
 * reason in `failure`.
 */
import { callSql, callValue } from '../database/call-sql.ts';
import { applyDefinition } from '../jobs/payload.ts';
import type { PayloadRules } from '../jobs/payload.ts';
import { inParallel } from '../lib/async.ts';
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import type { Logger, Random, Sql } from '../lib/ports.ts';
import type { Schedule, ScheduleSummary } from './schemas.ts';
import { slotJobId, slotsToFire, slotTimes, withEarlierCrons } from './slots.ts';
import type { EarlierCron, SchedulePause } from './slots.ts';

/** Schedules that a tick reads at a time, and the number of reads per tick. */
const MAX_TICK_SCHEDULES = 100;
const MAX_TICK_READS = 5;
/** Schedules that a tick handles at the same time. Workers allow six open connections. */
const MAX_CONCURRENT_FIRINGS = 5;

/** Id collisions only happen on purpose. Retry a few times with new ids. */
const MAX_ID_ROUNDS = 3;

/** SQLSTATE classes that mean invalid data: data exception, integrity violation, program limit exceeded. */
const DATA_ERROR_CLASSES = ['22', '23', '54'];

type Definition = { readonly type: string; readonly '~options': PayloadRules };

interface FireDeps {
  readonly sql: Sql;
  readonly random: Random;
  readonly log: Logger;
  readonly handlers: { definition(type: string): Definition | undefined };
}

/** What one tick did with schedules. */
export interface SchedulesReport {
  /** Schedules whose due slots this tick has handled. */
  readonly decided: number;
  readonly jobs: number;
  /** Schedules that another tick has handled, or that were paused, changed or deleted meanwhile. */
  readonly elsewhere: number;
  /** Schedules that failed. Their slots are still open, and the log names each one. */
  readonly failed: number;
}

/** A row of `leasehold.due_schedules`. */
export type DueSchedule = {
  /** With the pauses and the replaced expressions that are not handled yet, oldest first. */
  readonly schedule: ScheduleSummary & {
    readonly pauses: readonly SchedulePause[];
    readonly earlier_crons: readonly EarlierCron[];
  };
  /** By the database clock. */
  readonly now: Date;
};

/**
 * Creates the jobs of all schedules whose time has come: exactly one job per slot. Each schedule has its own transaction, so a
 * tick that is cut off leaves only whole schedules for the next tick. Ticks that overlap share the work: they start at
 * different schedules and skip those that are done. What is left stays due, so the dispatcher comes back for it.
 *
 * @param signal stops between two schedules
 * @throws {Error} when the query for due schedules fails
 */
export async function fireSchedules(
  deps: FireDeps,
  signal?: AbortSignal,
): Promise<SchedulesReport> {
  const { sql, log, random } = deps;
  const report = { decided: 0, jobs: 0, elsewhere: 0, failed: 0 };
  let quarantined = 0;
  const fire = async (one: DueSchedule) => {
    signal?.throwIfAborted();
    try {
      const jobs = await fireOne(deps, one);
      report[jobs === null ? 'elsewhere' : 'decided'] += 1;
      report.jobs += jobs ?? 0;
    } catch (error) {
      log.error('schedule_failed', { schedule: one.schedule.name, ...errorFields(error) });
      if (!isFaultOfSchedule(error) || !(await tryQuarantine(sql, one, error))) throw error;
      quarantined += 1;
    }
  };
  for (let read = 0; read < MAX_TICK_READS; read += 1) {
    signal?.throwIfAborted();
    const due: DueSchedule[] = await callSql(sql, 'due_schedules', { limit: MAX_TICK_SCHEDULES });
    const fired = await inParallel(rotated(due, random.next()), MAX_CONCURRENT_FIRINGS, fire);
    report.failed = quarantined + fired.rejected;
    // A short page is the last one. If nothing succeeded, the next page would be the same.
    if (due.length < MAX_TICK_SCHEDULES || fired.fulfilled === 0) break;
  }
  signal?.throwIfAborted();
  if (report.decided + report.elsewhere + report.failed > 0) log.info('schedules_fired', report);
  return report;
}

/** Whether only this schedule fails. False for a lost connection, a lock, a missing privilege or a missing migration. */
function isFaultOfSchedule(error: unknown): boolean {
  if (!(error instanceof LeaseholdError)) return true;
  const { code, sqlState = '' } = error;
  if (code === 'database_error') {
    return DATA_ERROR_CLASSES.some((prefix) => sqlState.startsWith(prefix));
  }
  return code !== 'database_unavailable' && code !== 'schema_mismatch';
}

/** Quarantines the schedule until its next attempt; `next_wake` returns that time. False: the database rejected it. */
async function tryQuarantine(
  sql: Sql,
  { schedule }: DueSchedule,
  error: unknown,
): Promise<boolean> {
  const isKnown = error instanceof LeaseholdError;
  const done = callValue(sql, 'quarantine_schedule', {
    name: schedule.name,
    decided_until: schedule.decided_until,
    sqlstate: (isKnown ? error.sqlState : undefined) ?? 'XX000',
    message: isKnown
      ? error.message.replace('jobs[0].', '')
      : 'An unexpected error occurred. See "schedule_failed" in the log.',
  });
  return await done.then(
    () => true,
    () => false,
  );
}

/** @returns the number of new jobs, or null when the schedule was handled, paused or deleted meanwhile */
async function fireOne(
  { sql, log, handlers }: FireDeps,
  { schedule, now }: DueSchedule,
): Promise<number | null> {
  const times = slotTimes(schedule.cron, schedule.time_zone);
  const { decided_until, earlier_crons } = schedule;
  const since = earlier_crons[0]?.after ?? decided_until;
  const pastTimes = withEarlierCrons(times, Date.parse(decided_until), earlier_crons);
  const { slots, dropped } = slotsToFire(pastTimes, {
    decidedUntil: Date.parse(since),
    now: now.getTime(),
    missed: schedule.missed,
    missedLimit: schedule.missed_limit,
    pauses: schedule.pauses,
  });
  const jobs = await fireWithFreshIds(
    sql,
    { schedule, now },
    slots,
    times.nextAfter(now.getTime()),
    await defaultsPerJob(sql, handlers.definition(schedule.type), schedule.name, slots.length),
  );
  if (jobs !== null && dropped) {
    log.warn('schedule_slots_missed', {
      schedule: schedule.name,
      policy: schedule.missed,
      since,
      paused: schedule.pauses.length > 0,
    });
  }
  return jobs;
}

/**
 * Applies the definition once per job, so that each has its own defaults and keys. If the payload no longer fits, the job is added
 * all the same: other code may know it, and otherwise its attempt shows the problem to people.
 */
async function defaultsPerJob(
  sql: Sql,
  definition: Definition | undefined,
  name: string,
  jobs: number,
) {
  if (definition === undefined || jobs === 0) return [];
  const stored: Schedule | null = await callValue(sql, 'get_schedule', { name });
  if (stored?.type !== definition.type) return [];
  const job = { ...stored, schema_version: stored.schema_version ?? 1 };
  const checks = Array.from({ length: jobs }, () => applyDefinition(definition, job));
  return (await Promise.allSettled(checks)).map((check) => {
    if (check.status === 'rejected') return {};
    const { defaults, payload_types } = check.value;
    // Each slot has the same payload. With the definition's unique key, only the first one would get a job.
    const { unique_key: _uniqueKey, ...options } = check.value.options;
    // A default may be a date.
    return { defaults, options: { ...options, payload_types }, updated_at: stored.updated_at };
  });
}

async function fireWithFreshIds(
  sql: Sql,
  { schedule, now }: DueSchedule,
  slots: readonly number[],
  next: number | null,
  defaults: Awaited<ReturnType<typeof defaultsPerJob>>,
): Promise<number | null> {
  for (let round = 0; ; round += 1) {
    const withIds = slots.map(async (slot, index) => ({
      ...defaults[index],
      at: new Date(slot).toISOString(),
      job_id: await slotJobId({ schedule: schedule.name, slot, now: now.getTime(), round }),
    }));
    try {
      return await callValue(sql, 'fire_schedule', {
        name: schedule.name,
        decided_until: schedule.decided_until,
        slots: await Promise.all(withIds),
        until: now.toISOString(),
        next_slot_at: next === null ? null : new Date(next).toISOString(),
      });
    } catch (error) {
      const isTaken = error instanceof LeaseholdError && error.code === 'job_id_conflict';
      if (!isTaken || round + 1 >= MAX_ID_ROUNDS) throw error;
    }
  }
}

/** Starts the list at another index, so that two parallel ticks begin with different schedules. */
function rotated<Item>(items: readonly Item[], start: number): readonly Item[] {
  const at = Math.floor(start * items.length);
  return [...items.slice(at), ...items.slice(0, at)];
}
