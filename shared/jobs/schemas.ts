import * as z from 'zod';

import {
  anyJson,
  anyObject,
  bigIntText,
  checkedUuid,
  count,
  instantText,
  named,
  nextCursor,
  openEnum,
  uuidText,
} from '../lib/fields.ts';
import * as fields from '../lib/fields.ts';
import { FAILURE_CLASSES } from './errors.ts';
import { createOptionSchemas, PRIORITIES } from './options.ts';
import { JOB_STATES } from './states.ts';
import type { JobState } from './states.ts';

/**
 * The ways an attempt can end. `sent_back` means that a person returned the job to its queue. `suspended` means that the handler
 * is waiting and will resume later.
 */
export const ATTEMPT_OUTCOMES = [
  'succeeded',
  'failed',
  'lease_expired',
  'snoozed',
  'released',
  'escalated',
  'sent_back',
  'suspended',
] as const;

/** The schemas for job options in requests and in responses. Both are shared by single jobs, batches and schedules. */
export const { request: jobOptions, response: shownJobOptions } = createOptionSchemas(
  z.array,
  fields,
);

const WAITS = ['sleep', 'signal', 'join', 'question'] as const;
export const DELAYS = ['time', 'snooze', 'limit', 'code', ...WAITS] as const;
export const WAITING_FOR = [...DELAYS, 'ordering_key', 'dedup_key', 'pause'] as const;
export const WAIT_CAUSES = [
  'pause',
  'concurrency_limit',
  'rate_limit',
  'ordering_key',
  'rollback',
  'no_handler',
  'other_code',
  'backlog',
  'busy',
  'worker',
  'no_worker',
] as const;
/**
 * The states of a child job. A child is `duplicate` if the parent has to wait for another job instead. Either that job already
 * had the child's key, or it has replaced the child. Shortly afterward, the child takes on the other job's state.
 */
export const CHILD_STATES = ['open', 'succeeded', 'dead', 'cancelled', 'duplicate'] as const;

/** The fields shared by dead and escalated jobs: why the job stopped, and who is handling it. */
const stoppedFields = {
  reason: z.string(),
  error: anyJson,
  since: instantText,
  /** The person who is handling the job. */
  owner: z.string().nullable(),
  note: z.string().nullable(),
  blocks_ordering_key: z.boolean(),
};

const awaitedLimit = named(
  'AwaitedLimit',
  z.object({
    name: z.string(),
    key: z.string(),
    step: z
      .string()
      .nullable()
      .describe('is null if the job itself is waiting, rather than a step'),
    since: instantText,
  }),
).optional();

const summaryFields = {
  id: uuidText,
  queue: z.string(),
  type: z.string(),
  state: openEnum(JOB_STATES),
  /**
   * Why a pending job can't start yet, or null. If the job has several open waits, only one is reported. A step's backoff is
   * reported as `sleep`.
   */
  waiting_for: openEnum(WAITING_FOR).nullable(),
  /**
   * The limit that the job or one of its steps is waiting for, if any. While this is set, `run_at` is the time when the wait
   * began.
   */
  limit: awaitedLimit,
  priority: z.enum(PRIORITIES),
  run_at: instantText,
  attempt: count,
  max_attempts: count,
  attempt_limit: count.optional().meta({
    description:
      'is how many attempts may fail before the job needs a person: the lower of `escalate_after` and `max_attempts`. It is only set if the queue escalates',
  }),
  /** How many times a person retried the job or sent it back to its queue. Null once the job has finished. */
  manual_retries: count.nullable(),
  /** How many times the job has snoozed since it was added or last retried manually. Null unless the job is pending or running. */
  snoozes: count.nullable(),
  schema_version: count,
  ordering_key: z.string().nullable(),
  dedup_key: z.string().nullable(),
  tags: z.array(z.string()),
  created_at: instantText,
  created_by: z.string(),
  cancel_requested: z
    .object({ at: instantText, by: z.string(), reason: z.string().nullable() })
    .nullable(),
  lease: z
    .object({
      owner: z.string(),
      fencing_token: bigIntText,
      expires_at: instantText,
      run_deadline_at: instantText,
      progress: z.string().nullable(),
    })
    .nullable(),
  lost_worker: z.object({ owner: z.string(), last_report_at: instantText }).nullable().meta({
    description:
      'is the worker whose lease expired. It is set until a claim or the dispatcher detects the expiry',
  }),
  dead_children: count.meta({
    description: 'is how many dead children the job is waiting for. Retry or cancel them',
  }),
  finished_at: instantText.nullable(),
  duration_ms: count
    .nullable()
    .describe("is the time from the job's first start until it ended or died"),
  finished_by: z.string().nullable(),
  /** Why the job was cancelled, or null. */
  reason: z.string().nullable(),
  /** A message from the person who sent the job back. It's passed to each worker that claims the job. */
  note: z.string().nullable(),
  /** The most recent error, with its message truncated to 200 characters. Null if the job succeeded or was cancelled. */
  last_error: z
    .object({ code: z.string(), fingerprint: z.string(), message: z.string() })
    .nullable(),
  dead: z
    .object({
      ...stoppedFields,
      settled: z
        .boolean()
        .describe(
          'is true for a saga that gave up on purpose and is fully undone. It needs no attention unless it blocks its ordering key',
        ),
    })
    .nullable(),
  /**
   * Set if the job needs a person. `lease` shows who has claimed it. If the reason is `question`, `error` holds the question's
   * `message` and `choices`.
   */
  escalated: z.object(stoppedFields).nullable(),
  /** The job that added this one as a child or a question. */
  parent_id: uuidText.nullable(),
};

/** A job as it appears in lists, without its payload and result. */
export const jobSummary = named(
  'JobSummary',
  z.object({
    ...summaryFields,
    /**
     * The first 120 characters of the payload's JSON, with title, id and name fields moved to the front. Null if the payload is
     * larger than about 2 kB. Only returned with `include=payload_preview`.
     */
    payload_preview: z.string().nullable().optional(),
    /**
     * For a job of a pull queue, the first 120 characters of the payload's `title` or `subject`, and otherwise null. Only returned
     * with `include=payload_preview`.
     */
    title: z.string().nullable().optional(),
  }),
);

const jobAttempt = named(
  'JobAttempt',
  z.object({
    fencing_token: bigIntText,
    attempt: count,
    owner: z.string(),
    started_at: instantText,
    /** When the attempt ended. If its lease expired, this is when the worker last reported. */
    ended_at: instantText,
    run_ms: count.meta({
      description:
        'is how long the handler ran, excluding time spent waiting for other jobs in the batch',
    }),
    version: z.string().nullable().meta({ description: 'is the version of the app that ran it' }),
    outcome: openEnum(ATTEMPT_OUTCOMES),
    /** The job's state right after this attempt. */
    next_state: openEnum(JOB_STATES),
    retry_at: instantText.nullable(),
    failure_class: z.enum(FAILURE_CLASSES).nullable(),
    error: anyJson,
  }),
);

export const STEP_STATES = [
  'done',
  'failed',
  'open',
  'waiting',
  'retrying',
  'running',
  'uncertain',
  'withdrawn',
] as const;

const jobStep = named(
  'JobStep',
  z.object({
    name: z.string(),
    kind: openEnum(['step', 'loop', 'race', 'spawn', ...WAITS]),
    /**
     * `open` is an unfinished wait or loop, and a job can have several at a time. A step is `withdrawn` if its branch lost a
     * `ctx.race` or the job ended first. It's `uncertain` if an attempt started it but never reported an outcome.
     */
    state: openEnum(STEP_STATES),
    /** The limit that the step is waiting for, if its state is `waiting`. */
    limit: awaitedLimit,
    caught: z.boolean().meta({
      description: 'is true if the step failed and the handler continued anyway',
    }),
    fencing_token: bigIntText,
    started_at: instantText,
    ended_at: instantText.nullable(),
    /** For a wait, when it ends or times out. For a step with its own backoff, when it will be retried. */
    until: instantText.nullable(),
    failures: count.nullable(),
    iterations: count.nullable(),
    /** A wait's options, such as `signals`, `question` and `choices`. */
    options: anyObject.nullable(),
    /** The result or the last error, as JSON text. */
    result_json: z.string().nullable(),
    /** Type annotations for dates and other non-JSON values in the result, as JSON text. Only set if `kind` is `step`. */
    result_types_json: z.string().nullable(),
    /**
     * True if `result_json` was omitted. That happens if the response would be too large, or if the step holds the results of
     * child jobs that the caller isn't allowed to read.
     */
    result_left_out: z.boolean(),
    /** Why a finished step's result couldn't be stored, or null. */
    result_problem: z.string().nullable(),
    /** The job that a person claims to answer the question. */
    question_id: uuidText.nullable(),
    /** The number of children per state. */
    children: z.partialRecord(z.enum(CHILD_STATES), count).nullable(),
  }),
);

/** A step's undo, or a pivot. */
const jobUndo = named(
  'JobUndo',
  z.object({
    job_id: uuidText.meta({ description: 'is the job that the step belongs to' }),
    step: z.string(),
    is_pivot: z.boolean(),
    type: z.string().nullable().meta({ description: 'is the type of the undo; null for a pivot' }),
    state: z
      .enum([
        'held',
        'dropped',
        'owed',
        'running',
        'stuck',
        'undone',
        'not_needed',
        'skipped',
        'open',
        'passed',
        'asked',
      ])
      .meta({
        description:
          'is `held` until the undo is `owed`, or `dropped` by a pivot. It is `stuck` if its job is dead or needs a person, `not_needed` if the step never happened, and `skipped` if a person cancelled it, so the effect may remain. A pivot is `open`, `passed`, or `asked` while a person decides',
      }),
    is_answered: z
      .boolean()
      .describe(
        "is true if a person supplied the step's outcome, which can be corrected until the step is undone",
      ),
    undo_job_id: uuidText
      .nullable()
      .meta({ description: 'is the job that runs the undo, or the question about a pivot' }),
    run_at: instantText
      .nullable()
      .meta({ description: 'is when the undo job is due, if it is waiting' }),
  }),
);

/** The effects that would happen again if a rolled-back saga were retried. */
export const retryRepeats = z.object({
  steps: z.array(z.string()).meta({
    description:
      'lists up to 100 steps that were not undone and would take effect again, such as transactions, enqueues, publishes and children. A signal that one of them received must be sent again',
  }),
  from: z.string().nullable().meta({
    description:
      'is the `from_step` that repeats them, or null if that would be rejected too, for example while a spawned child is active',
  }),
});

/** A preview of what a retry would do if neither `from_step` nor `anyway` is set. */
const retryPreview = named(
  'RetryPreview',
  z.object({
    refused: z.enum(['error_handled', 'undo_pending', 'not_undone']).nullable().meta({
      description: 'is the reason, if any, why a retry without options would be rejected',
    }),
    repeats: retryRepeats.nullable(),
    undone: z.array(z.string()).meta({ description: 'lists the steps whose undos have succeeded' }),
    children: z
      .array(checkedUuid())
      .meta({ description: 'lists the dead child jobs that would be retried along with this job' }),
    undone_by: z.enum(['handler', 'parent']).nullable().meta({
      description: "identifies what may have undone the job's work or continued without it",
    }),
    failed_step: z
      .string()
      .nullable()
      .meta({ description: 'is the step whose stored error ended the job, if known' }),
    on_dead: z.boolean().meta({
      description:
        'is true if `onDead` was started when the job last died. A retry does not restore anything it undid',
    }),
    runs_again: z.array(z.string()).meta({
      description: 'lists the recorded steps that a retry without options would run again',
    }),
    kept_errors: z
      .array(z.string())
      .meta({ description: 'lists the failed steps that would rethrow their stored error' }),
  }),
);

/** Explains why a job, or a queue's due jobs, haven't started. */
export const waitReason = named(
  'WaitReason',
  z.object({
    cause: openEnum(WAIT_CAUSES).meta({
      description:
        'is `backlog` if workers are claiming other jobs, `busy` if they are running long jobs, `worker` if no worker has arrived yet, and `no_worker` after two minutes without one',
    }),
    since: instantText.optional().meta({
      description: 'is the start of the period in which a job could have started but none did',
    }),
    until: instantText
      .optional()
      .meta({ description: 'is when the rate limit lets the next job start' }),
    limit: count.optional().meta({ description: 'is the limit that has been reached' }),
    job_id: uuidText
      .optional()
      .meta({ description: 'is the earlier job with the same ordering key' }),
    job_state: openEnum(JOB_STATES).optional(),
  }),
);

/** The latest progress that the handler reported with `ctx.progress`. `fraction` ranges from 0 to 1. */
export const jobProgress = z.object({
  fraction: z.number().nullable(),
  text: z.string().nullable(),
  data: z.record(z.string(), anyJson).optional(),
});

export const progressAt = instantText.nullable().meta({
  description: "is when the running attempt's progress last changed",
});

/** A job's full details. */
export const job = named(
  'Job',
  z.object({
    ...summaryFields,
    wait_reason: waitReason.nullable(),
    line: z
      .object({
        ahead: fields.cappedCount.describe(
          'estimates how much waiting work is ahead of this job, up to 1,000',
        ),
        holders: z
          .array(uuidText)
          .describe('lists up to three running jobs that hold the capacity this job needs'),
        paused_until: instantText.nullable().describe('is when the paused limit resumes'),
        queue_pause: z.object({ by: z.string(), reason: z.string().nullable() }).nullable(),
      })
      .nullable()
      .describe("is the job's position in the wait list for its limit, key or queue"),
    added_by: uuidText.nullable().describe('is the job whose handler added this one'),
    on_dead_job_id: uuidText
      .nullable()
      .meta({ description: 'is the `onDead` job that was added when this job last died' }),
    dead_job_id: uuidText
      .nullable()
      .meta({ description: 'is the dead job that this `onDead` job handles' }),
    on_cancel_job_id: uuidText
      .nullable()
      .meta({ description: 'is the job that runs `onCancel` for this one' }),
    cancelled_job_id: uuidText
      .nullable()
      .meta({ description: 'is the cancelled job that this `onCancel` job handles' }),
    replaced_by: uuidText.nullable().meta({
      description:
        'is the newest job of the same type that has replaced this one, directly or indirectly. Read that job for the result',
    }),
    payload: anyJson,
    payload_types: anyJson,
    headers: anyObject,
    event: z
      .object({ type: z.string(), id: z.string() })
      .nullable()
      .meta({ description: 'is the event that triggered the job' }),
    ...shownJobOptions,
    unique_key: z.string().nullable(),
    /**
     * Set if the job is debounced. `latest_at` is the latest time to which newer jobs can postpone its start, or null if there is
     * no limit.
     */
    debounce: z.object({ latest_at: instantText.nullable() }).nullable(),
    expires_in_seconds: z.number().nullable(),
    /** The deadline for starting an attempt. Null if the job can no longer expire. */
    expires_at: instantText.nullable(),
    progress: jobProgress.nullable(),
    progress_at: progressAt,
    children: z
      .object({ total: count, succeeded: count, dead: count, cancelled: count })
      .nullable()
      .meta({ description: 'counts the children that the job is waiting for in a `join`' }),
    result: anyJson,
    result_types: anyJson,
    /** Why a successful job's result couldn't be stored, or null. */
    result_problem: z.string().nullable(),
    /** If the job is escalated with `invalid_result`, the result that its schema has refused. */
    refused_result: anyJson,
    /** The last 100 finished attempts, oldest first. */
    attempts: z.array(jobAttempt),
    /** The URL path of the job's history, which has the attempts that didn't fit in `attempts`. Null if all attempts are listed. */
    earlier_attempts: z.string().nullable(),
    /** What a retry would do. Only set for dead and escalated jobs, excluding questions. */
    retry: retryPreview.nullable(),
    undos: z.array(jobUndo).meta({
      description: 'lists up to 1,000 undos and pivots, oldest first',
    }),
    undoes: z
      .object({ job_id: uuidText, step: z.string() })
      .nullable()
      .meta({ description: 'is the step that this job undoes' }),
    on_cancel: z.object({ undos: count, pivot: z.string().nullable() }).nullable().meta({
      description:
        'says how many undos a cancel would start, and which pivot the job has passed; null if neither',
    }),
    /** The job's steps, in the order they were first recorded. */
    steps: z.array(jobStep),
  }),
);

export const jobPage = named(
  'JobPage',
  z.object({ jobs: z.array(jobSummary), next_cursor: nextCursor }),
);

export const jobSearchPage = named(
  'JobSearchPage',
  jobPage.extend({
    /** How far back the search got. Jobs created before this time haven't been searched yet. Null on the last page. */
    searched_back_to: instantText.nullable(),
  }),
);

export const stateCounts = named(
  'StateCounts',
  z.object({
    ...(Object.fromEntries(JOB_STATES.map((state) => [state, count])) as Record<
      JobState,
      typeof count
    >),
    total: count.describe('is the sum of the nine states'),
    capped: z
      .boolean()
      .describe('is true if the count stopped early, so that the real numbers may be higher'),
  }),
);

export type StateCounts = z.infer<typeof stateCounts>;
export type JobSearchPage = z.infer<typeof jobSearchPage>;
export type WaitReason = z.infer<typeof waitReason>;
export type JobSummary = z.infer<typeof jobSummary>;
export type JobAttempt = z.infer<typeof jobAttempt>;
export type JobStep = z.infer<typeof jobStep>;
export type JobUndo = z.infer<typeof jobUndo>;
export type Job = z.infer<typeof job>;
export type JobPage = z.infer<typeof jobPage>;

/** Counts the distinct error messages among up to 1,000 jobs, to show whether an error group contains more than one problem. */
export const messageCounts = z.object({
  different: count.meta({
    description: 'counts the distinct error messages among up to 1,000 of the jobs',
  }),
  most_common: z
    .array(z.object({ message: z.string(), count }))
    .meta({ description: 'lists up to three of the most common messages' }),
});

export type MessageCounts = z.infer<typeof messageCounts>;

export function countMessages(messages: readonly string[]): MessageCounts {
  const counts = [...Map.groupBy(messages, (message) => message)]
    .map(([message, { length }]) => ({ message, count: length }))
    .toSorted((left, right) => right.count - left.count);
  return { different: counts.length, most_common: counts.slice(0, 3) };
}
