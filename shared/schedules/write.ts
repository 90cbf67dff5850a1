/**
 * Schedules that an app creates and deletes while it runs, such as one per customer. Each write is one statement, so it fits
 * into the app's transaction, and into a list of queries for Neon over HTTP.
 *
 * This file needs zod, so its callers load it on first use.
 */
import * as z from 'zod';

import type { Statement, TxOption } from '../database/adapters.ts';
import type { Changed } from '../jobs/changed.ts';
import { createNewJob } from '../jobs/enqueue.ts';
import type { AnyJob, JobInput } from '../jobs/enqueue.ts';
import { ENQUEUE_OPTIONS, toJobFields } from '../jobs/options.ts';
import type { EnqueueOptions, NewJob } from '../jobs/options.ts';
import { invalidRequest } from '../lib/errors.ts';
import { scheduleName } from '../lib/fields.ts';
import { valueAt } from '../lib/json.ts';
import { parseWith } from '../lib/parse.ts';
import { webClock } from '../lib/web-ports.ts';
import { scheduleRequest } from './request.ts';
import { slotTimes } from './slots.ts';

/** When a schedule adds its job. */
export interface ScheduleTimes {
  /** Minute, hour, day of the month, month and weekday, such as `'0 6 * * *'`. */
  readonly cron: string;
  /** IANA time zone of `cron`, such as `'Europe/Oslo'`. Default: `'UTC'`. */
  readonly timeZone?: string;
  /** Which missed runs to catch up on after an outage: none (`'skip'`), the `'latest'`, or `'all'`. Default: `'latest'`. */
  readonly missed?: 'skip' | 'latest' | 'all';
  /** The most jobs that `missed: 'all'` adds, 1 to 100. Default: 10. */
  readonly missedLimit?: number;
  /** With `'skip'`, a scheduled run is skipped if the schedule's previous job is still unfinished. Default: `'allow'`. */
  readonly overlap?: 'allow' | 'skip';
}

/** A whole schedule: its times, the payload of its jobs, and their options as for `enqueue`. */
export type ScheduleOptions<Input> = ScheduleTimes &
  Omit<EnqueueOptions, (typeof NOT_FOR_SCHEDULES)[number]> &
  ([Input] extends [undefined] ? { readonly payload?: Input } : { readonly payload: Input });

/** The payload's type is inferred from the job alone, so that a type error points at the invalid field. */
export type Upsert<Result, More = unknown> = <J extends AnyJob>(
  name: string,
  job: J,
  options: ScheduleOptions<JobInput<J>> & More,
) => Result;

/** What a handler can do with schedules. `jobs.schedules` describes both calls. */
export interface ScheduleWriter {
  /** Creates the schedule with this name, or replaces it. Throws `invalid_request` if the name belongs to another job type's schedule. */
  readonly upsert: Upsert<Promise<unknown>, TxOption>;
  /** Deletes the schedule with this name, if there is one. */
  readonly delete: (name: string, options?: TxOption) => Promise<unknown>;
}

/** A statement for the app's transaction, and the wake-ups that must follow the commit. */
export interface ScheduleWrite {
  readonly statement: Statement;
  readonly changed: Changed;
}

/**
 * Our clock may be ahead of the database's. A next slot that is too early does no harm: the dispatcher adds no job for it, and
 * stores the right one.
 */
const CLOCK_MARGIN_MS = 600_000;

/** @throws {LeaseholdError} as `parseSchedule` */
export async function prepareUpsert(
  actor: string,
  ...args: Parameters<typeof parseSchedule>
): Promise<ScheduleWrite> {
  const schedule = await parseSchedule(...args);
  const times = slotTimes(schedule.cron, schedule.time_zone);
  const slot = times.nextAfter(webClock.now() - CLOCK_MARGIN_MS);
  const runAt = slot === null ? [] : [new Date(slot)];
  return {
    statement: {
      text: `select leasehold.put_schedule($1::text::jsonb, $2::text::timestamptz, $3::text) is not null as stored`,
      values: [JSON.stringify(schedule), runAt[0]?.toISOString() ?? null, actor],
    },
    changed: { runAt },
  };
}

/** @throws {LeaseholdError} `invalid_request` for an invalid name */
export function prepareDelete(actor: string, name: string): ScheduleWrite {
  return {
    statement: {
      text: `select leasehold.delete_schedule($1::text, $2::text) as deleted`,
      values: [parseOptions(withName, { name }).name, actor],
    },
    changed: {},
  };
}

const withName = z.object({ name: scheduleName });
const namedRequest = scheduleRequest.extend(withName.shape);

/**
 * Checks the arguments of `upsert`, and returns what `leasehold.put_schedule` takes. The definition checks the payload as it
 * does for `enqueue`.
 *
 * @throws {LeaseholdError} `invalid_request` naming the option, or the field of the payload
 */
export async function parseSchedule(
  name: string,
  job: AnyJob,
  options: ScheduleTimes & { readonly payload?: unknown },
) {
  const { cron, timeZone = 'UTC', missed, missedLimit, overlap, payload, ...rest } = options;
  const unknown = Object.keys(rest).filter((key) => !JOB_OPTIONS.includes(key));
  if (unknown.length > 0)
    throw invalidRequest(
      unknown.map((path) => ({ path, message: 'is not an option of a schedule' })),
    );
  const newJob = await createNewJob(job, [payload, rest]);
  const shared = Object.entries(newJob).filter(([field]) => FROM_DEFINITION.includes(field));
  const schedule = parseOptions(namedRequest, {
    ...Object.fromEntries(shared),
    ...toJobFields(rest),
    payload: withoutDefaults(newJob),
    name,
    cron,
    time_zone: timeZone,
    missed,
    missed_limit: missedLimit,
    overlap,
  });
  return { ...schedule, from_code: false };
}

/** Keys and the other options are not stored: `fire.ts` asks the definition for each job, so a new deployment changes them. */
const FROM_DEFINITION = ['type', 'queue', 'priority', 'schema_version', 'payload_types'];

const NOT_FOR_SCHEDULES = ['id', 'delay', 'runAt', 'uniqueKey', 'debounce', 'expiresIn'] as const;
const JOB_OPTIONS = Object.keys(ENQUEUE_OPTIONS).filter(
  (name) => !NOT_FOR_SCHEDULES.some((other) => other === name),
);

/** Each job of a schedule gets defaults of its own, such as a new id or the current time. */
function withoutDefaults({ payload, defaults = [] }: NewJob): unknown {
  for (const { path } of defaults)
    Reflect.deleteProperty(valueAt(payload, path.slice(0, -1)) as object, String(path.at(-1)));
  return payload;
}

/**
 * Checks the input of a call with the schema of the HTTP API, and names each problem as the app's code names the option.
 *
 * @throws {LeaseholdError} `invalid_request`
 */
export function parseOptions<Schema extends z.ZodType>(
  schema: Schema,
  input: object,
): z.output<Schema> {
  const parsed = parseWith(schema, input);
  if (parsed.ok) return parsed.value;
  throw invalidRequest(
    parsed.problems.map(({ path, message }) => ({
      path: path
        .replace(/^(?:max|job)_/, '')
        .replaceAll(/_(\w)/g, (_, letter: string) => letter.toUpperCase()),
      message,
    })),
  );
}
