/**
 * Leases over HTTP: how a worker in another process, or a person, holds a job and reports its end.
 *
 * A claim (`shared/claims/api.ts`) gives the caller a lease: the right to work on one job until a certain time. Job, owner and
 * fencing token name the lease. The owner is always the caller, and the token grows with each claim of the job. So a worker
 * whose lease has expired cannot overwrite the work of the next one: it gets `lease_lost`, and nothing changes.
 *
 * The holder renews the lease with `heartbeat`, and ends it with one report:
 *
 *   complete    the job has succeeded
 *   fail        the job is retried after a backoff, is dead, or needs a person
 *   release     another worker can take the job at once
 *   snooze      the job is due again after a delay
 *   escalate    the job waits for a person
 *   send-back   a person returns the job to the workers
 *
 * Each report is one routine of `migrations/routines/`, which holds the rules and is idempotent. A handler here calls it, and
 * says in `changed` who must wake up. Workers of this deployment call the same routines directly: see `shared/worker/`.
 */
import * as z from 'zod';

import { allowedJobs } from '../api/access.ts';
import { operation } from '../api/operation.ts';
import type { CallContext } from '../api/operation.ts';
import { callSql, callValue } from '../database/call-sql.ts';
import { attemptError } from '../jobs/attempt-error.ts';
import { FAILURE_CLASSES } from '../jobs/errors.ts';
import { toStorableResult } from '../jobs/payload.ts';
import type { Job } from '../jobs/schemas.ts';
import { LeaseholdError } from '../lib/errors.ts';
import {
  anyJson,
  fencingToken,
  instantText,
  integer,
  JOB_ID,
  jobId,
  leaseFields,
  named,
  oneOf,
  openEnum,
  reportedText,
  seconds,
  stepName,
  textForPeople,
  uuidText,
} from '../lib/fields.ts';
import type { JsonObject, JsonValue } from '../lib/json.ts';
import {
  MAX_CLAIM_BATCH,
  MAX_DELAY_SECONDS,
  MAX_ERROR_BYTES,
  MAX_ERROR_MESSAGE_CHARS,
  MAX_LEASE_SECONDS,
  MAX_NOTE_CHARS,
  MAX_PROGRESS_CHARS,
  MAX_REASON_CHARS,
  MAX_RESULT_BYTES,
  MAX_RESULT_PROBLEM_CHARS,
  MAX_RETRY_AFTER_SECONDS,
  MIN_LEASE_SECONDS,
  MIN_SNOOZE_SECONDS,
} from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import { decode } from '../lib/values.ts';
import type { Heartbeat } from './store.ts';

/** Renews a lease. The worker proves progress with a higher `step` or a new `progress`. */
const heartbeatRequest = named(
  'HeartbeatRequest',
  z.strictObject(
    {
      ...leaseFields,
      step: integer(0, Number.MAX_SAFE_INTEGER),
      progress: reportedText(MAX_PROGRESS_CHARS).optional(),
      lease_seconds: integer(MIN_LEASE_SECONDS, MAX_LEASE_SECONDS).optional(),
    },
    stating('must be an object with "fencing_token" and "step"'),
  ),
);

const SECONDS_RULE = 'must be a number of seconds';

/** Any value is accepted. If a report were rejected, the job would stay leased and the reason would be lost. */
const reportedError = z
  .unknown()
  .optional()
  .transform(attemptError)
  .meta({
    description:
      'should be an object with "code", "message" and any details; ' +
      `at most ${MAX_ERROR_BYTES} bytes of JSON are kept, with ${MAX_ERROR_MESSAGE_CHARS} characters of the message`,
    properties: {
      code: { description: 'names the kind of failure, such as `smtp_timeout`' },
      message: { description: 'says what went wrong, for people' },
    },
  });

const runMs = integer(0, 2 ** 31 - 1)
  .optional()
  .meta({
    description:
      'is how long the work on this job took, in milliseconds; at most the time from claim to report counts, which is also the default',
  });

/** Reports a failed attempt. Without a `class` it is `unknown`, and the queue can set a smaller number of attempts for it. */
const failRequest = named(
  'FailRequest',
  z.strictObject(
    {
      ...leaseFields,
      error: reportedError,
      run_ms: runMs,
      min_delay_ms: integer(0, 3_600_000).optional().meta({
        description: 'is the shortest pause before the retry, for a handler that is still running',
      }),
      class: oneOf(FAILURE_CLASSES).default('unknown'),
      // Workers pass on what another service asked for, so a value outside the range is adjusted, not rejected.
      retry_after_seconds: z
        .number(stating(SECONDS_RULE))
        .transform((value) => Math.min(Math.max(value, 0), MAX_RETRY_AFTER_SECONDS))
        .meta({ description: `${SECONDS_RULE}; larger values count as ${MAX_RETRY_AFTER_SECONDS}` })
        .optional(),
    },
    stating('must be an object with "fencing_token" and "error"'),
  ),
);

/** Releases the job, so that any worker can take it at once. */
const releaseRequest = named(
  'ReleaseRequest',
  z.strictObject(
    { ...leaseFields, reason: reportedText(MAX_REASON_CHARS).optional() },
    stating('must be an object with "fencing_token"'),
  ),
);

/** Postpones the job. This does not count as an attempt. */
const snoozeRequest = named(
  'SnoozeRequest',
  z.strictObject(
    {
      ...leaseFields,
      delay_seconds: seconds(MIN_SNOOZE_SECONDS, MAX_DELAY_SECONDS),
      reason: reportedText(MAX_REASON_CHARS).optional(),
    },
    stating('must be an object with "fencing_token" and "delay_seconds"'),
  ),
);

/** Ends the attempt and asks a person a question about the job. */
const escalateRequest = named(
  'EscalateRequest',
  z.strictObject(
    { ...leaseFields, question: reportedText(MAX_NOTE_CHARS) },
    stating('must be an object with "fencing_token" and "question"'),
  ),
);

/** A person sends the job back to its queue, with a note for the next worker. */
const sendBackRequest = named(
  'SendBackRequest',
  z.strictObject(
    {
      fencing_token: fencingToken,
      note: textForPeople(1, MAX_NOTE_CHARS),
      from_step: stepName.optional(),
      anyway: z.boolean(stating('must be true or false')).optional(),
    },
    stating('must be an object with "fencing_token" and "note"'),
  ),
);

/** The lease is renewed. With `cancel_requested`, the worker must stop and report. */
const heartbeatOutcome = named(
  'HeartbeatOutcome',
  z.object({
    outcome: z.literal('held'),
    lease_expires_at: instantText,
    lease_remaining_ms: z.number(),
    cancel_requested: z.boolean(),
  }),
);

/** The state of the job after a failed attempt. `escalated`: it needs a person. */
const failOutcome = named(
  'FailOutcome',
  z.union([
    z.object({ outcome: z.literal('pending'), run_at: instantText, more_due: z.boolean() }),
    z.object({ outcome: z.enum(['dead', 'escalated', 'cancelled']), more_due: z.boolean() }),
  ]),
);

/** The job needs a person now. `cancelled`: it was cancelled while it ran. */
const escalateOutcome = named(
  'EscalateOutcome',
  z.object({
    outcome: openEnum(['escalated', 'cancelled']),
    more_due: z.boolean(),
  }),
);

/** The state of a job that was released, snoozed or sent back. */
const requeueOutcome = named(
  'RequeueOutcome',
  z.union([
    z.object({ outcome: z.literal('pending'), run_at: instantText }),
    z.object({ outcome: z.literal('cancelled') }),
  ]),
);

/** `escalated`: the job waits for a person, because a person had it or workers have released it too often. */
const releaseOutcome = named(
  'ReleaseOutcome',
  z.union([requeueOutcome, z.object({ outcome: z.literal('escalated') })]),
);

/** Any value is accepted. If the report were rejected, the work would be done again. */
const reportedResult = z
  .custom<JsonValue>()
  .optional()
  .meta({
    description: `may be any JSON; above ${MAX_RESULT_BYTES} bytes as text it is left out, and the job still succeeds`,
  });

const successFields = {
  ...leaseFields,
  result: reportedResult,
  result_types: anyJson.optional(),
  result_problem: reportedText(MAX_RESULT_PROBLEM_CHARS).optional(),
  run_ms: runMs,
};

/** Reports success. `result_problem` says why the worker could not send a result. */
const completeRequest = named(
  'CompleteRequest',
  withResultOrProblem(
    z.strictObject(successFields, stating('must be an object with "fencing_token"')),
  ),
);

/** The job has ended; `cancelled` if it was cancelled while it ran. */
const completeOutcome = named(
  'CompleteOutcome',
  z.object({ outcome: z.enum(['succeeded', 'cancelled']) }),
);

const REPORTS_RULE = `must be an array of 1 to ${MAX_CLAIM_BATCH} reports`;

const report = withResultOrProblem(
  z.strictObject(
    { id: jobId, ...successFields },
    stating('must be an object with "id" and "fencing_token"'),
  ),
);

const completeBatchRequest = named(
  'CompleteBatchRequest',
  z.strictObject(
    {
      reports: z
        .array(report, stating(REPORTS_RULE))
        .min(1, REPORTS_RULE)
        .max(MAX_CLAIM_BATCH, REPORTS_RULE)
        .refine(
          (reports) => new Set(reports.map(({ id }) => id)).size === reports.length,
          'names a job more than once',
        ),
    },
    stating('must be an object with "reports"'),
  ),
);

/** One outcome per report, in the same order. */
const completeBatchOutcome = named(
  'CompleteBatchOutcome',
  z.object({
    jobs: z.array(
      z.object({ id: uuidText, outcome: z.enum(['succeeded', 'cancelled', 'lease_lost']) }),
    ),
  }),
);

function withResultOrProblem<
  Schema extends z.ZodType<{ result?: unknown; result_problem?: unknown }>,
>(schema: Schema): Schema {
  return schema
    .refine((request) => request.result === undefined || request.result_problem === undefined, {
      path: ['result_problem'],
      message: 'cannot be given together with "result"',
    })
    .meta({ not: { required: ['result', 'result_problem'] } });
}

const lease = {
  access: 'work',
  queueCheck: 'job',
  params: { id: jobId },
  errors: ['lease_lost', 'not_found'],
  isUnderLease: true,
} as const;
const leaseOfAnyone = { ...lease, access: ['work', 'human'] } as const;
const example = <Body extends JsonObject>(body: Body) => ({ fencing_token: '7', ...body });
const newState = <Body extends z.ZodType>(body: Body, sample: JsonObject) => ({
  200: { description: 'The state of the job now.', body, example: sample },
});
const requeued = newState(requeueOutcome, {
  outcome: 'pending',
  run_at: '2030-01-31T13:00:00.000Z',
});

export const LEASE_API = {
  heartbeatLease: operation(
    {
      route: 'POST /v1/leases/:id/heartbeat',
      ...leaseOfAnyone,
      summary: 'Renew a lease',
      description:
        'Prove that the work makes progress: send a higher `step` or a new `progress`, or the lease is not extended. After `lease_lost`, stop working, because another worker may have the job.',
      body: heartbeatRequest,
      example: example({ step: 4, progress: '40 of 100 rows' }),
      responses: {
        200: {
          description: 'You still hold the job.',
          body: heartbeatOutcome,
          example: {
            outcome: 'held',
            lease_expires_at: '2030-01-31T12:01:00.000Z',
            lease_remaining_ms: 30_000,
            cancel_requested: false,
          },
        },
      },
    },
    async (beat, call) => {
      await guardWorkersLease(call, beat.id);
      const held = requireLease<Heartbeat>(
        await callSql(call.sql, 'heartbeat', withLease(beat, call)),
      );
      return {
        body: {
          outcome: held.outcome,
          lease_expires_at: held.lease_expires_at.toISOString(),
          lease_remaining_ms: Number(held.lease_remaining_ms),
          cancel_requested: held.cancel_requested,
        },
      };
    },
  ),
  completeLease: operation(
    {
      route: 'POST /v1/leases/:id/complete',
      ...leaseOfAnyone,
      summary: 'Report success',
      description:
        'Ends the job. For a question, `result` is the answer. If you get no response, repeat the call: you get the same response.',
      body: completeRequest,
      example: example({ result: { sent: true } }),
      responses: {
        200: {
          description: 'The job has ended.',
          body: completeOutcome,
          example: { outcome: 'succeeded' },
        },
      },
    },
    async (success, call) => {
      const report = toReport(success, call);
      await guardWorkersLease(call, success.id);
      const routine = call.scopes.has('human') ? 'complete_as_person' : 'complete';
      const end = requireLease<Completed>(await callSql(call.sql, routine, report));
      return { body: { outcome: end.outcome }, changed: wakeNext(call, [end]) };
    },
  ),
  completeLeases: operation(
    {
      route: 'POST /v1/leases/complete',
      summary: 'Report the success of many jobs',
      description:
        'Each job has its own outcome. It is `lease_lost` if you do not hold the job, or if your token may not use its queue. If you get no response, repeat the call.',
      access: 'work',
      queueCheck: 'handler',
      isUnderLease: true,
      body: completeBatchRequest,
      example: { reports: [example({ id: JOB_ID, result: { sent: true } })] },
      responses: {
        200: {
          description: 'One outcome per report, in the same order.',
          body: completeBatchOutcome,
          example: { jobs: [{ id: JOB_ID, outcome: 'succeeded' }] },
        },
      },
    },
    async (request, call) => {
      const ids = request.reports.map(({ id }) => id);
      const allowed = await allowedJobs(call, ids);
      const reports = request.reports
        .filter(({ id }) => allowed.includes(id))
        .map((one) => toReport(one, call));
      const ends = reports.length === 0 ? [] : await completeAll(call, reports);
      const jobs = ids.map((id) => ({
        id,
        outcome: ends[allowed.indexOf(id)]?.outcome ?? 'lease_lost',
      }));
      return { body: { jobs }, changed: wakeNext(call, ends) };
    },
  ),
  failLease: operation(
    {
      route: 'POST /v1/leases/:id/fail',
      ...lease,
      summary: 'Report a failure',
      description:
        'Ends the attempt. The job waits for a retry or, when none is left, is dead. In a queue with `on_exhausted: escalate` it needs a person instead: the outcome is `escalated`. Send the class `permanent` when no retry can help, and `transient` when the problem will pass.',
      body: failRequest,
      example: example({
        error: { code: 'smtp_timeout', message: 'No answer in 10 s.' },
        class: 'transient',
      }),
      responses: newState(failOutcome, {
        outcome: 'pending',
        run_at: '2030-01-31T12:00:04.000Z',
        more_due: false,
      }),
    },
    async ({ retry_after_seconds: after, ...failure }, call) => {
      const args = {
        ...withLease(failure, call),
        retry_after_ms: after && Math.round(after * 1000),
      };
      const end = requireLease<Failed>(await callSql(call.sql, 'fail', args));
      const { outcome, run_at: runAt, more_due } = end;
      const changed = wakeNext(call, [
        { wakes_parent: outcome === 'dead' || outcome === 'cancelled' },
      ]);
      if (outcome !== 'pending') return { body: { outcome, more_due }, changed };
      const body = { outcome, run_at: (runAt as Date).toISOString(), more_due };
      return { body, changed: { ...changed, runAt: [runAt as Date] } };
    },
  ),
  releaseLease: operation(
    {
      route: 'POST /v1/leases/:id/release',
      ...leaseOfAnyone,
      summary: 'Release a job',
      description:
        'Any worker can take the job at once, or any person if a person had it. This does not count as an attempt. After 1,000 releases by workers, the next one hands the job to a person: the outcome is `escalated`.',
      body: releaseRequest,
      example: example({ reason: 'shutting down' }),
      responses: newState(releaseOutcome, {
        outcome: 'pending',
        run_at: '2030-01-31T12:00:02.000Z',
      }),
    },
    async (request, call) => {
      await guardWorkersLease(call, request.id);
      const end = requireLease<Requeued | { outcome: 'escalated' }>(
        await callSql(call.sql, 'release', withLease(request, call)),
      );
      // A question may have passed its timeout while the person held it, so the job that asked may be due now.
      if (end.outcome === 'escalated')
        return { body: { outcome: end.outcome }, changed: { dispatch: true } };
      return toRequeueResponse(end);
    },
  ),
  escalateLease: operation(
    {
      route: 'POST /v1/leases/:id/escalate',
      ...lease,
      summary: 'Ask a person',
      description:
        'For a decision that the worker cannot or must not make. The attempt ends, and the job waits for a person. That person does the work, sends the job back with a note, or cancels it.',
      body: escalateRequest,
      example: example({ question: 'The order has two addresses: which one counts?' }),
      responses: newState(escalateOutcome, { outcome: 'escalated', more_due: false }),
    },
    async (request, call) => {
      const { outcome, more_due } = requireLease<{
        outcome: 'escalated' | 'cancelled' | 'lease_lost';
        more_due: boolean;
      }>(await callSql(call.sql, 'escalate', withLease(request, call)));
      return {
        body: { outcome, more_due },
        changed: wakeNext(call, [{ wakes_parent: outcome === 'cancelled' }]),
      };
    },
  ),
  snoozeLease: operation(
    {
      route: 'POST /v1/leases/:id/snooze',
      ...lease,
      summary: 'Snooze a job',
      description:
        'The job waits for `delay_seconds` and is then due again. This does not count as an attempt. A job can be snoozed `max_snoozes` times, a setting of its queue; after that the call is rejected.',
      body: snoozeRequest,
      example: example({ delay_seconds: 3600, reason: 'The shop opens at nine.' }),
      responses: requeued,
    },
    async ({ delay_seconds: delay, ...request }, call) => {
      const args = { ...withLease(request, call), delay_ms: Math.round(delay * 1000) };
      return toRequeueResponse(requireLease<Requeued>(await callSql(call.sql, 'snooze', args)));
    },
  ),
  sendBackLease: operation(
    {
      route: 'POST /v1/leases/:id/send-back',
      ...lease,
      access: 'human',
      summary: 'Send a job back to the workers',
      description:
        'For a job that you have claimed as a person. It gets all its attempts again, and the worker gets your note. The same steps run again as after `retryDeadJobs`.',
      body: sendBackRequest,
      example: example({ note: 'Use the address on the invoice.' }),
      responses: requeued,
      errors: [...lease.errors, 'dedup_key_taken', 'error_handled'],
    },
    async (request, call) => {
      const end = requireLease<
        Requeued | { outcome: 'dedup_key_taken'; clash: string } | { outcome: 'error_handled' }
      >(await callSql(call.sql, 'send_back', withLease(request, call)));
      if (end.outcome === 'error_handled') {
        throw new LeaseholdError(
          'error_handled',
          'The handler has gone on after the error that ended the job, for example with an undo. You still hold the job.',
        );
      }
      if (end.outcome === 'dedup_key_taken') {
        throw new LeaseholdError(
          'dedup_key_taken',
          'Another live job has the dedup key of this one. You still hold the job.',
          { facts: { clash: end.clash } },
        );
      }
      const queues = await callSql(call.sql, 'job_queues', { job_ids: [request.id] });
      return {
        body: toRequeueResponse(end).body,
        changed: { queues: queues.map(({ queue }) => queue ?? ''), dispatch: true },
      };
    },
  ),
};

type Completed = {
  outcome: 'succeeded' | 'cancelled' | 'lease_lost';
  keyed_queue?: string | null;
  wakes_parent: boolean | null;
};
type Failed = {
  outcome: 'pending' | 'dead' | 'escalated' | 'cancelled' | 'lease_lost';
  run_at: Date | null;
  more_due: boolean;
};
type Requeued = { outcome: 'pending' | 'cancelled' | 'lease_lost'; run_at: Date | null };

/** The owner of the lease is always the caller, so no request can report for another worker. */
function withLease<Request extends { readonly id: string }>(
  { id, ...fields }: Request,
  call: CallContext,
) {
  return { ...fields, job_id: id, owner: call.actor };
}

function toReport(success: z.infer<typeof report>, call: CallContext) {
  // Rejecting the report would run the job again. So decoding and encoding drops type annotations that don't fit the result.
  const returned = decode(success.result, success.result_types);
  const { result, resultTypes, resultProblem } = toStorableResult(returned);
  return {
    ...withLease(success, call),
    result,
    result_types: resultTypes,
    result_problem: resultProblem ?? success.result_problem,
  };
}

/** Stores the reports of jobs that nobody has locked, and only then waits for the others. */
async function completeAll(
  { sql, actor: owner }: CallContext,
  reports: readonly object[],
): Promise<Completed[]> {
  const ends: (Completed | { outcome: 'locked' })[] = await callSql(sql, 'complete_batch', {
    owner,
    reports,
    wait: false,
  });
  if (ends.every(({ outcome }) => outcome !== 'locked')) return ends as Completed[];
  // Reports are idempotent, so we can send the whole batch again, this time waiting for locks.
  return await callSql(sql, 'complete_batch', { owner, reports });
}

/** A person may have the same name as a worker, but must not use that worker's lease. Only people need the extra query. */
async function guardWorkersLease(call: CallContext, jobId: string): Promise<void> {
  if (call.scopes.has('work')) return;
  const job = await callValue<'get_job', Job | null>(call.sql, 'get_job', { job_id: jobId });
  if (job?.state === 'running') requireLease([]);
}

/** Throws `lease_lost`, an error code of its own: it tells the worker to stop, while other errors can be retried. */
export function requireLease<End extends { readonly outcome: string }>([end]: readonly End[]) {
  if (end !== undefined && end.outcome !== 'lease_lost')
    return end as End & { readonly outcome: Exclude<End['outcome'], 'lease_lost'> };
  throw new LeaseholdError(
    'lease_lost',
    'The lease has ended, or the job has ended or runs under a newer fencing token.',
  );
}

/**
 * After an attempt, another job may start. Workers that claim over HTTP ask for it themselves. The dispatcher starts parents,
 * and the jobs of ordering keys whose handlers run in this deployment.
 */
function wakeNext({ handlers }: CallContext, ends: readonly Omit<Completed, 'outcome'>[]) {
  return {
    dispatch: ends.some(
      (end) => end.wakes_parent === true || handlers.serves(end.keyed_queue ?? ''),
    ),
  };
}

function toRequeueResponse({ run_at: runAt }: Requeued) {
  // A parent, or the next job of an ordering key, may start now.
  if (runAt === null)
    return { body: { outcome: 'cancelled' as const }, changed: { dispatch: true } };
  return {
    body: { outcome: 'pending' as const, run_at: runAt.toISOString() },
    changed: { runAt: [runAt] },
  };
}
