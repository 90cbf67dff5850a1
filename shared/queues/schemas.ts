/** The settings and the state of queues, as the API accepts and returns them. See `shared/api/queues.ts` for an overview. */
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

/** Settings that are left out keep their value. Null removes a limit. */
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
  /** 1 to 3,600; default 30. */
  lease_seconds: count,
  /** 1 to 86,400; default 900. An attempt cannot run longer, even if it sends heartbeats. */
  timeout_seconds: count,
  /** 1 to 100 attempts, whatever the error; default 15. A change applies to jobs that are added later. */
  max_attempts: count,
  /** The same as `max_attempts`, unless the queue has a smaller number for failures of the class `unknown`. */
  max_errors: count,
  /** 1 to 100 expired leases until a job stops, or null if only `max_attempts` limits them. */
  max_crashes: count.nullable(),
  /** 0 to 30 days; default 30,000. Then at most 6 % of a thousand jobs that fail together are retried in the same second. */
  backoff_initial_ms: count,
  /** 0 to 30 days; default 3,600,000. */
  backoff_max_ms: count,
  /** The share of each pause that is random, 0 to 1; default 1. */
  backoff_factor: z.number(),
  backoff_jitter: z.number(),
  /** 1 s to 10 years; default 7 days. No retry starts later than this after the first due time. */
  retry_for_seconds: count,
  /** 1 s to 10 years, or null. A job is late if it has not ended this long after it was first due. */
  sla_seconds: count.nullable(),
  /** 1 to 100; default 1. A queue with a higher weight is served more often. */
  weight: count,
  /** 1 to 10,000 jobs that run at the same time, or null for no limit. */
  concurrency: count.nullable(),
  /** 1 to 10,000 jobs that start per interval, or null for no limit. */
  rate_limit_units: count.nullable(),
  /** 100 ms to 1 day; default 1 minute. */
  rate_limit_per_ms: count,
  /** `ordered`, the default: a job holds up the later jobs of its ordering key until it has ended. `fair`: only while it is due or runs. */
  key_mode: openEnum(['ordered', 'fair']),
  /** 1 to 100 jobs per ordering key that may be started and unfinished; 1, the default, keeps strict order. */
  key_concurrency: count,
  /** Whether a dead job blocks the later jobs of its ordering key; default `block`. */
  key_after_death: openEnum(['block', 'continue']),
  /** What happens to a job without attempts left: it is `dead` (default), or it needs a person. */
  on_exhausted: openEnum(['dead', 'escalate']),
  /** 1 to 100; default 3. After this many failed attempts a job needs a person, if `on_exhausted` is `escalate`. */
  escalate_after: count,
  /** How often one job may be snoozed; default 1,000. */
  max_snoozes: count,
  /** How the jobs reach their code; default `handler`. */
  delivery: openEnum(DELIVERIES),
  /** How long finished jobs are kept, 1 to 3,650 days; default 7. */
  retention_days: count,
  /** How long dead jobs are kept, 1 to 3,650 days; null, the default, keeps them. */
  dead_retention_days: count.nullable(),
  paused,
  created_at: instantText,
};

/** The settings of one queue, and whether it is paused. */
export const queueDocument = named('Queue', z.object(queueFields));

/** The queue after a pause or resume. `changed` is false when it was in that state already. */
export const switchedQueue = named(
  'SwitchedQueue',
  z.object({ ...queueFields, changed: z.boolean() }),
);

export const queuePage = named(
  'QueuePage',
  z.object({ queues: z.array(queueDocument), next_cursor: nextCursor }),
);

/** Why a queue is paused or resumed. */
export const pauseRequest = named(
  'PauseRequest',
  z.strictObject(
    { reason: textForPeople(1, MAX_REASON_CHARS).optional() },
    stating('must be an object; "reason" is optional'),
  ),
);

/** Ordering keys with waiting jobs, and the job that they wait for. */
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

const queueOverview = z.object({
  name: z.string(),
  /** Null if only its jobs exist, and no row of the queue. */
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
  /** Jobs that wait for an earlier job of their ordering key. */
  parked: cappedCount,
  running: cappedCount,
  /** Running jobs with less than a third of their lease left. Their workers have missed heartbeats. */
  leases_close_to_expiry: cappedCount,
  /** Jobs whose lease has expired. Another worker can take them. */
  expired: cappedCount,
  dead: cappedCount,
  escalated: cappedCount,
  wait_reason: waitReason.nullable(),
  oldest_job: z.object({ id: uuidText, since: instantText }).nullable().meta({
    description:
      'is the unfinished job that was due first, apart from dead ones. A long queue is sampled at both ends',
  }),
  oldest_due_at: instantText.nullable(),
  next_due_at: instantText.nullable().meta({ description: 'is null while a job is due already' }),
  oldest_expired_at: instantText.nullable(),
  oldest_dead_at: instantText.nullable(),
  oldest_escalated_at: instantText.nullable(),
});

const problem = cappedCount.extend({
  kind: openEnum(PROBLEM_KINDS),
  severity: z
    .enum(['warning', 'critical'])
    .describe('is critical if most work fails or stands still, or a declared time is missed'),
  queue: z.string().nullable().meta({ description: 'is null for the relay' }),
  since: instantText,
  cause: openEnum(PROBLEM_CAUSES).optional(),
  total: count
    .optional()
    .meta({ description: 'is the number of outcomes, of which `count` were bad' }),
  step: z.string().optional(),
  limit: z.string().optional().describe('names a limit whose wait list grows or does not move'),
  key: z.string().optional(),
  keys: count
    .optional()
    .meta({ description: 'counts the keys whose jobs all fail; `key` is one of them' }),
  errors: z
    .array(z.number())
    .optional()
    .meta({ description: 'has a hash of each group of errors among the newest dead jobs' }),
  type: z.string().optional(),
  error_code: z.string().optional(),
  version: z.string().optional(),
  schedule: z.string().optional(),
  error: z.string().optional(),
  job_id: uuidText.optional(),
});

/** The state of the queues. The queue whose jobs have waited longest comes first. */
export const overview = named(
  'Overview',
  z.object({
    at: instantText,
    problems: z.array(problem).meta({ description: 'lists what is wrong, the worst first' }),
    check_at: instantText
      .nullable()
      .meta({ description: 'is when time alone can next change `problems`' }),
    queues: z.array(queueOverview),
    /** The number of queues that the response leaves out. */
    left_out: count,
  }),
);

export type Overview = z.infer<typeof overview>;
export type QueueOverview = z.infer<typeof queueOverview>;
