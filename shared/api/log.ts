import * as z from 'zod';

import { MAX_OWNER_CHARS } from '../limits.ts';
import { JOB_ID } from './examples.ts';
import { stating } from '../json/parse-with.ts';
import { JOB_STATES } from '../queue/jobs/job.ts';
import { LOG_EVENT_TYPES, LOG_ORDERS } from '../queue/log/log-event.ts';
import { instant } from './fields/instant.ts';
import { jobId } from './fields/job-id.ts';
import { queueName } from './fields/names.ts';
import { oneOf } from './fields/one-of.ts';
import { pageLimit } from './fields/page-limit.ts';
import {
  anyJson,
  bigIntText,
  count,
  coverage,
  instantText,
  openEnum,
  uuidText,
} from './fields/response-parts.ts';
import { keyText } from './fields/text.ts';
import { jobSummary } from './job.ts';
import { DATABASE_ERRORS } from './operation.ts';
import type { Api } from './operation.ts';

const CURSOR_RULE = 'must be the cursor of an event';
const AFTER_RULE = 'must be the id of an event of this job';
const BEFORE_RULE = 'must be the next_before of an earlier answer';
const TYPE_RULE = 'must be a type of event';
const ORDER_RULE = 'must be "oldest" or "newest"';

/** The position in the log of the last event that was read. */
export const logCursor = z
  .string(stating(CURSOR_RULE))
  .regex(/^[0-9]{1,19}_[jq][0-9]{1,18}$/, CURSOR_RULE);

/** One row of the event log. */
const logEvent = z.object({
  /** Unique in the database. `j…` is an event of a job, `q…` an event of a queue. */
  id: z.string(),
  /**
   * Send it to read the events after this one. It is null while a transaction that began earlier is still running. When
   * that transaction has ended, the event comes again with the same id and a cursor.
   */
  cursor: z.string().nullable(),
  /** Null for an event of a queue. */
  job_id: uuidText.nullable(),
  /** Null when the job has been deleted by retention. */
  queue: z.string().nullable(),
  job_type: z.string().nullable(),
  type: openEnum(LOG_EVENT_TYPES),
  /** Who did it, for example the subject of a token. */
  actor: z.string(),
  at: instantText,
  fencing_token: bigIntText.nullable(),
  details: anyJson,
});

/**
 * Read on with `next_cursor`, without a pause while `more` is true. With the oldest events first, `next_cursor` is null only
 * when there is no event at all. With the newest first, it is null when there are no older events.
 */
const logEventPage = coverage.extend({
  events: z.array(logEvent),
  next_cursor: z.string().nullable(),
  more: z.boolean(),
});

/** The events of one job. `next_after` is null when there are no more for now. */
const jobHistory = z.object({
  events: z.array(logEvent),
  next_after: z.string().nullable(),
});

/** The data of the stream's message `change`: events, and the current state of their jobs from the same snapshot. */
const logChanges = z.object({ events: z.array(logEvent), jobs: z.array(jobSummary) });

/** The state of a job at a past moment. */
const pastJob = z.object({
  id: uuidText,
  queue: z.string(),
  type: z.string(),
  state: openEnum(JOB_STATES),
  since: instantText,
  /** The event that brought the job into this state. */
  event: openEnum(LOG_EVENT_TYPES),
  reason: z.string().nullable(),
  attempt: count,
  fencing_token: bigIntText.nullable(),
  /** The worker that held its lease. */
  owner: z.string().nullable(),
  progress: z.string().nullable(),
  ordering_key: z.string().nullable(),
  tags: z.array(z.string()),
  created_at: instantText,
  created_by: z.string(),
});

/** The board at a past moment. Only the first page has `counts`, `capped` and `queues`. */
const pastBoard = coverage.extend({
  at: instantText,
  /** Newest first. */
  jobs: z.array(pastJob),
  /** Null on the last page. A page may be short although more pages follow. */
  next_before: uuidText.nullable(),
  /** The number of jobs in each state, among the jobs that the call examined. */
  counts: z.partialRecord(z.enum(JOB_STATES), count).nullable(),
  /** Whether there were more jobs than the call examined. */
  capped: z.boolean().nullable(),
  queues: z
    .array(
      z.object({
        name: z.string(),
        paused: z
          .object({ since: instantText, by: z.string(), reason: z.string().nullable() })
          .nullable(),
      }),
    )
    .nullable(),
});

/** The schemas by their names in the API document. */
export const LOG_MESSAGES = {
  LogEvent: logEvent,
  LogEventPage: logEventPage,
  JobHistory: jobHistory,
  PastBoard: pastBoard,
};

export type LogEvent = z.infer<typeof logEvent>;
export type LogChanges = z.infer<typeof logChanges>;
export type PastJob = z.infer<typeof pastJob>;
export type PastBoard = z.infer<typeof pastBoard>;

const EVENT = {
  id: 'j4711',
  cursor: '90210_j4711',
  job_id: JOB_ID,
  queue: 'emails',
  job_type: 'email.welcome',
  type: 'claimed',
  actor: 'worker/7',
  at: '2030-01-31T12:00:00.000Z',
  fencing_token: '1',
  details: { attempt: 1, lease_seconds: 60 },
};

export const LOG_API = {
  getJobHistory: {
    summary: 'Read the history of a job',
    description: 'The events of the job, oldest first.',
    access: 'read',
    queueCheck: 'job',
    params: { id: jobId },
    query: z.strictObject({
      after: z
        .string(stating(AFTER_RULE))
        .regex(/^j[0-9]{1,18}$/, AFTER_RULE)
        .optional(),
      limit: pageLimit,
    }),
    answers: {
      200: {
        description: 'A page of events.',
        body: jobHistory,
        example: { events: [EVENT], next_after: null },
      },
    },
    errors: ['not_found'],
  },
  readEventLog: {
    summary: 'Read the event log',
    description:
      'The events of all jobs and queues, oldest first. Continue with `next_cursor`: immediately while `more` is true, even after a short or empty page, and later otherwise. You never miss an event, because the log ends before the oldest transaction that is still running. With `order=newest` the newest events come first, also those after that transaction; their `cursor` is null. Then `next_cursor` leads to older events until it is null. `since` leaves out older events, and may leave out those of a transaction that began before that time.',
    access: 'read',
    queueCheck: 'handler',
    query: z.strictObject({
      order: z.enum(LOG_ORDERS, stating(ORDER_RULE)).default('oldest'),
      cursor: logCursor.optional(),
      since: instant.optional(),
      queue: queueName.optional(),
      actor: keyText(MAX_OWNER_CHARS).optional(),
      type: z.enum(LOG_EVENT_TYPES, stating(TYPE_RULE)).optional(),
      limit: pageLimit,
    }),
    answers: {
      200: {
        description: 'A page of events.',
        body: logEventPage,
        example: { events: [EVENT], next_cursor: EVENT.cursor, more: false },
      },
    },
  },
  readPastBoard: {
    summary: 'See the board at a past moment',
    description:
      'The jobs as they were at that moment, newest first. They are reconstructed from the event log. A page can be short or empty although more pages follow: continue until `next_before` is null. Only the first page has the counts and the queues.',
    access: 'read',
    queueCheck: 'handler',
    query: z.strictObject({
      at: instant,
      queue: queueName.optional(),
      state: oneOf(JOB_STATES).optional(),
      before: z.uuid(stating(BEFORE_RULE)).optional(),
      limit: pageLimit,
    }),
    answers: { 200: { description: 'The board as it was.', body: pastBoard } },
  },
  followEventLog: {
    summary: 'Follow the event log live',
    description:
      'A stream of server-sent events with four messages. `change` has `events` as in `GET /v1/events`, and `jobs`, the current state of their jobs as in `GET /v1/jobs`. `overview` is the answer of `GET /v1/overview`. `reset` means that you must read everything again. `hand_over` means that the stream ends: connect again with `Last-Event-ID`. Without `Last-Event-ID` or `cursor` the stream starts now; its first `change` is empty and gives you the cursor. An event whose `cursor` is null comes again later with the same `id`. The header `Leasehold-Feed: polls` means that the open stream queries the database every 2 seconds.',
    access: 'read',
    queueCheck: 'handler',
    // On some platforms one shared object reads the log for all viewers. Then a resumed stream does not query the database.
    database: false,
    query: z.strictObject({ cursor: logCursor.optional(), queue: queueName.optional() }),
    answers: { 200: { description: 'The stream.', mediaType: 'text/event-stream' } },
    errors: [...DATABASE_ERRORS, 'feed_full'],
  },
} as const satisfies Api;
