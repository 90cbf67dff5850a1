/**
 * Validates the schedules that an app creates and deletes at run time, such as one per customer.
 *
 * Callers load this file lazily, because it imports zod.
 */
import * as z from 'zod';

import type { TxOption } from '../database/adapters.ts';
import { createNewJob } from '../jobs/enqueue.ts';
import type { AnyJob, JobInput } from '../jobs/enqueue.ts';
import { ENQUEUE_OPTIONS, toJobFields } from '../jobs/options.ts';
import type { EnqueueOptions, NewJob } from '../jobs/options.ts';
import { invalidRequest } from '../lib/errors.ts';
import { scheduleName } from '../lib/fields.ts';
import { valueAt } from '../lib/json.ts';
import { parseWith } from '../lib/parse.ts';
import { scheduleRequest } from './request.ts';

/** The options that control when a schedule adds a job. */
export interface ScheduleTimes {
  /** A cron expression (minute, hour, day of the month, month, weekday), such as `'0 6 * * *'`. */
  readonly cron: string;
  /** The IANA time zone for `cron`, such as `'Europe/Oslo'`. Default: `'UTC'`. */
  readonly timeZone?: string;
  /** Which missed runs to catch up on after an outage: none (`'skip'`), the `'latest'`, or `'all'`. Default: `'latest'`. */
  readonly missed?: 'skip' | 'latest' | 'all';
  /** The maximum number of missed runs to catch up on with `missed: 'all'`, from 1 to 100. Default: 10. */
  readonly missedLimit?: number;
  /** With `'skip'`, a scheduled run is skipped if the schedule's previous job is still unfinished. Default: `'allow'`. */
  readonly overlap?: 'allow' | 'skip';
}

/** A schedule's options: when it runs, plus the payload and `enqueue` options for the jobs that it adds. */
export type ScheduleOptions<Input> = ScheduleTimes &
  Omit<EnqueueOptions, (typeof NOT_FOR_SCHEDULES)[number]> &
  ([Input] extends [undefined] ? { readonly payload?: Input } : { readonly payload: Input });

// The payload's type is inferred only from the job, so that type errors point at the invalid field.
/** Creates or replaces a schedule. */
export type Upsert<Result, More = unknown> = <J extends AnyJob>(
  name: string,
  job: J,
  options: ScheduleOptions<JobInput<J>> & More,
) => Result;

/** The schedule methods that are available in a handler. See `jobs.schedules` for details. */
export interface ScheduleWriter {
  /**
   * Creates or replaces the schedule with this name. Throws `invalid_request` if the name belongs to another job type's schedule.
   */
  readonly upsert: Upsert<Promise<unknown>, TxOption>;
  /**
   * Deletes the schedule with this name, if there is one.
   *
   * @throws {LeaseholdError} `invalid_request` if the name is invalid
   */
  readonly delete: (name: string, options?: TxOption) => Promise<unknown>;
}

const withName = z.object({ name: scheduleName });
const namedRequest = scheduleRequest.extend(withName.shape);

/** @throws {LeaseholdError} `invalid_request` */
export function parseName(name: string): { name: string } {
  return parseOptions(withName, { name });
}

/**
 * Validates the arguments to `upsert` and converts them for `leasehold.put_schedule`. The payload is validated against the job's
 * definition, just as in `enqueue`.
 *
 * @throws {LeaseholdError} `invalid_request`, identifying the invalid option or payload field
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
  const defined_tags = newJob.tags?.filter((tag) => !schedule.tags?.includes(tag)) ?? null;
  return { ...schedule, defined_tags, from_code: false };
}

/**
 * The fields that are copied from the job's definition when a schedule is saved. All other options, such as keys, are read from
 * the definition each time the schedule fires (`fire.ts`), so that a deploy can change them.
 */
const FROM_DEFINITION = ['type', 'queue', 'priority', 'schema_version', 'payload_types'];

const NOT_FOR_SCHEDULES = ['id', 'delay', 'runAt', 'uniqueKey', 'debounce', 'expiresIn'] as const;
const JOB_OPTIONS = Object.keys(ENQUEUE_OPTIONS).filter(
  (name) => !NOT_FOR_SCHEDULES.some((other) => other === name),
);

/** Strips schema defaults from the payload, so that each scheduled job gets fresh values, such as a new id or the current time. */
function withoutDefaults({ payload, defaults = [] }: NewJob): unknown {
  for (const { path } of defaults)
    Reflect.deleteProperty(valueAt(payload, path.slice(0, -1)) as object, String(path.at(-1)));
  return payload;
}

/**
 * Validates a call's input against the HTTP API's schema. Errors use the option names from app code, not the HTTP field names.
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
        .replace(/^job_/, '')
        .replaceAll(/_(\w)/g, (_, letter: string) => letter.toUpperCase()),
      message,
    })),
  );
}
