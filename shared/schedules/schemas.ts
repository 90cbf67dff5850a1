/** A stored schedule, as the database returns it. */
import * as z from 'zod';

import { PRIORITIES } from '../jobs/options.ts';
import { shownJobOptions } from '../jobs/schemas.ts';
import {
  anyJson,
  anyObject,
  count,
  instantText,
  named,
  openEnum,
  uuidText,
} from '../lib/fields.ts';
import { MISSED_POLICIES, OVERLAP_POLICIES } from './slots.ts';

const summaryFields = {
  name: z.string(),
  /** A cron expression with five fields. */
  cron: z.string(),
  /** An IANA time zone. */
  time_zone: z.string(),
  queue: z.string(),
  type: z.string(),
  /** If this or any of the following job options is null, it falls back to the job's definition, and then to the usual default. */
  priority: z.enum(PRIORITIES).nullable(),
  max_attempts: count.nullable(),
  ...shownJobOptions,
  schema_version: count.nullable(),
  ordering_key: z.string().nullable(),
  dedup_key: z.string().nullable(),
  on_duplicate: openEnum(['return', 'replace']).nullable(),
  unique_key: z.string().nullable(),
  debounce_key: z.string().nullable(),
  debounce_seconds: z.number().nullable(),
  max_wait_seconds: z.number().nullable(),
  expires_in_seconds: z.number().nullable(),
  tags: z.array(z.string()).nullable(),
  missed: openEnum(MISSED_POLICIES),
  missed_limit: count,
  overlap: openEnum(OVERLAP_POLICIES),
  paused: z.boolean(),
  /** Why the schedule failed to add its latest job, or null if it didn't fail. */
  failure: z
    .object({ message: z.string(), since: instantText, failures: count, retry_at: instantText })
    .nullable(),
  next_slot_at: instantText.nullable(),
  /** All scheduled runs up to this time have been handled. */
  decided_until: instantText,
  last_job_id: uuidText.nullable(),
  created_at: instantText,
  created_by: z.string(),
  /** True if the schedule was created by a job's `cron` option in the app's code. */
  from_code: z.boolean(),
  updated_at: instantText,
};

/** A schedule as it appears in lists. The payload and headers are omitted, because they may be large. */
export const scheduleSummary = named('ScheduleSummary', z.object(summaryFields));

/**
 * A schedule with its upcoming run times. `next_slots` is empty if the schedule is paused, or if this version can't parse its
 * cron expression or time zone.
 */
export const schedule = named(
  'Schedule',
  z.object({
    ...summaryFields,
    payload: anyJson,
    payload_types: anyJson,
    headers: anyObject.nullable(),
    next_slots: z.array(instantText),
  }),
);

export type ScheduleSummary = z.infer<typeof scheduleSummary>;
export type ScheduleAnswer = z.infer<typeof schedule>;
/** A schedule as the database stores it. */
export type Schedule = Omit<ScheduleAnswer, 'next_slots'>;

/** The result of running a schedule on request. */
export const scheduleRun = named(
  'ScheduleRun',
  z.object({
    id: uuidText.describe("is the job's id"),
    outcome: z
      .enum(['created', 'exists', 'duplicate'])
      .describe(
        'is `exists` if this time or this `id` already has a job, or `duplicate` if another job has the same key. Then nothing was added',
      ),
  }),
);

export type ScheduleRun = z.infer<typeof scheduleRun>;
