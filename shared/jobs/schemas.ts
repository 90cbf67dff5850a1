import * as z from 'zod';

import { groupBy } from '../lib/collections.ts';
import {
  anyJson,
  anyObject,
  bigIntText,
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

/** How attempts end. `sent_back`: by a person. `suspended`: the handler waits, and continues later. */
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

/** The options of a job, in requests and in responses. Single jobs, batches and schedules share both lists. */
export const { request: jobOptions, response: shownJobOptions } = createOptionSchemas(
  z.array,
  fields,
);

const WAITS = ['sleep', 'signal', 'join', 'question'] as const;
export const DELAYS = ['time', 'snooze', 'limit', ...WAITS] as const;
export const WAITING_FOR = [...DELAYS, 'ordering_key', 'dedup_key', 'pause'] as const;
export const WAIT_CAUSES = [
  'pause',
  'concurrency_limit',
  'rate_limit',
  'ordering_key',
  'rollback',
  'no_handler',
  'backlog',
  'busy',
  'worker',
  'no_worker',
] as const;
/** `duplicate`: another job had the child's key or has replaced it. In a moment, the child shows the state of that job. */
export const CHILD_STATES = ['open', 'succeeded', 'dead', 'cancelled', 'duplicate'] as const;

/** Why a job is dead or needs a person, and who takes care of it. */
const stoppedFields = {
  reason: z.string(),
  error: anyJson,
  since: instantText,
  /** The person who takes care of it. */
  owner: z.string().nullable(),
  note: z.string().nullable(),
  blocks_ordering_key: z.boolean(),
};

const awaitedLimit = named(
  'AwaitedLimit',
  z.object({
    name: z.string(),
    key: z.string(),
    step: z.string().nullable().describe('is null if the job itself waits'),
    since: instantText,
  }),
).optional();

const summaryFields = {
  id: uuidText,
  queue: z.string(),
  type: z.string(),
  state: openEnum(JOB_STATES),
  /** Why a pending job cannot start yet, or null. Of several open waits, it names one. A step's backoff counts as `sleep`. */
  waiting_for: openEnum(WAITING_FOR).nullable(),
  /** Only while the job or one of its steps is in a wait list. `run_at` is then since when. */
  limit: awaitedLimit,
  priority: z.enum(PRIORITIES),
  run_at: instantText,
  attempt: count,
  max_attempts: count,
  /** How often a person retried the job or sent it back; null when the job is finished. */
  manual_retries: count.nullable(),
  /** How often it was snoozed since it was added or last retried by a person; null when it neither waits nor runs. */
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
      'is the worker whose lease has expired, until a claim or the dispatcher has noticed it',
  }),
  dead_children: count.meta({
    description: 'is how many dead children the job waits for. Retry or cancel them',
  }),
  finished_at: instantText.nullable(),
  duration_ms: count.nullable().describe('is the time from its first start to its end or death'),
  finished_by: z.string().nullable(),
  /** Why it was cancelled, or null. */
  reason: z.string().nullable(),
  /** A message from the person who sent the job back. Every worker gets it with the job. */
  note: z.string().nullable(),
  /** The newest error, with the first 200 characters of its message; null when the job has succeeded or was cancelled. */
  last_error: z
    .object({ code: z.string(), fingerprint: z.string(), message: z.string() })
    .nullable(),
  dead: z
    .object({
      ...stoppedFields,
      settled: z
        .boolean()
        .describe(
          'is true for a saga that gave up on purpose and is fully undone. It needs nobody unless it blocks its ordering key',
        ),
    })
    .nullable(),
  /** Set when the job needs a person; `lease` says who has it. With the reason `question`, `error` has `message` and `choices`. */
  escalated: z.object(stoppedFields).nullable(),
  /** The job that added this one as a child or a question. */
  parent_id: uuidText.nullable(),
};

/** A job as lists show it, without payload and result. */
export const jobSummary = named(
  'JobSummary',
  z.object({
    ...summaryFields,
    /** Only with `include=payload_preview`: the first 120 characters of the JSON, with ids and names first; null for a payload of more than about 2 kB. */
    payload_preview: z.string().nullable().optional(),
  }),
);

const jobAttempt = named(
  'JobAttempt',
  z.object({
    fencing_token: bigIntText,
    attempt: count,
    owner: z.string(),
    started_at: instantText,
    /** If its lease has expired: the time of its last report. */
    ended_at: instantText,
    run_ms: count.meta({
      description:
        'is how long the handler ran, without the time in which the job waited for others of its batch',
    }),
    version: z.string().nullable().meta({ description: 'is the version of the app that ran it' }),
    outcome: openEnum(ATTEMPT_OUTCOMES),
    /** The state of the job after this attempt. */
    /** The state in which the attempt has left its job. */
    next_state: openEnum(JOB_STATES),
    retry_at: instantText.nullable(),
    failure_class: z.enum(FAILURE_CLASSES).nullable(),
    error: anyJson,
  }),
);

const jobStep = named(
  'JobStep',
  z.object({
    name: z.string(),
    kind: openEnum(['step', 'loop', 'race', 'spawn', ...WAITS]),
    /**
     * `open`: a wait or a loop that is not over; a job can have several. `withdrawn`: its branch has lost a `ctx.race`, or the
     * job ended first. `uncertain`: an attempt started the step, and did not report its end.
     */
    state: openEnum([
      'done',
      'failed',
      'open',
      'waiting',
      'retrying',
      'running',
      'uncertain',
      'withdrawn',
    ]),
    /** The limit for which a step is `waiting`. */
    limit: awaitedLimit,
    caught: z.boolean().meta({
      description: 'is true for a failed step after whose error the handler has gone on',
    }),
    fencing_token: bigIntText,
    started_at: instantText,
    ended_at: instantText.nullable(),
    /** When the time of a wait is over, or when a step runs again after its own backoff. */
    until: instantText.nullable(),
    failures: count.nullable(),
    iterations: count.nullable(),
    /** The options of a wait, such as `signals`, `question` and `choices`. */
    options: anyObject.nullable(),
    /** The result or the last error, as JSON text. */
    result_json: z.string().nullable(),
    /** For the kind `step`: which values of the result are dates or of other types, as JSON text. */
    result_types_json: z.string().nullable(),
    /** True when `result_json` is null only because the response would be too large with it, or because it is a join of children that the caller may not read. */
    result_left_out: z.boolean(),
    /** Why the result of a step that is done could not be stored, or null. */
    result_problem: z.string().nullable(),
    /** The job that a person claims to answer the question. */
    question_id: uuidText.nullable(),
    /** The number of children per state. */
    children: z.partialRecord(z.enum(CHILD_STATES), count).nullable(),
  }),
);

/** The undo of a step, or a pivot. */
const jobUndo = named(
  'JobUndo',
  z.object({
    job_id: uuidText.meta({ description: 'is the job that has the step' }),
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
          'is `held` until the undo is `owed`, or `dropped` by a pivot. `stuck`: its job is dead or needs a person. `not_needed`: the step had not happened. `skipped`: a person has cancelled it, so the effect may stand. A pivot is `open` or `passed`, or a person is `asked`',
      }),
    is_answered: z
      .boolean()
      .describe(
        'is true if a person gave the outcome of the step, which can be corrected until it is undone',
      ),
    undo_job_id: uuidText
      .nullable()
      .meta({ description: 'is the job of the undo, or the question about a pivot' }),
    run_at: instantText.nullable().meta({ description: 'is when that job is due, while it waits' }),
  }),
);

/** What a retry without `from_step` and `anyway` would do. */
const retryPreview = named(
  'RetryPreview',
  z.object({
    refused: z.enum(['error_handled', 'undo_pending', 'not_undone']).nullable().meta({
      description: 'is the outcome with which a plain retry is refused, if it is',
    }),
    undone: z.array(z.string()).meta({ description: 'has the steps whose undos have succeeded' }),
    children: z
      .array(z.uuid())
      .meta({ description: 'has the dead children of calls that are retried with it' }),
    undone_by: z.enum(['handler', 'parent']).nullable().meta({
      description: 'says who may have undone the work of the job, or gone on without it',
    }),
    failed_step: z
      .string()
      .nullable()
      .meta({ description: 'is the step whose stored error has ended the job, if that is known' }),
    on_dead: z.boolean().meta({
      description:
        'is true if `onDead` was started for this death. Whatever it has undone stays undone',
    }),
    runs_again: z
      .array(z.string())
      .meta({ description: 'has the recorded steps that a plain retry runs again' }),
    kept_errors: z
      .array(z.string())
      .meta({ description: 'has the failed steps that throw their stored error again' }),
  }),
);

/** Why a job does not start, or why the due jobs of a queue do not. */
export const waitReason = named(
  'WaitReason',
  z.object({
    cause: openEnum(WAIT_CAUSES).meta({
      description:
        'is `backlog` while workers take jobs, `busy` while they run long ones, `worker` while none has come yet, and `no_worker` after two minutes of that',
    }),
    since: instantText
      .optional()
      .meta({ description: 'is since when a job could have started, but none has' }),
    until: instantText
      .optional()
      .meta({ description: 'is when the rate limit lets the next job start' }),
    limit: count.optional().meta({ description: 'is the limit that is reached' }),
    job_id: uuidText.optional().meta({ description: 'is the earlier job of the ordering key' }),
    job_state: openEnum(JOB_STATES).optional(),
  }),
);

/** What a handler has last said with `ctx.progress`. `fraction` is from 0 to 1. */
export const jobProgress = z.object({
  fraction: z.number().nullable(),
  text: z.string().nullable(),
  data: z.record(z.string(), anyJson).optional(),
});

export const progressAt = instantText.nullable().meta({
  description: 'is since when the running attempt has had this progress',
});

/** Everything about one job. */
export const job = named(
  'Job',
  z.object({
    ...summaryFields,
    wait_reason: waitReason.nullable(),
    line: z
      .object({
        ahead: fields.cappedCount.describe(
          'estimates how much waiting work goes first, up to 1,000',
        ),
        holders: z
          .array(uuidText)
          .describe('are up to three running jobs that hold what this one needs'),
        paused_until: instantText.nullable().describe('is when the pause of its limit ends'),
        queue_pause: z.object({ by: z.string(), reason: z.string().nullable() }).nullable(),
      })
      .nullable()
      .describe('is where the job stands in the line of its limit, its key or its queue'),
    added_by: uuidText.nullable().describe('is the job whose handler has added this one'),
    on_dead_job_id: uuidText
      .nullable()
      .meta({ description: 'is the job that runs `onDead` for the latest death of this one' }),
    dead_job_id: uuidText
      .nullable()
      .meta({ description: 'is the job for whose death this one runs `onDead`' }),
    on_cancel_job_id: uuidText
      .nullable()
      .meta({ description: 'is the job that runs `onCancel` for this one' }),
    cancelled_job_id: uuidText
      .nullable()
      .meta({ description: 'is the job for which this one runs `onCancel`' }),
    replaced_by: uuidText.nullable().meta({
      description:
        'is the newest job of the same type that has replaced this one, directly or not. Read that one for the result',
    }),
    payload: anyJson,
    payload_types: anyJson,
    headers: anyObject,
    event: z
      .object({ type: z.string(), id: z.string() })
      .nullable()
      .meta({ description: 'is the event that has started the job' }),
    ...shownJobOptions,
    unique_key: z.string().nullable(),
    /** Set for a debounced job. Later jobs put off the start no further than `latest_at`; null: no such limit. */
    debounce: z.object({ latest_at: instantText.nullable() }).nullable(),
    expires_in_seconds: z.number().nullable(),
    /** No attempt starts after this time; null when the job cannot expire any more. */
    expires_at: instantText.nullable(),
    progress: jobProgress.nullable(),
    progress_at: progressAt,
    result: anyJson,
    result_types: anyJson,
    /** Why a job that succeeded has no result, or null. */
    result_problem: z.string().nullable(),
    /** The last 100 attempts that have ended, oldest first. */
    attempts: z.array(jobAttempt),
    /** Path of the job's history, which has the earlier attempts; null when there are none. */
    earlier_attempts: z.string().nullable(),
    /** Null unless the job is dead or escalated, and for a question. */
    retry: retryPreview.nullable(),
    undos: z.array(jobUndo).meta({
      description: 'has up to 1,000 undos and pivots, the oldest first',
    }),
    undoes: z
      .object({ job_id: uuidText, step: z.string() })
      .nullable()
      .meta({ description: 'is the step that this job undoes' }),
    on_cancel: z.object({ undos: count, pivot: z.string().nullable() }).nullable().meta({
      description:
        'says how many undos a cancel would start, and which pivot the job has passed; null if neither',
    }),
    /** In the order in which they were first recorded. */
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
    /** Jobs that were created before this time have not been searched yet; null on the last page. */
    searched_back_to: instantText.nullable(),
  }),
);

export type JobSearchPage = z.infer<typeof jobSearchPage>;
export type WaitReason = z.infer<typeof waitReason>;
export type JobSummary = z.infer<typeof jobSummary>;
export type JobAttempt = z.infer<typeof jobAttempt>;
export type JobStep = z.infer<typeof jobStep>;
export type JobUndo = z.infer<typeof jobUndo>;
export type Job = z.infer<typeof job>;
export type JobPage = z.infer<typeof jobPage>;

/** How the error messages of up to 1,000 jobs differ, so that a person sees whether a group holds more than one problem. */
export const messageCounts = z.object({
  different: count.meta({
    description: 'counts the different error messages of up to 1,000 of the jobs',
  }),
  most_common: z
    .array(z.object({ message: z.string(), count }))
    .meta({ description: 'has up to three of them' }),
});

export type MessageCounts = z.infer<typeof messageCounts>;

export function countMessages(messages: readonly string[]): MessageCounts {
  const counts = [...groupBy(messages, (message) => message)]
    .map(([message, { length }]) => ({ message, count: length }))
    .toSorted((left, right) => right.count - left.count);
  return { different: counts.length, most_common: counts.slice(0, 3) };
}
