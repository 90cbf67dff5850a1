import * as z from 'zod';

import { allowsQueue } from '../actions/context.ts';
import { requireAllQueues, requireQueue } from './access.ts';
import { DATABASE_ERRORS, operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import { callValue } from '../database/call-sql.ts';
import { checkSchema, SCHEMA_VERSION } from '../database/schema.ts';
import { describeProblem, readProblems } from '../health/problems.ts';
import { waitAtMost } from '../lib/async.ts';
import { defined } from '../lib/collections.ts';
import { ERROR_CODES } from '../lib/error-codes.ts';
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import {
  count,
  instant,
  instantText,
  named,
  openEnum,
  queueName,
  uuidText,
} from '../lib/fields.ts';
import { MAX_DELAY_SECONDS, MAX_WAKE_QUEUES, REPORT_MARGIN_MS } from '../lib/limits.ts';
import { ALERT_TYPE } from '../lib/names.ts';
import { stating } from '../lib/parse.ts';
import type { Overview } from '../queues/schemas.ts';
import { FORWARDED } from '../dispatch/forward.ts';
import type { DispatchDeps } from '../dispatch/platform.ts';
import { runRelay } from '../dispatch/tasks.ts';
import { runWork } from '../dispatch/work.ts';
import { receiveWakeUp } from '../dispatch/wake-ups.ts';

/**
 * A request to run a job from `queue`. If `relay` is true, the call publishes outbox events instead, and just echoes `queue`
 * back.
 */
const workRequest = named(
  'WorkRequest',
  z.strictObject(
    {
      queue: queueName,
      relay: z.boolean(stating('must be true or false')).default(false),
    },
    stating('must be an object with "queue" and "relay"'),
  ),
);

const QUEUES_RULE = `must be an array of at most ${MAX_WAKE_QUEUES} queue names`;

/**
 * Notifies the service that jobs or events were added through SQL. `next_due_at` is when the earliest delayed job is due, or null
 * if no job is delayed. If it is omitted, the service looks it up in the database.
 */
const wakeRequest = named(
  'WakeRequest',
  z.strictObject(
    {
      queues: z
        .array(queueName, stating(QUEUES_RULE))
        .max(MAX_WAKE_QUEUES, QUEUES_RULE)
        .default([]),
      next_due_at: instant.nullable().optional(),
      events: z.boolean(stating('must be true or false')).default(false),
    },
    stating('must be an object; "queues", "next_due_at" and "events" are optional'),
  ),
);

/** The outcome of a work request. If several jobs ran, the fields describe the last one. */
const workOutcome = named(
  'WorkOutcome',
  z.object({
    outcome: openEnum([
      'no_handler',
      'no_publisher',
      'relayed',
      'empty',
      'no_time',
      'woken',
      'succeeded',
      'retrying',
      'dead',
      'escalated',
      'snoozed',
      'suspended',
      'released',
      'cancelled',
      'lease_lost',
      'unknown',
    ]),
    queue: z.string(),
    job_id: uuidText.optional(),
    type: z.string().optional(),
    attempt: count.optional(),
    more_due: z.boolean().optional(),
    jobs_run: count.optional(),
    code: z.string().optional(),
    run_at: instantText.optional(),
    result_problem: z.string().optional(),
    published: count.optional(),
    failed: count.optional(),
    quarantined: count.optional(),
    ended: z.string().optional(),
  }),
);

/** The response that confirms the service is running. */
const health = named('Health', z.object({ status: z.literal('ok') }));

/**
 * The response when the database is reachable and its schema is compatible with the code. `last_tick_at` is when a tick last
 * completed.
 */
const ready = named(
  'Ready',
  z.object({
    status: z.literal('ready'),
    schema_version: count,
    code_schema_version: count,
    last_tick_at: instantText.nullable(),
  }),
);

/** Describes a token's owner. `queues` is null if the token can access all queues. */
const caller = named(
  'Caller',
  z.object({
    actor: z.string(),
    scopes: z.array(z.string()),
    queues: z.array(z.string()).nullable(),
    expires_at: instantText.nullable(),
  }),
);

/** A problem document (RFC 9457). Some error codes add their own fields, such as `actual_count`. */
export const problem = named(
  'Problem',
  z.looseObject({
    type: z.string(),
    title: z.string(),
    status: z.int().min(400).max(599),
    detail: z.string(),
    code: openEnum(ERROR_CODES),
    remedy: z.string(),
    problems: z.array(z.object({ path: z.string(), message: z.string() })).optional(),
    request_id: z.string(),
  }),
);

export const SERVICE_API = {
  health: operation(
    {
      route: 'GET /v1/health',
      access: 'public',
      queueCheck: 'none',
      database: false,
      summary: 'Check that the service is running',
      description: 'Does not use the database, so a monitor does not keep it awake.',
      responses: {
        200: { description: 'The service is running.', body: health, example: { status: 'ok' } },
      },
    },
    () => ({ body: { status: 'ok' } }),
  ),
  ready: operation(
    {
      route: 'GET /v1/ready',
      summary: 'Check that the service is ready',
      description:
        'Checks that the database responds and that its schema matches the code. With `check=work`, it also fails while writes are failing, an alert is undelivered after 2 minutes, or any queue has a critical problem. Use this mode for a monitor, not for a load balancer. The response mentions only queues that the token may use. Each call wakes a sleeping database.',
      access: 'read',
      queueCheck: 'none',
      database: false, // the handler checks the schema itself
      responses: { 200: { description: 'The service is ready.', body: ready } },
      query: z.strictObject({ check: z.enum(['work'], stating('must be "work"')).optional() }),
      errors: [...DATABASE_ERRORS, 'work_stalled'],
    },
    async ({ check }, call: CallContext & DispatchDeps) => {
      const { log, timer, sql } = call;
      const checked = await waitAtMost(timer, READY_TIMEOUT_MS, async (signal) => {
        const { version } = await checkSchema(sql, { signal });
        const lastTickAt = await callValue(sql, 'last_maintenance', { name: 'tick' }, { signal });
        if (check === 'work') await checkWork(call, signal);
        return {
          status: 'ready' as const,
          schema_version: version,
          code_schema_version: SCHEMA_VERSION,
          last_tick_at: lastTickAt?.toISOString() ?? null,
        };
      });
      if (checked.kind === 'value') return { body: checked.value };
      const cause = checked.kind === 'error' ? checked.error : undefined;
      const error = notReady(cause);
      log.warn('not_ready', errorFields(cause ?? error));
      throw error;
    },
  ),
  readCaller: operation(
    {
      route: 'GET /v1/me',
      internal: true,
      summary: 'See what your token allows',
      description: "Returns the token's scopes, queues and expiry, and its name in the event log.",
      access: 'any_token',
      queueCheck: 'none',
      database: false,
      responses: {
        200: {
          description: "The caller's identity and permissions.",
          body: caller,
          example: {
            actor: 'ada',
            scopes: ['read', 'work'],
            queues: ['emails'],
            expires_at: '2030-01-31T12:00:00.000Z',
          },
        },
      },
    },
    (_, { actor, scopes, onlyQueues, expiresAtMs }) => ({
      body: {
        actor,
        scopes: [...scopes],
        queues: onlyQueues ?? null,
        expires_at: expiresAtMs === undefined ? null : new Date(expiresAtMs).toISOString(),
      },
    }),
  ),
  work: operation(
    {
      route: 'POST /v1/work',
      internal: true,
      summary: 'Run a job from a queue now',
      description:
        'Claims a due job, runs it, and then responds. A deployment can be configured to run several jobs per call. A Node process that runs jobs only wakes its worker, and returns `woken`. With `relay`, the call publishes outbox events instead. You rarely need this call, because the service starts new jobs automatically. The request is safe to repeat.',
      access: 'work',
      queueCheck: 'handler',
      body: workRequest,
      example: { queue: 'emails' },
      idempotencyKey: 'ignored',
      responses: {
        200: {
          description: 'What the call did.',
          body: workOutcome,
          example: { outcome: 'empty', queue: 'emails' },
        },
      },
    },
    async ({ queue, relay }, call: CallContext & DispatchDeps) => {
      if (relay) {
        requireAllQueues(call);
        const pass = await runRelay(call);
        if (!pass?.batches) return { body: { outcome: pass ? 'empty' : 'no_publisher', queue } };
        const { published, failed, quarantined, ended } = pass;
        return { body: { outcome: 'relayed', queue, published, failed, quarantined, ended } };
      }
      requireQueue(call, queue);
      // In a long-running process, just wake the worker. Running the job here would bypass the worker's concurrency limit.
      if (call.platform.role === 'server')
        return { body: { outcome: 'woken', queue }, changed: { queues: [queue] } };
      // Make our own worker the lease's owner, not the caller. Otherwise the caller could use the lease to forge the job's
      // outcome over HTTP.
      const ended = await runWork(call, { queue, owner: call.platform.workerName });
      const last = ended.at(-1);
      if (last === undefined)
        return { body: { outcome: explainIdle(call, queue), queue }, changed: { dispatch: true } };
      const { job, outcome, code, runAt, resultProblem } = last;
      const moreDue = (await callValue(call.sql, 'has_due', { queue }).catch(() => true)) === true;
      const body = {
        outcome,
        queue,
        job_id: job.job_id,
        type: job.type,
        attempt: job.attempt,
        more_due: moreDue,
        jobs_run: ended.length,
        ...defined({ code, run_at: runAt?.toISOString(), result_problem: resultProblem }),
      };
      return { body, changed: { dispatch: moreDue } };
    },
  ),
  wake: operation(
    {
      route: 'POST /v1/wake',
      summary: 'Wake the service after adding jobs by SQL',
      description:
        'Call this after the commit. A call without a body is always enough: the service then looks for all due work in the database. To start jobs faster, list their queues in `queues`. To avoid that query, set `next_due_at` to the time when the first delayed job is due, or to null when no job is delayed. Set `events` to true when there are events to publish. If the call is lost, the jobs start later.',
      access: ['enqueue', 'wake'],
      queueCheck: 'handler',
      database: false,
      body: wakeRequest,
      bodyOptional: true,
      example: { queues: ['emails'] },
      idempotencyKey: 'ignored',
      responses: { 202: { description: 'The service starts the work.' } },
    },
    // The wake-ups are sent after the response. Requests that arrive close together share one database query.
    ({ queues, next_due_at: nextDueAt, events }, call: CallContext & DispatchDeps) => {
      for (const queue of queues) requireQueue(call, queue);
      if (events) requireAllQueues(call);
      const latest = call.clock.now() + MAX_DELAY_SECONDS * 1000;
      const time = nextDueAt ? Math.min(Date.parse(nextDueAt), latest) : Infinity;
      if (call.request.headers.has(FORWARDED)) {
        receiveWakeUp(call, { queues, time, relay: events });
        return {};
      }
      call.feed.changed();
      // If the request lists queues, wake the dispatcher too. Those queues may have many new jobs, and only the dispatcher can
      // count them and start enough workers.
      const dispatch = queues.length > 0 || nextDueAt === undefined;
      const changed = { queues, relay: events, dispatch };
      if (!nextDueAt) return { changed };
      return { changed: { ...changed, runAt: [new Date(time)] } };
    },
  ),
};

/**
 * The readiness check's timeout, which is shorter than a typical probe's. A database that is waking up may need several probes.
 */
const READY_TIMEOUT_MS = 8000;
const READY_RETRY_SECONDS = 5;
const DELIVERY_MS = 120_000;

/** @throws {LeaseholdError} `work_stalled`, including when alerts aren't being delivered; `database_unavailable` */
async function checkWork(call: CallContext & DispatchDeps, signal: AbortSignal): Promise<void> {
  // Try a write, because a read would succeed even if the database were read-only, full, or waiting for a standby.
  await callValue(call.sql, 'check_writes', {}, { signal });
  const outage = call.writes?.outage;
  if (outage?.isFailing)
    throw new LeaseholdError('work_stalled', `Writes keep failing. ${outage.cause}`);
  const alerts: Overview = await callValue(call.sql, 'overview', { queues: [ALERT_TYPE] });
  if (Date.parse(alerts.at) - Date.parse(alerts.queues[0]?.oldest_job?.since ?? '') >= DELIVERY_MS)
    throw new LeaseholdError(
      'work_stalled',
      `An alert in the queue ${ALERT_TYPE} has not been delivered.`,
    );
  const report = await readProblems(call.sql);
  const stalled = report.problems.filter(
    (one) => one.severity === 'critical' || one.queue === ALERT_TYPE,
  );
  if (stalled.length === 0) return;
  const named = stalled.find(({ queue }) => allowsQueue(call, queue ?? ''));
  const message = named ? describeProblem(named, Date.parse(report.at)) : 'Work is stalled';
  throw new LeaseholdError('work_stalled', `${message}.`);
}

/** Returns the reason why the worker didn't claim a job. */
function explainIdle({ clock, handlers, platform }: DispatchDeps, queue: string) {
  const served = handlers.getQueue(queue);
  if (served === undefined) return 'no_handler';
  const neededMs = (served.timeoutSeconds ?? 0) * 1000 + REPORT_MARGIN_MS;
  return platform.deadline() - clock.now() <= neededMs ? 'no_time' : 'empty';
}

/** Reports any database failure as "not ready" (503), so that the probe retries. */
function notReady(cause: unknown): LeaseholdError {
  if (cause instanceof LeaseholdError && cause.code !== 'database_error') return cause;
  return new LeaseholdError('database_unavailable', 'The database did not respond in time.', {
    cause,
    retryAfterSeconds: READY_RETRY_SECONDS,
  });
}
