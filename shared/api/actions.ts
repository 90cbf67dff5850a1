/**
 * The HTTP endpoints that change existing jobs. Each one authorizes the caller and then runs its action from `shared/actions/`.
 *
 * Every endpoint accepts a `job`, identified by id or by key. Cancel, retry and delete also accept a list of `jobs` or a
 * `filter`. Reschedule accepts a list too. The response has a count and a list of outcomes. An
 * unknown job gets the outcome `not_found` rather than an HTTP error. So does the id of a job that
 * the caller can't access.
 *
 * To retry or delete jobs, or to cancel the state `dead`, the caller must give a reason. By filter,
 * that takes two requests: a dry run counts the matches, and the real request must confirm that
 * count. A cancel by id, key or tag needs neither, because it calls off that work in any state.
 * Repeating a request with the same `Idempotency-Key` is a no-op, even if a job has died again since.
 */
import * as z from 'zod';

import { cancel } from '../actions/cancel.ts';
import { allowedJobs } from '../actions/context.ts';
import { deleteJobs, rerun, reschedule, retry, sendSignal } from '../actions/jobs.ts';
import { rerunMany } from '../actions/rerun-many.ts';
import { rescheduleMany } from '../actions/reschedule-many.ts';
import { findStopped, getStates, hasOnly, jobFilter, notFound } from '../actions/select.ts';
import type { Outcome, Result } from '../actions/select.ts';
import type { Ref } from '../jobs/keys.ts';
import { jobOptions, messageCounts, retryRepeats } from '../jobs/schemas.ts';
import type { Job } from '../jobs/schemas.ts';
import {
  arrayOf,
  checkedUuid,
  count,
  instant,
  instantText,
  integer,
  JOB_ID,
  jobId,
  jsonWithin,
  keyText,
  named,
  oneOf,
  openEnum,
  pageCursor,
  queueName,
  reportedText,
  reportedTextFilter,
  stepName,
  textForPeople,
  typeAnnotations,
  typeName,
  uuidText,
} from '../lib/fields.ts';
import {
  MAX_FINGERPRINT_CHARS,
  MAX_KEY_CHARS,
  MAX_MATCHING_JOBS,
  MAX_PAYLOAD_BYTES,
  MAX_REASON_CHARS,
  MAX_RESOLVED_JOBS,
  MAX_RETRIES_PER_SECOND,
  MAX_TAG_CHARS,
} from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import {
  isInternal,
  listedQueue,
  requireAllQueues,
  requireJob,
  requireOperatorOrLease,
  requirePublicInDatabase,
  requirePublicJob,
  requireQueue,
  requireScope,
} from './access.ts';
import { operation } from './operation.ts';
import type { CallContext } from './operation.ts';

const REF_RULE =
  'must be the id of a job, an object with "queue" and "dedup_key", or one with "type" and one of "dedup_key", "debounce_key" and "unique_key"';
const SELECTION_RULE = 'must be an object with one of "job", "jobs" and "filter"';
const CURSOR =
  /^[0-9]{1,9}((_[0-9]{1,16}_[0-9]{1,16})?_[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?$/;

const key = keyText(MAX_KEY_CHARS).optional();
export const jobKey = z
  .strictObject({
    queue: queueName.optional(),
    type: typeName.optional(),
    dedup_key: key,
    debounce_key: key,
    unique_key: key,
  })
  .refine(
    ({ queue, type, dedup_key, debounce_key, unique_key }) =>
      [dedup_key, debounce_key, unique_key].filter((one) => one !== undefined).length === 1 &&
      (type ?? (dedup_key && queue)) !== undefined,
    REF_RULE,
  );
const jobRef = z.union([jobId, jobKey], stating(REF_RULE)).meta({ description: REF_RULE });
const reason = textForPeople(1, MAX_REASON_CHARS);
const flag = z.boolean(stating('must be true or false')).optional();

const stoppedUntil = instant
  .optional()
  .describe('leaves a job alone, as `changed`, if it died or was escalated after this time');

const selection = z.strictObject(
  {
    job: jobRef.optional(),
    jobs: arrayOf(jobRef, MAX_RESOLVED_JOBS, 'ids or keys').optional(),
    filter: jobFilter.optional(),
    dry_run: flag,
    expected_count: integer(0, MAX_MATCHING_JOBS).optional(),
    cursor: pageCursor(CURSOR),
    reason: reason.optional(),
  },
  stating(SELECTION_RULE),
);
const ONE_SELECTION = {
  oneOf: [{ required: ['job'] }, { required: ['jobs'] }, { required: ['filter'] }],
};

type JobRef = z.infer<typeof jobRef>;
type Request = z.infer<typeof selection>;

const cancelRequest = named(
  'CancelRequest',
  selection
    .extend({
      reason: reportedText(MAX_REASON_CHARS).optional(),
      state: oneOf(['dead'])
        .optional()
        .meta({ description: 'makes the call cancel only dead jobs' }),
      skip_undos: flag.meta({
        description:
          "skips the remaining undos, leaving the steps' effects in place. It needs a `reason`, and the scope `operate` for all queues",
      }),
      unless_started: flag.meta({
        description: 'skips a job that is running, or has recorded a step or a wait',
      }),
      stopped_until: stoppedUntil.describe(
        'cancels only a job that has been dead or escalated since this time or earlier. Another is `changed`, or `not_dead`. It needs the id of one `job`, or the `state` `dead`',
      ),
    })
    .refine(
      (request) =>
        !request.stopped_until || typeof request.job === 'string' || isOfDeadJobs(request),
      { path: ['stopped_until'], message: 'needs the id of one "job", or the "state" "dead"' },
    )
    .superRefine((request, context) =>
      checkSelection(request, context, isOfDeadJobs(request) ? ['expected_count', 'reason'] : []),
    )
    .meta(ONE_SELECTION),
);

const retryRequest = named(
  'RetryRequest',
  selection
    .extend({
      per_second: integer(1, MAX_RETRIES_PER_SECOND).optional().meta({
        description:
          'limits how many of the jobs become due per second, so that they do not all start at once',
      }),
      from_step: stepName.optional(),
      anyway: flag,
      stopped_until: stoppedUntil,
      expected_fingerprint: reportedTextFilter(MAX_FINGERPRINT_CHARS)
        .optional()
        .describe('leaves a job alone, as `changed`, if its last error has another fingerprint'),
    })
    .superRefine((request, context) =>
      checkSelection(request, context, ['expected_count', 'reason']),
    )
    .refine(({ from_step, filter }) => from_step === undefined || filter === undefined, {
      path: ['from_step'],
      message: 'needs "job" or "jobs"',
    })
    .meta({
      ...ONE_SELECTION,
      not: {
        allOf: [
          { not: { properties: { dry_run: { const: true } }, required: ['dry_run'] } },
          {
            anyOf: [
              { not: { required: ['reason'] } },
              { required: ['filter'], not: { required: ['expected_count'] } },
            ],
          },
        ],
      },
    }),
);

const deleteRequest = named(
  'DeleteJobsRequest',
  selection
    .superRefine((request, context) =>
      checkSelection(
        request,
        context,
        hasOnly(request.filter ?? {}, ['tag']) ? ['reason'] : ['expected_count', 'reason'],
      ),
    )
    .meta(ONE_SELECTION),
);

function isOfDeadJobs({
  state,
  filter,
}: Request & { readonly state?: 'dead' | undefined }): boolean {
  return state === 'dead' || getStates(filter).includes('dead');
}

/** @param needs the fields that are required unless this is a dry run. `expected_count` is required only with a filter */
function checkSelection(
  request: Request,
  context: z.RefinementCtx,
  needs: readonly ('expected_count' | 'reason')[],
): void {
  const reject = (message: string, ...path: string[]) =>
    context.addIssue({ code: 'custom', path, message });
  const { job, jobs, filter } = request;
  if ([job, jobs, filter].filter((given) => given !== undefined).length !== 1)
    reject(SELECTION_RULE);
  for (const field of ['dry_run', 'expected_count', 'cursor'] as const)
    if (filter === undefined && (request[field] ?? false) !== false)
      reject('needs a "filter"', field);
  if (request.dry_run === true) return;
  for (const field of needs)
    if ((request[field] ?? '') === '' && (filter !== undefined || field === 'reason'))
      reject('is required unless "dry_run" is true', field);
}

const rerunRequest = named(
  'RerunRequest',
  z
    .strictObject(
      {
        job: jobRef,
        reason,
        state: oneOf(['succeeded'])
          .optional()
          .meta({ description: 'makes the call take only a succeeded job' }),
        id: jobId.optional().meta({ description: "is the new job's id, a version 7 UUID" }),
        stopped_until: stoppedUntil,
      },
      stating('must be an object with "job" and "reason"'),
    )
    .refine(({ state, stopped_until }) => !state || !stopped_until, {
      path: ['stopped_until'],
      message: 'does not apply to the "state" "succeeded"',
    }),
);

const rerunManyRequest = named(
  'RerunManyRequest',
  z
    .strictObject(
      {
        ...selection.pick({ dry_run: true, expected_count: true, reason: true }).shape,
        filter: jobFilter,
        id: jobId.optional().meta({
          description:
            "is the backfill's id, a version 7 UUID that is at most a day old. Jobs that were added after its time do not match",
        }),
        per_second: integer(1, MAX_RETRIES_PER_SECOND)
          .optional()
          .meta({ description: 'limits how many of the new jobs become due per second' }),
        cursor: pageCursor(/^[0-9]{1,15}_[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/),
      },
      stating('must be an object with "filter"'),
    )
    .superRefine((request, context) =>
      checkSelection(request, context, ['expected_count', 'reason']),
    ),
);

const backfill = named(
  'RerunManyResult',
  z.object({
    count: count.meta({
      description:
        'counts the new jobs, also those of an earlier call with this id; in a dry run, the matches',
    }),
    results: z
      .array(
        z.object({
          id: uuidText,
          outcome: openEnum([
            'follows_other',
            'was_answered',
            'cancelled_since',
            'maybe_cancelled',
            'internal',
          ]),
        }),
      )
      .meta({ description: 'lists up to 1,000 jobs that were left out' }),
    skipped: z
      .record(z.string(), count)
      .meta({ description: 'counts the jobs that were left out, by outcome' }),
    ordered: count.meta({
      description: 'counts the new jobs with an ordering key, behind which later jobs wait',
    }),
    ends_at: instantText.nullable().meta({ description: 'is when the last new job becomes due' }),
    next_cursor: z.string().optional().meta({ description: 'is present if more jobs match' }),
  }),
);

const rescheduleRequest = named(
  'RescheduleRequest',
  z
    .strictObject(
      {
        job: jobRef.optional(),
        jobs: arrayOf(jobId, MAX_RESOLVED_JOBS, 'ids').optional(),
        run_at: instant.optional(),
        priority: jobOptions.priority.optional(),
      },
      stating('must be an object with "job" or "jobs", and "run_at" or "priority"'),
    )
    .refine(({ job, jobs }) => (job === undefined) !== (jobs === undefined), {
      message: 'must have one of "job" and "jobs"',
    })
    .refine((edit) => edit.run_at !== undefined || edit.priority !== undefined, {
      message: 'must have "run_at" or "priority"',
    })
    .meta({ minProperties: 2, oneOf: [{ required: ['job'] }, { required: ['jobs'] }] }),
);

const signalRequest = named(
  'SignalRequest',
  z.strictObject(
    {
      job: jobRef,
      name: keyText(MAX_TAG_CHARS),
      payload: jsonWithin(MAX_PAYLOAD_BYTES).optional(),
      payload_types: typeAnnotations.optional(),
      signal_id: checkedUuid().optional(),
      step: stepName
        .optional()
        .describe(
          'is the only wait that may take the signal. If it is over, the outcome is `ended`',
        ),
    },
    stating('must be an object with "job" and "name"'),
  ),
);

const jobOutcome = z.object({
  id: uuidText.nullable().meta({ description: 'is null if no job has the key' }),
  outcome: openEnum([
    'not_found',
    'cancelled',
    'cancel_requested',
    'descendants_cancelled',
    'already_ended',
    'already_started',
    'retried',
    'added',
    'not_dead',
    'changed',
    'not_succeeded',
    'error_handled',
    'undo_pending',
    'not_undone',
    'dedup_key_taken',
    'no_such_step',
    'deleted',
    'not_ended',
    'in_use',
    'shared',
    'untagged',
    'event_not_sent',
    'event_awaited',
    'internal',
    'rescheduled',
    'not_pending',
    'waiting',
    'woken',
    'buffered',
    'ended',
  ]),
  clash: uuidText
    .optional()
    .meta({ description: 'is the active job that now holds the dedup key' }),
  repeats: retryRepeats.optional(),
  undos: count.optional().meta({
    description:
      'counts the undos started by cancelling a saga and its descendants. The top-level field is the total',
  }),
  pivot: z.string().optional().meta({
    description:
      'is the pivot that a cancelled saga has passed. The steps before it are not undone',
  }),
});

const preview = z.object({
  more: z.boolean().meta({ description: 'is true if more jobs match than a dry run counts' }),
  sample: z.array(uuidText),
  /** The five most common errors among the matching jobs. Each message comes from the newest job with that error. */
  errors: z.array(z.object({ fingerprint: z.string(), message: z.string(), count })),
  messages: messageCounts,
});

/** If the request specified a single `job`, that job's result fields are repeated at the top level. */
const actionResult = named(
  'ActionResult',
  jobOutcome.partial().extend({
    count: count.meta({
      description: 'counts the changed jobs, without their descendants; in a dry run, the matches',
    }),
    results: z.array(jobOutcome).meta({
      description:
        'has one entry per id or key; for a filter, the matches that were left unchanged',
    }),
    next_cursor: z
      .string()
      .optional()
      .meta({ description: 'is present if the filter may have more matches' }),
    preview: preview.optional().meta({ description: 'is present only for a dry run' }),
  }),
);

export type ActionResponse = z.infer<typeof actionResult>;
export type BackfillResponse = z.infer<typeof backfill>;
export type DryRun = z.infer<typeof preview> & { count: number };

const FILTER_RULES =
  "Specify a `job`, up to 1,000 `jobs`, or a `filter` with the fields of `listJobs`. The filter's `state` may be an array. A `dry_run` counts the filter's matches. If the count differs from `expected_count`, the call fails with `count_mismatch` and changes nothing. While the response has a `next_cursor`, repeat the request with that value as `cursor` and a new `Idempotency-Key`.";
const selecting = { queueCheck: 'handler', errors: ['count_mismatch', 'not_found'] } as const;
const responses = (outcome: string) => ({
  200: {
    description: 'The outcomes. An unknown job has the outcome `not_found`.',
    body: actionResult,
    example: { id: JOB_ID, outcome, count: 1, results: [{ id: JOB_ID, outcome }] },
  },
});

export const ACTION_API = {
  cancelJobs: operation(
    {
      route: 'POST /v1/jobs/cancel',
      ...selecting,
      summary: 'Cancel jobs',
      description: `Cancels each job and all its descendants. After the response, none of them starts. A waiting job ends immediately (\`cancelled\`). A running job is notified at its next write or heartbeat, and ends as cancelled even if the worker reports success (\`cancel_requested\`). If a newer job has replaced it, the newer job is cancelled. A token needs access only to the job's own queue. The scope \`human\` allows only the id of one \`job\` that you have claimed. An id also cancels a dead job. So does a key that no waiting or running job holds: it cancels all dead and escalated jobs that had it. With the \`state\` \`dead\`, only dead jobs are cancelled. Such a call needs a \`reason\`, and a filter needs \`expected_count\`. Without a \`state\`, a filter matches dead jobs only if it has a \`tag\`. A filter matches \`onDead\` and \`onCancel\` jobs only if \`type\` specifies them, and never an undo or the question about a pivot. ${FILTER_RULES}`,
      access: ['operate', 'human'],
      body: cancelRequest,
      example: { job: JOB_ID, reason: 'ordered twice' },
      responses: responses('cancelled'),
    },
    async (request, call) => {
      const { job, state } = request;
      if (request.skip_undos) requireAllQueues(call);
      if (typeof job !== 'string' || state !== undefined || request.skip_undos)
        requireScope(call, 'operate');
      else if (!call.scopes.has('operate')) {
        await requireJob(call, job);
        await requireOperatorOrLease(call, job);
      }
      await call.declared?.applyOnCancel?.(call);
      return toReply(
        request,
        await cancel(call, { ...request, ...select(call, request, isOfDeadJobs(request)) }),
      );
    },
  ),
  retryJobs: operation(
    {
      route: 'POST /v1/jobs/retry',
      ...selecting,
      summary: 'Retry dead or escalated jobs',
      description: `Resets each job's attempts (\`retried\`). A failed step runs again only if the handler has called nothing since its error. If the handler acted on the error that ended the job, for example by issuing a refund, the outcome is \`error_handled\` and nothing changes: call \`rerunJob\`, or repeat with \`anyway\`. A saga is rejected until its undos finish (\`undo_pending\`), or if it would repeat a pivot or a step whose undo has not run (\`not_undone\`). After a rollback, a transaction, an enqueue, a publish, a child or a received signal is repeated only with \`from_step\`. Without it, the outcome is \`not_undone\`, and \`repeats\` names those steps. A question, or a job that a person holds, is \`not_dead\`. With \`anyway\`, a job that waits for code continues. A job also stays dead if an active job has its dedup key (\`dedup_key_taken\`), or if it is one of several and lacks \`from_step\` (\`no_such_step\`). The call needs a \`reason\`. A filter needs \`expected_count\`, and matches escalated jobs only if it specifies that state. ${FILTER_RULES}`,
      access: 'operate',
      body: retryRequest,
      example: { job: JOB_ID, reason: 'bank is back' },
      responses: responses('retried'),
    },
    async (request, call) => {
      const selected = select(call, request, true);
      // `from_step` needs stricter checks because it reruns finished steps, such as a refund that a user approved only once.
      if (request.from_step !== undefined) {
        requireAllQueues(call);
        for (const job of selected.jobs ?? []) await requirePublicRef(call, job);
      }
      return toReply(request, await retry(call, { reason: '', ...request, ...selected }));
    },
  ),
  deleteJobs: operation(
    {
      route: 'POST /v1/jobs/delete',
      ...selecting,
      summary: 'Delete finished jobs',
      description: `Erases jobs that have succeeded, were cancelled or are dead, with their payload, steps, output and history, and with their descendants and their \`onDead\` and \`onCancel\` jobs (\`deleted\`). Descendants that are kept are listed after the other results, including any with a second parent (\`shared\`). The deleted jobs' unique keys can be reused. One event per queue records who did it, and the \`reason\`. A job is kept if it has \`not_ended\`, if an unfinished job depends on it (\`in_use\`), if a \`held\` or \`owed\` undo needs it (\`undo_pending\`), or if it is \`internal\`. A \`tag\` alone also erases the events that have it, and lists those that are still needed (\`event_not_sent\`, \`event_awaited\`), and the \`untagged\` jobs that a deleted job has added. A filter with more than a \`tag\` needs \`expected_count\`. Counting needs the scope \`read\`. ${FILTER_RULES}`,
      access: 'delete',
      body: deleteRequest,
      example: { filter: { tag: 'user:42' }, reason: 'erasure request 17' },
      responses: responses('deleted'),
    },
    async (request, call) => {
      // Counting needs the `read` scope, because it reveals job data. A dry run returns error messages, and the number of matches
      // for a search shows whether any payload contains the search term.
      if (request.dry_run || request.expected_count !== undefined) requireScope(call, 'read');
      const internal = call.handlers.jobs
        .filter((job) => job['~options'].internal)
        .map((job) => job.queue);
      return toReply(
        request,
        await deleteJobs(call, {
          reason: '',
          ...request,
          ...select(call, request, false),
          internal,
        }),
      );
    },
  ),
  rerunJob: operation(
    {
      route: 'POST /v1/jobs/rerun',
      summary: 'Run a job again as a new job',
      description:
        'With the outcome `added`, `id` is the new job. The other outcomes are the same as for a retry. The new job starts from the first step, with its own id and so its own idempotency keys. It has the type, payload, headers, tags and options of the old job, but not its signals and events. Without `state`, the old job must be dead or escalated. The new job takes over its dedup, unique and ordering keys, and it ends as cancelled, with `replaced_by` and without `onCancel`. Repeating that call returns the same new job. With the `state` `succeeded`, the old job must have succeeded (otherwise `not_succeeded`), and keeps its result and its unique key. Each such call adds a job, unless it repeats an `id`, so it also needs the scope `enqueue`.',
      errors: ['job_id_conflict'],
      access: 'operate',
      queueCheck: 'handler',
      body: rerunRequest,
      example: { job: JOB_ID, reason: 'the parcel service is back' },
      responses: responses('added'),
    },
    async (request, call) => {
      if (request.state !== undefined) requireScope(call, 'enqueue');
      return await changeOne(call, request.job, ['added'], async (job) => {
        const [found] = await requirePublicRef(call, job);
        if (request.state !== undefined) requireQueueOfType(call, found?.type);
        return await rerun(call, { ...request, job });
      });
    },
  ),
  rerunJobs: operation(
    {
      route: 'POST /v1/jobs/reruns',
      ...selecting,
      summary: 'Run the succeeded jobs of one type again',
      description:
        "Adds a new job for each succeeded job that matches the `filter`, oldest first. The filter has the fields of `listJobs`, and needs a `type`, which must not be internal. The new jobs have no dedup or unique key, and go to the end of their ordering key's line. A job is left out if it is a rerun or a job of its own type added it (`follows_other`), if it took a signal or an event (`was_answered`), if an event of its `cancelOn` has come (`cancelled_since`) or may have been deleted (`maybe_cancelled`), or if it is an undo or otherwise `internal`. The call also needs the scope `enqueue`. Unless it is a `dry_run`, it needs `id`, `reason` and `expected_count`. Repeating it with the same `id` runs no job twice. While the response has a `next_cursor`, repeat the request with that value as `cursor`.",
      access: 'operate',
      body: rerunManyRequest,
      example: { filter: { type: 'invoice.build' }, dry_run: true },
      responses: {
        200: {
          description: 'What was added and left out, or what would be.',
          body: backfill,
          example: { count: 0, results: [], skipped: {}, ordered: 0, ends_at: null },
        },
      },
    },
    async (request, call) => {
      requireScope(call, 'enqueue');
      const { type, queue } = request.filter;
      if (queue !== undefined) requireQueue(call, queue);
      if (type !== undefined) await requirePublicInDatabase(call, { type, queue: queue ?? type });
      requireQueueOfType(call, type);
      const reason = request.reason ?? 'A dry run.';
      return { body: await rerunMany(call, { ...request, reason, by_token: true }) };
    },
  ),
  rescheduleJob: operation(
    {
      route: 'POST /v1/jobs/reschedule',
      summary: "Change a job's due time or priority",
      description:
        'Specify a `job`, or the ids of up to 1,000 `jobs`. The outcome is `rescheduled`, `not_pending` if the job is running or has ended, or `waiting` if you postpone a job that waits for a signal, an answer or children, or bring forward one that sleeps or waits for the `settleTime` of a step. In a list, an `internal` job is skipped.',
      access: 'operate',
      queueCheck: 'handler',
      body: rescheduleRequest,
      example: { job: JOB_ID, priority: 'high' },
      responses: responses('rescheduled'),
    },
    async ({ job: given, jobs = [], ...change }, call) => {
      if (given === undefined) {
        const isClosed = (queue: string): boolean => isInternal(call, { queue });
        return toReply({}, await rescheduleMany(call, { jobs, ...change }, isClosed));
      }
      return await changeOne(call, given, ['rescheduled'], async (job) => {
        await requirePublicRef(call, job);
        return await reschedule(call, { ...change, job });
      });
    },
  ),
  signalJob: operation(
    {
      route: 'POST /v1/jobs/signal',
      summary: 'Send a signal to a job',
      description:
        'The outcome is `woken` if the job was waiting for the signal, or `buffered` if it was stored for a later wait. With `ended` or `not_found`, nothing was stored. Choose a new `signal_id` for each signal. If you get no response, repeat the call with the same id: the job gets the signal only once.',
      access: 'signal',
      queueCheck: 'handler',
      body: signalRequest,
      example: { job: JOB_ID, name: 'accepted', payload: { by: 'ada' } },
      responses: responses('woken'),
    },
    async (request, call) =>
      await changeOne(call, request.job, ['woken', 'buffered'], (job) =>
        sendSignal(call, { ...request, job, payload: JSON.stringify(request.payload) }),
      ),
  ),
};

/**
 * @param needsOneQueue if true, a caller whose token is restricted to several queues must pick one in `filter.queue`, just as
 * when listing dead jobs
 * @throws {LeaseholdError} `forbidden` if a key or the filter refers to a queue that the caller can't access
 */
function select(call: CallContext, { job, jobs, filter }: Request, needsOneQueue: boolean) {
  const queue =
    filter && (needsOneQueue || filter.queue !== undefined)
      ? listedQueue(call, filter.queue, 'filter.queue')
      : undefined;
  return {
    jobs: (job === undefined ? jobs : [job])?.map((one) => toRef(call, one)),
    filter: filter && { ...filter, queue },
  };
}

/**
 * Converts the request's job id or key to a `Ref`. For a key, it also picks the queue to search, and checks that the caller may
 * use that queue. If the request names no queue, we use the job type's queue, as we do when enqueuing.
 */
export function toRef(call: CallContext, job: JobRef): Ref {
  if (typeof job === 'string') return job;
  const { type = '', queue = call.handlers.definition(type)?.queue ?? type } = job;
  requireQueue(call, queue);
  // If a job type has moved to another queue, a lookup by unique key also searches its old queue. The caller's token may not
  // cover that queue, so restrict the lookup to the token's queues.
  const { onlyQueues } = call;
  return { ...job, queue, ...(job.unique_key && onlyQueues && { only_queues: onlyQueues }) };
}

async function requirePublicRef(call: CallContext, job: Ref): Promise<(Job | undefined)[]> {
  if (typeof job !== 'string') await requirePublicInDatabase(call, { queue: job.queue });
  const ids = await allowedJobs(call, await findStopped(call, job));
  return await Promise.all(ids.map((id) => requirePublicJob(call, id)));
}

/** A succeeded job stays in its queue if a deploy moves its type, but it runs again in the new one. */
function requireQueueOfType(call: CallContext, type = ''): void {
  const queue = call.handlers.definition(type)?.queue;
  if (queue !== undefined) requireQueue(call, queue, `of "${type}"`);
}

async function changeOne<Name extends string>(
  call: CallContext,
  given: JobRef,
  changes: readonly string[],
  act: (job: Ref) => Promise<Outcome<Name>>,
) {
  const job = toRef(call, given);
  const isHidden = typeof job === 'string' && (await allowedJobs(call, [job])).length === 0;
  const done = isHidden ? notFound(job) : await act(job);
  return toReply({ job }, { count: changes.includes(done.outcome) ? 1 : 0, results: [done] });
}

function toReply<Name>({ job }: Request, result: Result<Name>) {
  return { body: { ...(job !== undefined && result.results[0]), ...result } };
}
