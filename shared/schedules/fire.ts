/**
 * A schedule is a cron expression and a time zone. It adds a job every time the expression matches.
 *
 * Each scheduled time is called a slot. A row in `leasehold.schedules` holds the job to add, the next slot (`next_slot_at`), and
 * the time up to which all slots have been handled (`decided_until`). Postgres can't parse cron expressions, so the slots are
 * computed in TypeScript.
 *
 * 1. A schedule is created through the HTTP API, a job's `cron` option, or `jobs.schedules.upsert` (`write.ts`).
 * 2. At `next_slot_at` the dispatcher wakes up and calls `fireSchedules`.
 * 3. `slots.ts` decides which slots since `decided_until` get a job. Slots that fell during a pause are skipped. Slots that were
 *    missed during an outage follow the schedule's `missed` policy.
 * 4. `leasehold.fire_schedule` adds the jobs and advances both timestamps in one transaction. It is a no-op if `decided_until`
 *    has changed in the meantime, so each slot adds exactly one job.
 *
 * If a schedule fails to add its job, it is quarantined and retried later. Other schedules are unaffected, and the API shows the
 * reason in `failure`.
 */
import { callSql, callValue } from '../database/call-sql.ts';
import { hasFault } from '../database/errors.ts';
import { applyDefinition } from '../jobs/payload.ts';
import type { PayloadRules } from '../jobs/payload.ts';
import { inParallel } from '../lib/async.ts';
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import type { Logger, Random, Sql } from '../lib/ports.ts';
import { getAbbreviatedZone } from './cron.ts';
import type { Schedule, ScheduleSummary } from './schemas.ts';
import { slotJobId, slotsToFire, slotTimes, withEarlierCrons } from './slots.ts';
import type { EarlierCron, SchedulePause } from './slots.ts';

/** How many schedules a tick reads per query, and how many such queries it may run. */
const MAX_TICK_SCHEDULES = 100;
const MAX_TICK_READS = 5;
/** How many schedules a tick fires concurrently. This stays below the six open connections that Cloudflare Workers allow. */
const MAX_CONCURRENT_FIRINGS = 5;

/**
 * If a schedule's new job gets an id that is already taken, we try again with fresh ids, up to this many tries in total. A few
 * are enough, because ids only collide if someone reuses one deliberately.
 */
const MAX_ID_ROUNDS = 3;

type Definition = { readonly type: string; readonly '~options': PayloadRules };

interface FireDeps {
  readonly sql: Sql;
  readonly random: Random;
  readonly log: Logger;
  readonly handlers: { definition(type: string): Definition | undefined };
}

/** A summary of the schedules that one tick processed. */
export interface SchedulesReport {
  /** The number of due schedules that this tick processed. */
  readonly decided: number;
  readonly jobs: number;
  /** The number of schedules that another tick handled first, or that were paused, changed or deleted in the meantime. */
  readonly elsewhere: number;
  /** The number of schedules that failed to fire. Each failure is logged, and the schedule's due runs are left for a later tick. */
  readonly failed: number;
}

/** A row of `leasehold.due_schedules`. */
export type DueSchedule = {
  /**
   * The schedule. It may have been paused, or had its cron expression changed, since it was last processed. `pauses` and
   * `earlier_crons` list those changes, oldest first.
   */
  readonly schedule: ScheduleSummary & {
    readonly pauses: readonly SchedulePause[];
    readonly earlier_crons: readonly EarlierCron[];
  };
  /** The current time according to the database. */
  readonly now: Date;
};

/**
 * Fires all due schedules, adding exactly one job per scheduled time. Each schedule fires in a separate transaction, so an
 * interrupted tick never leaves a schedule half done. Overlapping ticks share the work by starting at different schedules and
 * skipping any that have already fired. Schedules that this call doesn't get to stay due, so the dispatcher picks them up later.
 *
 * @param signal aborts the run before the next schedule fires
 * @throws {Error} if the query for due schedules fails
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
    // Stop if this was the last page. Also stop if every schedule failed, because the next query would return the same page.
    if (due.length < MAX_TICK_SCHEDULES || fired.fulfilled === 0) break;
  }
  signal?.throwIfAborted();
  if (report.decided + report.elsewhere + report.failed > 0) log.info('schedules_fired', report);
  return report;
}

/**
 * Whether the error is specific to this schedule. False for a lost connection, a lock conflict, a missing privilege or a missing
 * migration.
 */
function isFaultOfSchedule(error: unknown): boolean {
  return !(error instanceof LeaseholdError) || hasFault(error, 'caller');
}

/**
 * Records that the schedule failed to fire, and suspends it until its retry time. The dispatcher gets that time from `next_wake`.
 * Returns false if the failure couldn't be recorded.
 */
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

/** @returns the number of jobs added, or null if the schedule was fired, paused or deleted in the meantime */
async function fireOne(
  { sql, log, handlers }: FireDeps,
  { schedule, now }: DueSchedule,
): Promise<number | null> {
  const times = slotTimes(schedule.cron, schedule.time_zone);
  const { decided_until, earlier_crons, time_zone } = schedule;
  const means = getAbbreviatedZone(time_zone);
  if (means) log.warn('schedule_zone_abbreviated', { schedule: schedule.name, time_zone, means });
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
 * Computes the defaults and keys for the jobs that a schedule is about to add. They are computed once per job, so that each job
 * gets fresh values.
 * If the payload no longer matches the schema, we still add the job, because another deployed version may accept the payload. If
 * none does, the job fails, which makes the problem visible.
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
  const checks = Array.from({ length: jobs }, () => defineScheduledJob(definition, stored));
  return (await Promise.allSettled(checks)).map((check) =>
    check.status === 'rejected' ? {} : { ...check.value, updated_at: stored.updated_at },
  );
}

/**
 * Returns the defaults and options that a definition gives to one job of a schedule.
 *
 * @throws {LeaseholdError} `invalid_request` in the same cases as `applyDefinition`
 */
export async function defineScheduledJob(definition: Definition, schedule: Schedule) {
  const job = { ...schedule, schema_version: schedule.schema_version ?? 1 };
  const { defaults, payload_types, options: all } = await applyDefinition(definition, job);
  // Drop the definition's unique key. All of a schedule's jobs have the same payload, so they would all get the same key, and
  // only the first job would ever be added.
  const { unique_key: _uniqueKey, ...options } = all;
  // Include the new `payload_types`, because a default value may be a `Date`.
  return { defaults, options: { ...options, payload_types } };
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

/** Rotates the list, so that concurrent ticks start with different schedules. */
function rotated<Item>(items: readonly Item[], start: number): readonly Item[] {
  const at = Math.floor(start * items.length);
  return [...items.slice(at), ...items.slice(0, at)];
}
