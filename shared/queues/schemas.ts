/** The HTTP API's schemas for queue settings and queue state. See `shared/api/queues.ts` for an overview. */
import * as z from 'zod';

import { PROBLEM_CAUSES, PROBLEM_KINDS } from '../health/problems.ts';
import { waitReason } from '../jobs/schemas.ts';
import { JOB_STATES } from '../jobs/states.ts';
import {
  cappedCount,
  count,
  instantText,
  integer,
  named,
  nextCursor,
  oneOf,
  openEnum,
  textForPeople,
  uuidText,
} from '../lib/fields.ts';
import { MAX_REASON_CHARS } from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import { DELIVERIES, listSettings } from './settings.ts';
import type { QueueSettings, SettingRule } from './settings.ts';

/** The settings to update. Omitted settings keep their current values, and null removes a limit. */
export const queueSettings = named(
  'QueueSettings',
  z.strictObject(
    Object.fromEntries(
      listSettings().map(({ name, rule }) => [name, toField(rule).optional()]),
    ) as {
      [Name in keyof QueueSettings]-?: z.ZodOptional<
        z.ZodType<QueueSettings[Name], QueueSettings[Name]>
      >;
    },
    stating('must be an object of settings'),
  ),
);

function toField(rule: SettingRule): z.ZodType {
  if (rule.fraction && 'range' in rule) {
    const [least, most] = rule.range;
    const text = `must be a number from ${least} to ${most}`;
    return z.number(stating(text)).min(least, text).max(most, text);
  }
  const field = 'words' in rule ? oneOf(rule.words) : integer(...rule.range);
  return rule.nullable ? field.nullable() : field;
}

const paused = z
  .object({ since: instantText, by: z.string(), reason: z.string().nullable() })
  .nullable();

const queueFields = {
  name: z.string(),
  /** How long a lease lasts, from 1 to 3,600 seconds. Default: 30. */
  lease_seconds: count,
  /** How long an attempt may run, even if it keeps sending heartbeats. From 1 to 86,400 seconds. Default: 900. */
  timeout_seconds: count,
  /** How many attempts a job gets, regardless of why they fail, from 1 to 100. A change only affects new jobs. Default: 15. */
  max_attempts: count,
  /**
   * How many times a job may fail with an unclassified error (class `unknown`). It equals `max_attempts` unless the queue sets a
   * lower limit.
   */
  max_errors: count,
  /** A job stops retrying after this many expired leases (1 to 100). If null, only `max_attempts` applies. */
  max_crashes: count.nullable(),
  /**
   * The backoff before the first retry, from 0 to 30 days. Default: 30,000 ms. With that default, if 1,000 jobs fail together, at
   * most 6% of them are retried in the same second.
   */
  backoff_initial_ms: count,
  /** The maximum backoff, from 0 to 30 days. Default: 3,600,000 ms. */
  backoff_max_ms: count,
  /** The factor by which the backoff grows with each retry, from 1 to 100. Default: 2. */
  backoff_factor: z.number(),
  /** The fraction of each backoff that is randomized, from 0 to 1. Default: 1. */
  backoff_jitter: z.number(),
  /** How long a job may be retried, counted from when it first became due, or from its last finished step. From 1 second to 10 years. Default: 7 days. */
  retry_for_seconds: count,
  /** A job is late if it is still unfinished this long after it first became due. From 1 second to 10 years, or null. */
  sla_seconds: count.nullable(),
  /** Queues with a higher weight are served more often. From 1 to 100. Default: 1. */
  weight: count,
  /** How many jobs may run concurrently (1 to 10,000), or null for no limit. */
  concurrency: count.nullable(),
  /** How many jobs may start per interval (1 to 10,000), or null for no limit. */
  rate_limit_units: count.nullable(),
  /** The rate limit's interval, from 100 ms to 1 day. Default: 1 minute. */
  rate_limit_per_ms: count,
  /**
   * With `ordered` (the default), a job blocks later jobs with the same ordering key until it ends. With `fair`, a job only
   * blocks later jobs while it is due or running itself.
   */
  key_mode: openEnum(['ordered', 'fair']),
  /** How many jobs per ordering key may be in progress, from 1 to 100. The default of 1 keeps them in strict order. */
  key_concurrency: count,
  /** Whether a dead job blocks later jobs with the same ordering key. Default: `block`. */
  key_after_death: openEnum(['block', 'continue']),
  /** Whether a job that runs out of attempts becomes `dead` (the default) or is escalated to a person. */
  on_exhausted: openEnum(['dead', 'escalate']),
  /** If `on_exhausted` is `escalate`, a job is handed to a person after this many failed attempts (1 to 100). Default: 3. */
  escalate_after: count,
  /** How many times a job may be snoozed. Default: 1,000. */
  max_snoozes: count,
  /** Whether jobs are run by the app's handlers or by pull workers. Default: `handler`. */
  delivery: openEnum(DELIVERIES),
  /** How long finished jobs are kept, from 1 to 3,650 days. Default: 7. */
  retention_days: count,
  /** How long dead jobs are kept, from 1 to 3,650 days. If null (the default), they are kept forever. */
  dead_retention_days: count.nullable(),
  paused,
  created_at: instantText,
};

/** A queue's settings, and whether it is paused. */
export const queueDocument = named('Queue', z.object(queueFields));

/** The queue after a pause or resume. `changed` is false if it was already in the requested state. */
export const switchedQueue = named(
  'SwitchedQueue',
  z.object({ ...queueFields, changed: z.boolean() }),
);

export const queuePage = named(
  'QueuePage',
  z.object({ queues: z.array(queueDocument), next_cursor: nextCursor }),
);

/** The body of a request to pause or resume a queue, with an optional reason. */
export const pauseRequest = named(
  'PauseRequest',
  z.strictObject(
    { reason: textForPeople(1, MAX_REASON_CHARS).optional() },
    stating('must be an object; "reason" is optional'),
  ),
);

/** The ordering keys that have waiting jobs, each with the job that is blocking it. */
export const blockedKeyPage = named(
  'BlockedKeys',
  z.object({
    keys: z.array(
      z.object({
        ordering_key: z.string(),
        waiting: count,
        blocked_by: uuidText.nullable(),
        blocked_by_state: openEnum(JOB_STATES).nullable(),
      }),
    ),
    next_cursor: nextCursor,
  }),
);

export type QueueDocument = z.infer<typeof queueDocument>;
export type SwitchedQueue = z.infer<typeof switchedQueue>;
export type BlockedKeys = z.infer<typeof blockedKeyPage>;

const boardTask = z.object({
  id: uuidText,
  type: z.string(),
  state: openEnum(JOB_STATES),
  /** The first 120 characters of the payload's `title` or `subject`. */
  title: z.string().nullable(),
  /** As in a list of jobs, but null if the task has a title. */
  payload_preview: z.string().nullable(),
  /** When the task got its state, or when it will be due. Null if it waits without a time limit. */
  at: instantText.nullable(),
  /** Who holds the task, or who completed it. */
  by: z.string().nullable(),
  /** The start of its holder's progress, or of the error or question that stopped it. */
  text: z.string().nullable(),
  /** Only waiting tasks have these two fields. A parked task waits for an earlier task with the same key. */
  priority: z.string().optional(),
  is_parked: z.boolean().optional(),
});

/** The first tasks of a pull queue. See `migrations/routines/stats/boards.sql`. */
const board = z.object({
  waiting: z.array(boardTask),
  in_progress: z.array(boardTask),
  needs_person: z.array(boardTask),
  done: z.array(boardTask),
  /** The tasks that succeeded in the last 7 days. */
  done_count: cappedCount,
});

const queueOverview = z.object({
  name: z.string(),
  /** Null if the queue has jobs but no row in `leasehold.queues`. */
  created_at: instantText.nullable(),
  paused,
  delivery: openEnum(DELIVERIES),
  concurrency: count.nullable(),
  queued: cappedCount.describe('is the sum of `due`, `parked` and `expired`'),
  /** Jobs that can start now. */
  due: cappedCount,
  scheduled: cappedCount,
  waiting: cappedCount,
  delayed_by: z
    .record(z.string(), cappedCount)
    .describe('splits `scheduled` and `waiting` by `waiting_for`'),
  retrying: cappedCount,
  /** Jobs that are waiting for an earlier job with the same ordering key. */
  parked: cappedCount,
  running: cappedCount,
  /** Running jobs with less than a third of their lease left, which means that their workers have missed heartbeats. */
  leases_close_to_expiry: cappedCount,
  /** Jobs whose lease has expired, so another worker can claim them. */
  expired: cappedCount,
  dead: cappedCount,
  escalated: cappedCount,
  wait_reason: waitReason.nullable(),
  oldest_job: z.object({ id: uuidText, since: instantText }).nullable().meta({
    description:
      'is the unfinished job that was due first, excluding dead jobs. A long queue is sampled at both ends',
  }),
  oldest_due_at: instantText.nullable(),
  next_due_at: instantText.nullable().meta({ description: 'is null if a job is already due' }),
  oldest_expired_at: instantText.nullable(),
  oldest_dead_at: instantText.nullable(),
  oldest_escalated_at: instantText.nullable(),
  /** Only pull queues have a board. */
  board: board.optional(),
});

const problem = cappedCount.extend({
  kind: openEnum(PROBLEM_KINDS),
  severity: z
    .enum(['warning', 'critical'])
    .describe('is critical if most work is failing or stalled, or a declared deadline was missed'),
  queue: z.string().nullable().meta({ description: 'is null for the relay' }),
  since: instantText,
  cause: openEnum(PROBLEM_CAUSES).optional(),
  total: count
    .optional()
    .meta({ description: 'is the number of outcomes, of which `count` were bad' }),
  step: z.string().optional(),
  limit: z.string().optional().describe('is the limit whose wait list is growing or stalled'),
  key: z.string().optional(),
  keys: count
    .optional()
    .meta({ description: 'counts the keys whose jobs are all failing; `key` is one of them' }),
  errors: z
    .array(z.number())
    .optional()
    .meta({ description: 'has a hash of each group of errors among the newest dead jobs' }),
  type: z.string().optional(),
  owner: z.string().optional().describe('is the app that owns `type`, in a conflict with `app`'),
  app: z.string().optional(),
  environment: z.string().optional().describe('is that of the database that was copied'),
  permission: z.string().optional().describe('is one that the host has denied the app'),
  error_code: z.string().optional(),
  error_message: z.string().optional().describe('says why an outbox event was not published'),
  version: z.string().optional(),
  schedule: z.string().optional(),
  error: z.string().optional(),
  job_id: uuidText.optional(),
});

/** The state of all queues, starting with the queue whose jobs have been waiting longest. */
export const overview = named(
  'Overview',
  z.object({
    at: instantText,
    problems: z.array(problem).meta({ description: 'lists what is wrong, the worst first' }),
    check_at: instantText.nullable().meta({
      description: 'is the next time that `problems` could change without any new activity',
    }),
    queues: z.array(queueOverview),
    /** The number of queues omitted from the response. */
    left_out: count,
    retrying_events: cappedCount.meta({
      description: "counts the outbox's events that have failed and will be sent again",
    }),
  }),
);

export type Overview = z.infer<typeof overview>;
export type Board = z.infer<typeof board>;
export type BoardTask = z.infer<typeof boardTask>;
export type QueueOverview = z.infer<typeof queueOverview>;
