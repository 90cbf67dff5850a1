/**
 * The HTTP endpoints that add, find and read jobs.
 *
 * A job is `queued` until a worker claims it, and then `running`. It ends as `succeeded` or `cancelled`. After a failed attempt
 * it is `retrying`, or `dead` if it has no attempts left. An `escalated` job is waiting for a person.
 *
 * The underlying logic is in `shared/jobs/`:
 *
 * - errors.ts, attempt-error.ts: the errors that handlers throw, and how they are stored.
 * - options.ts, payload.ts: a new job's fields and their validation.
 * - enqueue.ts, result.ts: adding a job and waiting for its result.
 * - schemas.ts: a stored job as the API returns it. job-status.ts: the subset that `jobs.get` returns.
 *
 * `shared/handlers/` defines jobs, `shared/worker/` runs them, and `actions.ts` has the endpoints that change them.
 */
import * as z from 'zod';

import { allowsQueue, requireExisting } from '../actions/context.ts';
import {
  countJobs,
  countRequest,
  findLive,
  findStopped,
  listJobs,
  listRequest,
  STATES_RULE,
} from '../actions/select.ts';
import { noSuchJob as noJobWithKey } from '../jobs/keys.ts';
import { listedQueue, noSuchJob, requireQueue, requireScope } from './access.ts';
import { jobKey, toRef } from './actions.ts';
import { getDecidedKeys, checkNewJob } from './new-job.ts';
import { operation, waitForCaller } from './operation.ts';
import type { CallContext } from './operation.ts';
import { callValue } from '../database/call-sql.ts';
import { readTogether } from '../jobs/read-together.ts';
import { describeResult, toJsonSchema } from '../jobs/result-schema.ts';
import { defined } from '../lib/collections.ts';
import { invalidRequest, LeaseholdError } from '../lib/errors.ts';
import {
  anyObject,
  arrayOf,
  count,
  ENQUEUE,
  ENQUEUED,
  instant,
  instantText,
  integerText,
  JOB,
  JOB_SUMMARY,
  jobId,
  jsonWithin,
  JOB_ID,
  named,
  newJobType,
  oneOf,
  pageLimit,
  queueName,
  reportedTextFilter,
  seconds,
  typeName,
  uuidText,
} from '../lib/fields.ts';
import { formatJsonPath } from '../lib/json.ts';
import type { JsonPath } from '../lib/json.ts';
import {
  MAX_BATCH_JOBS,
  MAX_DELAY_SECONDS,
  MAX_FINGERPRINT_CHARS,
  MAX_PAYLOAD_BYTES,
  MAX_SCHEMA_VERSION,
  MAX_WAIT_SECONDS,
} from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import { getVisibleJob } from './steps.ts';
import { enqueue, enqueueBatch } from '../jobs/enqueue.ts';
import type { EnqueuedJob } from '../jobs/enqueue.ts';
import { PRIORITIES } from '../jobs/options.ts';
import type { NewJob } from '../jobs/options.ts';
import {
  countMessages,
  job,
  jobOptions,
  jobSearchPage,
  messageCounts,
  stateCounts,
} from '../jobs/schemas.ts';
import { JOB_STATES } from '../jobs/states.ts';
import type { JobState } from '../jobs/states.ts';
import type { Job } from '../jobs/schemas.ts';

/**
 * A request to add one job. Unknown fields are rejected, because otherwise a typo like `delay_second` would run the job
 * immediately.
 */
export const enqueueRequest = named(
  'EnqueueRequest',
  z
    .strictObject(
      {
        id: jobId.optional(),
        queue: queueName.optional(),
        type: newJobType,
        payload: jsonWithin(MAX_PAYLOAD_BYTES),
        slot_at: instant.optional().meta({
          description:
            'runs the job as if a schedule had added it for this time; needs the scope `operate`',
        }),
        nonce: z.int32(stating('must be a 32-bit integer')).optional().meta({
          description:
            'is a random number; a repeated request with the same `id` and `nonce` has the outcome `created` again',
        }),
        delay_seconds: seconds(0, MAX_DELAY_SECONDS).optional(),
        run_at: instant.optional(),
        ...z.object(jobOptions).partial().shape,
      },
      stating('must be an object with "type" and "payload"'),
    )
    .refine((job) => job.delay_seconds === undefined || job.run_at === undefined, {
      path: ['run_at'],
      message: 'cannot be given together with "delay_seconds"',
    })
    .meta({ not: { required: ['delay_seconds', 'run_at'] } }),
);

/** A request to add several jobs atomically. Validation errors refer to fields as `jobs[i].field`. */
const enqueueBatchRequest = named(
  'EnqueueBatchRequest',
  z.strictObject(
    {
      jobs: arrayOf(enqueueRequest, MAX_BATCH_JOBS, 'jobs').superRefine(rejectRepeatedIds),
    },
    stating('must be an object with "jobs"'),
  ),
);

function rejectRepeatedIds(
  jobs: readonly { readonly id?: string | undefined }[],
  context: z.RefinementCtx,
): void {
  const firstIndex = new Map<string, number>();
  for (const [index, { id }] of jobs.entries()) {
    if (id === undefined) continue;
    const first = firstIndex.get(id);
    if (first === undefined) firstIndex.set(id, index);
    else {
      const message = `repeats the id of jobs[${first}]`;
      context.addIssue({ code: 'custom', path: [index, 'id'], message });
    }
  }
}

/** The stored job. If the outcome is `duplicate`, this is the existing job that has the same unique key or dedup key. */
const enqueuedJob = named(
  'EnqueuedJob',
  z.object({
    id: uuidText,
    queue: z.string(),
    type: z.string(),
    priority: z.enum(PRIORITIES),
    max_attempts: count,
    run_at: instantText,
    created_at: instantText,
    outcome: z.enum(['created', 'exists', 'duplicate']),
  }),
);

/** The stored jobs, in the same order as in the request. */
const enqueuedJobs = named('EnqueuedJobs', z.object({ jobs: z.array(enqueuedJob) }));

/** Selects which of a queue's retrying jobs to run now. */
const runRetriesRequest = named(
  'RunRetriesRequest',
  z.strictObject(
    {
      queue: queueName,
      type: typeName.optional(),
      fingerprint: reportedTextFilter(MAX_FINGERPRINT_CHARS).optional(),
      failed_before: instant.optional(),
      dry_run: z.boolean(stating('must be true or false')).optional(),
    },
    stating('must be an object with "queue"'),
  ),
);

/** The number of jobs that were made due, or in a dry run, the number that would be. `messages` is set only for a dry run. */
const retriesRun = named(
  'RetriesRun',
  z.object({
    count,
    more: z.boolean(),
    failed_before: instantText,
    messages: messageCounts.optional(),
  }),
);

export type RetriesRun = z.infer<typeof retriesRun>;
export type EnqueueRequest = z.infer<typeof enqueueRequest>;

const params = { id: jobId };

const jobTypes = named(
  'JobTypes',
  z.object({
    types: z.array(
      z.object({
        type: z.string(),
        queue: z.string(),
        own_keys: z.array(z.string()).describe('lists the key fields that the definition computes'),
        own_settings: z
          .array(z.string())
          .describe("lists the queue's settings that the definition overrides"),
        payload_schema: anyObject.optional().describe("is the JSON Schema of the job's payload"),
        result_schema: anyObject.optional().describe("is the JSON Schema of the job's result"),
      }),
    ),
  }),
);

const STATE = `(${JOB_STATES.join('|')})`;
const statesInQuery = z.union(
  [z.enum(JOB_STATES), z.string().regex(new RegExp(`^${STATE}(,${STATE}){1,8}$`), STATES_RULE)],
  STATES_RULE,
);

/** The filter fields that a URL has to write differently from JSON. */
const filterInQuery = {
  state: statesInQuery.optional(),
  schema_version: integerText(1, MAX_SCHEMA_VERSION)
    .optional()
    .describe('selects the jobs whose payload has this version'),
};

export const JOB_API = {
  enqueueJob: operation(
    {
      route: 'POST /v1/jobs',
      summary: 'Add a job',
      description:
        "Choose the `id` yourself. If you get no response, send the same request again: the job is added only once. Without a `queue`, the job gets the queue of its definition; a type without a definition uses a queue named after the type. If a job with the same `dedup_key` is waiting or running in the queue, you get that job back (see `on_duplicate`). With a `unique_key`, you also get back a job that has ended. A key that differs from the definition's key is rejected.",
      access: 'enqueue',
      queueCheck: 'handler',
      body: enqueueRequest,
      example: ENQUEUE,
      responses: {
        201: {
          description: 'The job was added.',
          body: enqueuedJob,
          example: ENQUEUED,
          location: true,
        },
        200: {
          description:
            'No job was added. The outcome is `exists` if this job was added earlier, or `duplicate` if another job has the same unique or dedup key. The existing job is returned.',
          body: enqueuedJob,
          example: { ...ENQUEUED, outcome: 'exists' },
          location: true,
        },
      },
      errors: ['job_id_conflict'],
    },
    async (request, call) => {
      await call.declared?.applyOnCancel?.(call);
      const stored = await enqueue(call.sql, {
        job: await toNewJob(request, call),
        actor: call.actor,
      });
      return {
        status: stored.outcome === 'created' ? 201 : 200,
        location: `/v1/jobs/${stored.job_id}`,
        body: toResponse(stored),
        changed: { added: [stored] },
      };
    },
  ),
  enqueueJobs: operation(
    {
      route: 'POST /v1/jobs/batch',
      summary: 'Add many jobs',
      description: 'Adds all jobs or none. Errors refer to fields as `jobs[i].field`.',
      access: 'enqueue',
      queueCheck: 'handler',
      body: enqueueBatchRequest,
      example: { jobs: [ENQUEUE] },
      responses: {
        201: {
          description: 'At least one job was added. Results are in request order.',
          body: enqueuedJobs,
          example: { jobs: [ENQUEUED] },
        },
        200: {
          description: 'No job was added, because all of them already exist.',
          body: enqueuedJobs,
          example: { jobs: [{ ...ENQUEUED, outcome: 'exists' }] },
        },
      },
      errors: ['job_id_conflict'],
    },
    async (request, call) => {
      const jobs: NewJob[] = [];
      for (const [index, job] of request.jobs.entries())
        jobs.push(await toNewJob(job, call, ['jobs', index]));
      await call.declared?.applyOnCancel?.(call);
      const stored = await enqueueBatch(call.sql, { jobs, actor: call.actor });
      return {
        status: stored.some(({ outcome }) => outcome === 'created') ? 201 : 200,
        body: { jobs: stored.map(toResponse) },
        changed: { added: stored },
      };
    },
  ),
  listJobs: operation(
    {
      route: 'GET /v1/jobs',
      summary: 'Find jobs',
      description:
        'Lists jobs, newest first, without payloads and results. A page can be short or empty even if more pages follow, so continue until `next_cursor` is null. `state` may list several states, separated by commas. `search` has up to 100 words, and each must match: an id or its last 8 characters, a part of the type, a part of the first 500 characters of an unfinished job’s last error, a tag, a key, a trace id, a whole value in the payload (`cus_4711`), a word of its `title` or `subject`, or a field at any depth with its value (`customer.id:cus_4711`). Put a value with spaces in double quotes. In a payload that takes more than 128 KiB in Postgres, only top-level values and fields with their whole path are found, and nothing in arrays. `fingerprint` is matched against `last_error`. `include=payload_preview` adds the first 120 characters of each payload of up to about 2 kB, and the `title` of each job of a pull queue.',
      access: 'read',
      queueCheck: 'handler',
      query: listRequest.extend({ limit: pageLimit, ...filterInQuery }),
      responses: {
        200: {
          description: 'A page of jobs.',
          body: jobSearchPage,
          example: { jobs: [JOB_SUMMARY], next_cursor: null, searched_back_to: null },
        },
      },
    },
    async (query, call) => ({
      body: await listJobs(call, {
        ...query,
        state: query.state?.split(',') as JobState[] | undefined,
        queue: listedQueue(call, query.queue, 'queue'),
      }),
    }),
  ),
  // This must come before `getJob`, because `/v1/jobs/:id` also matches `/v1/jobs/count`.
  countJobs: operation(
    {
      route: 'GET /v1/jobs/count',
      summary: 'Count jobs by state',
      description:
        'Counts the jobs that `listJobs` finds with the same filter. A token that is limited to certain queues counts only those, and need not specify one. The call examines at most 100,000 jobs, newest first, and stops after about a second. The counts are exact unless `capped` is true. A `tag`, `from`, `until`, or a `state` without `succeeded` and `cancelled` narrows down the jobs that it has to examine.',
      access: 'read',
      queueCheck: 'handler',
      query: countRequest.extend(filterInQuery),
      responses: { 200: { description: 'The counts.', body: stateCounts } },
    },
    async (query, call) => {
      if (query.queue !== undefined) requireQueue(call, query.queue);
      const state = query.state?.split(',') as JobState[] | undefined;
      return { body: await countJobs(call, { ...query, state }) };
    },
  ),
  listJobTypes: operation(
    {
      route: 'GET /v1/job-types',
      internal: true,
      summary: "List the app's job types",
      description:
        "Lists the types defined in this deployment's code, sorted by name. Other types can be added too, but only a worker elsewhere can run them. A token that is limited to certain queues sees only their types.",
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({
        type: typeName.optional().describe('lists only this type, and adds its schemas'),
      }),
      responses: { 200: { description: 'The types, each with its queue.', body: jobTypes } },
    },
    async ({ type }, call) => ({
      body: {
        types: call.handlers.jobs
          .filter((job) => job.type === (type ?? job.type))
          .filter((job) => !job.type.startsWith('leasehold.') && allowsQueue(call, job.queue))
          .map((job) => ({
            type: job.type,
            queue: job.queue,
            own_keys: getDecidedKeys(job),
            ...(type !== undefined && {
              payload_schema: toJsonSchema(job['~options'].schema),
              result_schema: describeResult(call.handlers.jobs, type),
            }),
            own_settings: Object.keys(
              defined({
                max_attempts: job['~options'].maxAttempts,
                max_errors: job['~options'].maxErrors,
                max_crashes: job['~options'].maxCrashes,
                timeout_seconds: job['~options'].timeout,
                lease_seconds: job['~options'].lease,
              }),
            ),
          }))
          .toSorted((one, other) => (one.type < other.type ? -1 : 1)),
      },
    }),
  ),
  // This must come before `getJob`, because `/v1/jobs/:id` also matches `/v1/jobs/find`.
  findJob: operation(
    {
      route: 'GET /v1/jobs/find',
      summary: 'Find a job by a key',
      description:
        "Returns the job's id, for use in other calls. Specify `queue` and `dedup_key`, or `type` and one key. A job holds its dedup or debounce key only while it is waiting or running, and its unique key until it is deleted.",
      access: 'read',
      queueCheck: 'handler',
      query: jobKey.safeExtend({
        prefer: oneOf(['stopped'])
          .optional()
          .describe('first looks for a dead or escalated job that had the key, as a retry does'),
      }),
      responses: {
        200: {
          description: 'The newest job with this key.',
          body: named('FoundJob', z.object({ id: uuidText })),
          example: { id: JOB_ID },
        },
      },
      errors: ['not_found'],
    },
    async ({ prefer, ...key }, call) => {
      const [id] = await (prefer ? findStopped : findLive)(call, toRef(call, key));
      if (id === undefined) throw noJobWithKey(key);
      return { body: { id } };
    },
  ),
  getJob: operation(
    {
      route: 'GET /v1/jobs/:id',
      summary: 'Read a job',
      description:
        "Returns a job's full details. With `wait`, the call waits up to that many seconds for the job to end or to need a person.",
      access: 'read',
      queueCheck: 'handler',
      params,
      query: z.strictObject({ wait: integerText(0, MAX_WAIT_SECONDS).optional() }),
      responses: { 200: { description: 'The job.', body: job, example: JOB } },
      errors: ['not_found'],
    },
    // The long poll doesn't hold a database connection between queries.
    async ({ id, wait = 0 }, call) => {
      const seen = await requireVisibleJob(call, id);
      if (ENDED.includes(seen.state) || wait === 0) return { body: seen };
      let polls = 0;
      await waitForCaller(call, wait, async () => {
        // Skip the first poll's query, because we just read the job.
        if ((polls += 1) === 1) return undefined;
        const now = (await readTogether(call, 'job_status', { job_id: id })) as typeof seen | null;
        return now === null || ENDED.includes(now.state) || undefined;
      });
      return { body: polls > 1 ? await requireVisibleJob(call, id) : seen };
    },
  ),
  runRetries: operation(
    {
      route: 'POST /v1/jobs/run-retries',
      internal: true,
      summary: 'Run retrying jobs now',
      description:
        'Ends the backoff of up to 1,000 retrying jobs, and of their steps. Delays, sleeps and snoozes are unaffected. While `more` is true, repeat the call with the returned `failed_before`, so that jobs that have failed since then are left alone. A dry run counts up to 100,000 jobs. Pass its `failed_before` to run only the counted jobs.',
      access: 'operate',
      queueCheck: 'handler',
      body: runRetriesRequest,
      example: { queue: 'emails' },
      responses: {
        200: { description: 'What the call did, or would do in a dry run.', body: retriesRun },
      },
      errors: ['not_found'],
    },
    async (request, call) => {
      requireQueue(call, request.queue);
      const { messages, ...body } = await callValue<
        'run_retries',
        Omit<RetriesRun, 'messages'> & { messages: string[] }
      >(call.sql, 'run_retries', { ...request, request_id: call.ids.uuidv7(), actor: call.actor });
      if (body.count === 0) await requireExisting(call, request.queue);
      if (request.dry_run) return { body: { ...body, messages: countMessages(messages) } };
      return { body, changed: { queues: [request.queue], dispatch: true } };
    },
  ),
};

/** The states that end a `getJob` long poll, because workers no longer change a job in these states. */
const ENDED: readonly JobState[] = ['succeeded', 'dead', 'escalated', 'cancelled'];

async function requireVisibleJob(call: CallContext, id: string): Promise<Job> {
  const job = await getVisibleJob(call, id);
  if (job === undefined) throw noSuchJob();
  return job;
}

/** @throws {LeaseholdError} the same errors as `checkNewJob` */
async function toNewJob(
  request: EnqueueRequest,
  call: CallContext,
  inside: JsonPath = [],
): Promise<NewJob> {
  const { delay_seconds: delay, slot_at, ...fields } = request;
  if (slot_at !== undefined) requireScope(call, 'operate');
  const { definition, queue, ...checked } = await checkNewJob(call, request, inside, fields);
  if (
    request.on_duplicate !== undefined &&
    (request.dedup_key ?? checked.options.dedup_key) === undefined
  ) {
    const message = 'is only allowed with a "dedup_key" from the request or the job definition';
    throw invalidRequest([{ path: formatJsonPath([...inside, 'on_duplicate']), message }]);
  }
  if (queue !== definition?.queue) await requireKnownQueue(call, queue);
  return defined({
    ...checked.options,
    type: request.type,
    id: request.id ?? call.ids.uuidv7(),
    queue,
    payload: checked.payload,
    payload_types: checked.payload_types,
    defaults: checked.defaults,
    origin: slot_at === undefined ? undefined : { slot_at },
    ...checked.source,
    build: definition && call.build,
    app: call.declared?.getApp?.({ ...checked.options, type: request.type, queue }),
    declared: call.declared?.forJobs?.get(queue),
    delay_ms: delay === undefined ? undefined : Math.round(delay * 1000),
    schema_version: checked.schemaVersion,
    // Job headers from the request body take precedence over the HTTP request's trace context.
    headers: { ...call.trace, ...request.headers },
  });
}

/** An in-memory cache of the queues that we know exist. If a cached queue gets deleted, the next new job just recreates it. */
const FOUND_QUEUES = new WeakMap<CallContext['handlers'], Set<string>>();

/**
 * Throws if the queue doesn't exist and the caller may not create it. Adding a job creates its queue, so without this check any
 * caller could use up the maximum number of queues.
 * - If the API is mounted in an app, creating a queue requires the `operate` scope or a token for that queue.
 * - A standalone service allows any queue, because it has no job definitions to tell it which queues to expect.
 */
async function requireKnownQueue(call: CallContext, queue: string): Promise<void> {
  const { mount, scopes, onlyQueues, handlers, sql } = call;
  if (!mount || onlyQueues || scopes.has('operate') || handlers.serves(queue)) return;
  const found = FOUND_QUEUES.get(handlers) ?? new Set();
  if (!found.has(queue) && (await callValue(sql, 'queue_document', { queue })) === null) {
    throw new LeaseholdError(
      'forbidden',
      `This app has no queue "${queue}". Check "type" and "queue". To create the queue, define its job in the app, or send this request with a token that has the scope "operate".`,
    );
  }
  FOUND_QUEUES.set(handlers, found.add(queue));
}

function toResponse({ job_id: id, run_at, created_at, ...job }: EnqueuedJob) {
  return { id, ...job, run_at: run_at.toISOString(), created_at: created_at.toISOString() };
}
