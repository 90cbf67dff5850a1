/**
 * The HTTP endpoints that read the event log. See `shared/history/log.ts` for an overview.
 */
import * as z from 'zod';

import { noSuchJob, requireQueue } from './access.ts';
import { DATABASE_ERRORS, operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import { callSql, callValue } from '../database/call-sql.ts';
import type { Args } from '../database/call-sql.ts';
import { JOB_STATES } from '../jobs/states.ts';
import { defined } from '../lib/collections.ts';
import {
  anyJson,
  bigIntText,
  checkedUuid,
  count,
  instant,
  instantText,
  JOB_ID,
  jobId,
  keyText,
  named,
  nextCursor,
  oneOf,
  openEnum,
  pageCursor,
  pageLimit,
  queueName,
  uuidText,
} from '../lib/fields.ts';
import { MAX_OWNER_CHARS } from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import type { Sql } from '../lib/ports.ts';
import { CHANGE_TYPES, LOG_EVENT_TYPES } from '../history/event-types.ts';
import { createStreamResponse } from '../history/log.ts';
import type { LiveFeed } from '../history/log.ts';
import { logEvent } from '../history/schemas.ts';

/** The log position of the last event that the caller read. */
const logCursor = pageCursor(/^[0-9]{1,19}_[jq][0-9]{1,18}$/, 'must be the cursor of an event');

/**
 * A page of events. Pass `next_cursor` to get the next page, which is available immediately if `more` is true. In oldest-first
 * order, `next_cursor` is null only if there are no events at all. In newest-first order, it is null once there are no older
 * events.
 */
const logEventPage = named(
  'LogEventPage',
  z.object({
    events: z.array(logEvent),
    next_cursor: z.string().nullable(),
    more: z.boolean(),
  }),
);

/** A page of one job's events. `next_after` is null if there are currently no more. */
const historyPage = named(
  'JobHistory',
  z.object({
    events: z.array(logEvent),
    next_after: z.string().nullable(),
  }),
);

/** A job's state at a point in the past. */
const pastJob = z.object({
  id: uuidText,
  queue: z.string(),
  type: z.string(),
  state: openEnum(JOB_STATES),
  since: instantText,
  /** The event that put the job in this state. */
  event: openEnum(LOG_EVENT_TYPES),
  reason: z.string().nullable(),
  attempt: count,
  fencing_token: bigIntText.nullable(),
  /** The worker that held the job's lease. */
  owner: z.string().nullable(),
  progress: z.string().nullable(),
  ordering_key: z.string().nullable(),
  tags: z.array(z.string()),
  created_at: instantText,
  created_by: z.string(),
});

/** The dashboard as it was at a point in the past. `counts`, `capped` and `queues` are set only on the first page. */
const pastDashboard = named(
  'PastDashboard',
  z.object({
    at: instantText,
    /** The jobs, newest first. */
    jobs: z.array(pastJob),
    /** The cursor for the next page, or null on the last page. A short page isn't necessarily the last. */
    next_before: uuidText.nullable(),
    /** The number of jobs in each state. Only jobs that the request scanned are counted (see `capped`). */
    counts: z.partialRecord(z.enum(JOB_STATES), count).nullable(),
    /** True if there were too many jobs to scan them all. */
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
  }),
);

export type LogEventPage = z.infer<typeof logEventPage>;
export type JobHistory = z.infer<typeof historyPage>;
export type PastDashboard = z.infer<typeof pastDashboard>;

/** One action taken on a queue, a schedule, a limit or a set of jobs. */
const change = named(
  'Change',
  z.object({
    id: z.string(),
    at: instantText,
    type: openEnum(CHANGE_TYPES),
    /** Who made the change: a token's subject, or `code` or `code:<app>` for a deployment. */
    actor: z.string(),
    /** The affected queue, or null if a limit was changed. Only callers with access to all queues see limit changes. */
    queue: z.string().nullable(),
    schedule: z.string().nullable(),
    /** Set only if a limit was changed. `key` is null if the key has since been erased. */
    limit: z.object({ name: z.string(), key: z.string().nullable() }).optional(),
    /** The number of affected jobs, or null if a queue, a schedule or a limit was changed. */
    count: count.nullable(),
    /** Set if exactly one job was affected. */
    job_id: uuidText.nullable(),
    range: z
      .string()
      .optional()
      .describe('selects the affected jobs, as the `change` of `listJobs`, together with `queue`'),
    /** Set if all affected jobs have the same type. */
    job_type: z.string().nullable(),
    reason: z.string().nullable(),
    /** The fields that changed. For `payload` and `headers`, `old` and `new` are null because those values aren't logged. */
    fields: z.array(z.object({ name: z.string(), old: anyJson, new: anyJson })),
  }),
);

const changePage = named(
  'ChangePage',
  z.object({ changes: z.array(change), next_cursor: nextCursor }),
);

export type Change = z.infer<typeof change>;
export type ChangePage = z.infer<typeof changePage>;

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

const CHANGE = {
  id: '1896091200000000_12',
  at: '2030-01-31T12:00:00.000Z',
  type: 'configured',
  actor: 'maria',
  queue: 'emails',
  schedule: null,
  count: null,
  job_id: null,
  job_type: null,
  reason: null,
  fields: [{ name: 'concurrency', old: 8, new: 12 }],
};

export const LOG_API = {
  getJobHistory: operation(
    {
      route: 'GET /v1/jobs/:id/events',
      summary: "Read a job's history",
      description: "Returns the job's events, oldest first.",
      access: 'read',
      queueCheck: 'job',
      params: { id: jobId },
      query: z.strictObject({
        after: pageCursor(/^j[0-9]{1,18}$/, 'must be the id of an event of this job'),
        limit: pageLimit,
      }),
      responses: {
        200: {
          description: 'A page of events.',
          body: historyPage,
          example: { events: [EVENT], next_after: null },
        },
      },
      errors: ['not_found'],
    },
    async ({ id: job_id, after = null, limit }, { sql }) => {
      const body: JobHistory | null = await callValue(sql, 'job_history', { job_id, after, limit });
      if (body === null) throw noSuchJob();
      return { body };
    },
  ),
  readEventLog: operation(
    {
      route: 'GET /v1/events',
      summary: 'Read the event log',
      description:
        'Returns the events of all jobs and queues, oldest first. Continue with `next_cursor`: immediately while `more` is true, even after a short or empty page, and later otherwise. You never miss an event, because the log ends before the oldest transaction that is still running. With `order=newest` the newest events come first, including those after that transaction; their `cursor` is null. In that order, `next_cursor` leads to older events until it is null. `since` leaves out older events, and may leave out those of a transaction that began before that time.',
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({
        order: z
          .enum(['oldest', 'newest'], stating('must be "oldest" or "newest"'))
          .default('oldest'),
        cursor: logCursor,
        since: instant.optional(),
        queue: queueName.optional(),
        actor: keyText(MAX_OWNER_CHARS).optional(),
        type: z.enum(LOG_EVENT_TYPES, stating('must be an event type')).optional(),
        limit: pageLimit,
      }),
      responses: {
        200: {
          description: 'A page of events.',
          body: logEventPage,
          example: { events: [EVENT], next_cursor: EVENT.cursor, more: false },
        },
      },
    },
    async ({ order, cursor = null, limit, ...query }, call) => {
      const args = { cursor, limit, filter: restrictToCaller(query, call) };
      if (order === 'newest') {
        const page = (await callValue(call.sql, 'job_events_before', args)) as LogEventPage;
        return { body: { ...page, more: page.next_cursor !== null } };
      }
      const body: LogEventPage = await callValue(call.sql, 'job_events_since', args);
      return { body };
    },
  ),
  readPastDashboard: operation(
    {
      route: 'GET /v1/dashboard',
      internal: true,
      summary: 'See the dashboard as of a past time',
      description:
        'Returns the jobs as they were at that moment, newest first. They are reconstructed from the event log. A page can be short or empty even if more pages follow, so continue until `next_before` is null. Only the first page has the counts and the queues.',
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({
        at: instant,
        queue: queueName.optional(),
        state: oneOf(JOB_STATES).optional(),
        before: checkedUuid('must be the next_before of an earlier response').optional(),
        limit: pageLimit,
      }),
      responses: { 200: { description: 'The dashboard as it was.', body: pastDashboard } },
    },
    async ({ at, before = null, limit, ...query }, call) => {
      const args = { at, before, limit, filter: restrictToCaller(query, call) };
      return { body: (await callValue(call.sql, 'dashboard_at', args)) as PastDashboard };
    },
  ),
  followEventLog: operation(
    {
      route: 'GET /v1/events/stream',
      summary: 'Follow the event log live',
      description:
        'A stream of server-sent events with five message types. `change` has `events` as in `GET /v1/events`, and `jobs`, the current state of their jobs as in `GET /v1/jobs`. `overview` is the response of `GET /v1/overview`. `reset` means that you must read everything again. `stale` means that the server could not read the database, and keeps trying. `hand_over` means that the stream is ending, so reconnect with `Last-Event-ID`. Without `Last-Event-ID` or `cursor` the stream starts now; its first `change` is empty and gives you the cursor. An event whose `cursor` is null is sent again later with the same `id`. The header `Leasehold-Feed: polls` means that the open stream queries the database every 2 seconds.',
      access: 'read',
      queueCheck: 'handler',
      // Skip the schema version check, so that a viewer can reconnect without touching the database. On some platforms, the
      // request needs no other query, because one shared object reads the event log for all viewers.
      database: false,
      letsSleep: true,
      query: z.strictObject({ cursor: logCursor, queue: queueName.optional() }),
      responses: { 200: { description: 'The stream.', mediaType: 'text/event-stream' } },
      errors: [...DATABASE_ERRORS, 'feed_full'],
    },
    // The stream ends after a few minutes, or when the caller's token expires. The caller then reconnects with its last event id.
    async ({ cursor, queue }, call: CallContext & { readonly feed: LiveFeed }) => {
      if (queue !== undefined) requireQueue(call, queue);
      // If Last-Event-ID is invalid, send a `reset` message instead of an error. EventSource always resends that header, and
      // can't recover from a 4xx.
      const header = call.request.headers.get('last-event-id') ?? '';
      const last = header === '' ? undefined : logCursor.safeParse(header);
      const stream = await call.feed.open(
        defined({
          actor: call.actor,
          cursor: last === undefined ? cursor : last.data,
          lost: last?.success === false ? true : undefined,
          queue,
          queues: call.onlyQueues,
          endsAt: call.expiresAtMs,
        }),
      );
      return createStreamResponse(stream, call.feed.polls);
    },
  ),
};

export const CHANGE_API = {
  listChanges: operation(
    {
      route: 'GET /v1/changes',
      internal: true,
      summary: 'See what people changed',
      description:
        'Lists pauses, actions on jobs, and changes to settings, schedules and limits, newest first. A bulk retry, cancel or edit is one entry per queue, so a page can exceed `limit`. Actions on jobs are kept for the `retention_days` of their queue, and changes to limits for 7 days. A page can be short or empty even if more pages follow, so continue until `next_cursor` is null.',
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({
        since: instant.optional(),
        queue: queueName.optional(),
        actor: keyText(MAX_OWNER_CHARS).optional(),
        limit: pageLimit,
        cursor: pageCursor(/^[0-9]{1,16}_[0-9]{1,18}$/),
      }),
      responses: {
        200: {
          description: 'A page of changes.',
          body: changePage,
          example: { changes: [CHANGE], next_cursor: null },
        },
      },
    },
    async ({ cursor = null, limit, ...query }, call) => ({
      body: await listChanges(call.sql, { filter: restrictToCaller(query, call), limit, cursor }),
    }),
  ),
};

/** Restricts a filter to the queues that the caller can access. Throws if the filter specifies any other queue. */
function restrictToCaller(filter: { readonly queue?: string }, call: CallContext): object {
  if (filter.queue !== undefined) requireQueue(call, filter.queue);
  return { ...filter, queues: call.onlyQueues };
}

/** Reads one page of the audit log of changes. */
export async function listChanges(
  sql: Sql,
  { filter, limit, cursor }: Args<'list_changes'>,
): Promise<ChangePage> {
  const rows: { cursor: string; change: Change | null; is_last: boolean }[] = await callSql(
    sql,
    'list_changes',
    { filter, limit, cursor },
  );
  const changes = rows.flatMap(({ change: one }) => one ?? []);
  const last = rows.at(-1);
  return {
    changes,
    next_cursor: last && (last.is_last || changes.length >= (limit ?? 0)) ? last.cursor : null,
  };
}
