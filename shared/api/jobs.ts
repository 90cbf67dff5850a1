import * as z from 'zod';

import {
  MAX_BATCH_JOBS,
  MAX_DELAY_SECONDS,
  MAX_ERROR_CODE_CHARS,
  MAX_KEY_CHARS,
  MAX_PAYLOAD_BYTES,
  MAX_REASON_CHARS,
  MAX_TAG_CHARS,
  MAX_WAIT_SECONDS,
} from '../limits.ts';
import { ENQUEUE, ENQUEUED, JOB, JOB_ID, JOB_SUMMARY } from './examples.ts';
import { stating } from '../json/parse-with.ts';
import { JOB_STATES } from '../queue/jobs/job.ts';
import { PRIORITIES } from '../queue/jobs/new-job.ts';
import { instant } from './fields/instant.ts';
import { integerText, seconds } from './fields/integer.ts';
import { jobId } from './fields/job-id.ts';
import { jobOptions } from './fields/job-options.ts';
import { jsonWithin } from './fields/json-within.ts';
import { queueName, typeName } from './fields/names.ts';
import { oneOf } from './fields/one-of.ts';
import { pageLimit } from './fields/page-limit.ts';
import { cappedCount, count, instantText, uuidText } from './fields/response-parts.ts';
import { keyText, reportedText, reportedTextFilter } from './fields/text.ts';
import { job, jobAttempt, jobStep, jobPage, jobSearchPage, jobSummary } from './job.ts';
import type { Api } from './operation.ts';

/** One new job. Unknown fields are refused, because a job with a misspelt `delay_second` would run at once. */
export const enqueueRequest = z
  .strictObject(
    {
      id: jobId.optional(),
      queue: queueName.optional(),
      type: typeName,
      payload: jsonWithin(MAX_PAYLOAD_BYTES),
      delay_seconds: seconds(0, MAX_DELAY_SECONDS).optional(),
      due_at: instant.optional(),
      ...z.object(jobOptions).partial().shape,
    },
    stating('must be an object with "type" and "payload"'),
  )
  .refine((job) => job.delay_seconds === undefined || job.due_at === undefined, {
    path: ['due_at'],
    message: 'cannot be given together with "delay_seconds"',
  })
  .refine((job) => job.on_duplicate === undefined || job.dedup_key !== undefined, {
    path: ['on_duplicate'],
    message: 'is only allowed together with "dedup_key"',
  })
  .meta({
    not: { required: ['delay_seconds', 'due_at'] },
    dependentRequired: { on_duplicate: ['dedup_key'] },
  });

const JOBS_RULE = `must be an array of 1 to ${MAX_BATCH_JOBS} jobs`;

/** Several jobs; all of them are added, or none. Problems name the field as `jobs[i].field`. */
const enqueueBatchRequest = z.strictObject(
  {
    jobs: z
      .array(enqueueRequest, stating(JOBS_RULE))
      .min(1, JOBS_RULE)
      .max(MAX_BATCH_JOBS, JOBS_RULE)
      .superRefine(refuseRepeatedIds),
  },
  stating('must be an object with "jobs"'),
);

function refuseRepeatedIds(
  jobs: readonly { readonly id?: string | undefined }[],
  context: z.RefinementCtx,
): void {
  const firstAt = new Map<string, number>();
  for (const [at, { id }] of jobs.entries()) {
    if (id === undefined) continue;
    const first = firstAt.get(id);
    if (first === undefined) firstAt.set(id, at);
    else {
      const message = `repeats the id of jobs[${first}]`;
      context.addIssue({ code: 'custom', path: [at, 'id'], message });
    }
  }
}

/** The job that is stored now. With the outcome `duplicate` it is another job, which has the same dedup key. */
const enqueuedJob = z.object({
  id: uuidText,
  queue: z.string(),
  type: z.string(),
  priority: z.enum(PRIORITIES),
  max_attempts: count,
  due_at: instantText,
  created_at: instantText,
  outcome: z.enum(['created', 'exists', 'duplicate']),
});

/** The jobs in the order of the request. */
const enqueuedJobs = z.object({ jobs: z.array(enqueuedJob) });

/** Cancels a job. */
const cancelRequest = z.strictObject(
  {
    reason: reportedText(MAX_REASON_CHARS).optional(),
    children: z.boolean(stating('must be true or false')).optional(),
  },
  stating('must be an object; every field is optional'),
);

/** `cancel_requested`: the job is running, and its worker learns of the request at the next heartbeat. */
const cancelOutcome = z.object({
  id: uuidText,
  outcome: z.enum(['cancelled', 'cancel_requested']),
  /** With `children`: how many have ended at once, and whether the caller must repeat the call for more. */
  children: cappedCount.optional(),
});

/** Changes a pending job. */
const editJobRequest = z
  .strictObject(
    { due_at: instant.optional(), priority: jobOptions.priority.optional() },
    stating('must be an object with "due_at" or "priority"'),
  )
  .refine((edit) => edit.due_at !== undefined || edit.priority !== undefined, {
    message: 'must have "due_at" or "priority"',
  })
  .meta({ minProperties: 1 });

/** The schemas by their names in the API document. */
export const JOB_MESSAGES = {
  EnqueueRequest: enqueueRequest,
  EnqueueBatchRequest: enqueueBatchRequest,
  EnqueuedJob: enqueuedJob,
  EnqueuedJobs: enqueuedJobs,
  Job: job,
  JobSummary: jobSummary,
  JobAttempt: jobAttempt,
  JobStep: jobStep,
  JobPage: jobPage,
  JobSearchPage: jobSearchPage,
  CancelRequest: cancelRequest,
  CancelOutcome: cancelOutcome,
  EditJobRequest: editJobRequest,
};

export type EnqueueRequest = z.infer<typeof enqueueRequest>;

const MAX_SEARCH_CHARS = 300;
const CURSOR_RULE = 'must be the next_cursor of an earlier answer';
const params = { id: jobId };

export const JOB_API = {
  enqueueJob: {
    summary: 'Add a job',
    description:
      'Choose the `id` yourself. If you get no answer, send the same request again: the job is added only once. Without a `queue`, the job gets the queue of its definition; a type without a definition has a queue of its own name. If a job with the same `dedup_key` is waiting or running in the queue, you get that job back (see `on_duplicate`).',
    access: 'enqueue',
    queueCheck: 'handler',
    body: enqueueRequest,
    example: ENQUEUE,
    answers: {
      201: {
        description: 'The job was added.',
        body: enqueuedJob,
        example: ENQUEUED,
        location: true,
      },
      200: {
        description:
          'No job was added. `exists`: this job had been added before. `duplicate`: you get another job, which has the same dedup key.',
        body: enqueuedJob,
        example: { ...ENQUEUED, outcome: 'exists' },
        location: true,
      },
    },
    errors: ['job_id_conflict'],
  },
  enqueueJobs: {
    summary: 'Add many jobs',
    description: 'Adds all jobs or none. Problems name the field as `jobs[i].field`.',
    access: 'enqueue',
    queueCheck: 'handler',
    body: enqueueBatchRequest,
    example: { jobs: [ENQUEUE] },
    answers: {
      201: {
        description: 'At least one job was added. The answer has the order of the request.',
        body: enqueuedJobs,
        example: { jobs: [ENQUEUED] },
      },
      200: {
        description: 'No job was added: all of them exist already.',
        body: enqueuedJobs,
        example: { jobs: [{ ...ENQUEUED, outcome: 'exists' }] },
      },
    },
    errors: ['job_id_conflict'],
  },
  listJobs: {
    summary: 'Find jobs',
    description:
      'Newest first, without payloads and results. A page can be short or empty although more pages follow: continue until `next_cursor` is null. `search` has up to five words, and each must match: an id or its last 8 characters, a part of the type, a tag, a key, a whole value in the payload (`cus_4711`), or a field at any depth with its value (`customer.id:cus_4711`). Put a value with spaces in double quotes. In a payload that takes more than 128 KiB in Postgres, only top-level values and fields with their whole path are found, and nothing in arrays. `code` is the code of `last_error`. `due` selects pending jobs whose time has come (`now`) or not (`later`).',
    access: 'read',
    queueCheck: 'handler',
    query: z.strictObject({
      queue: queueName.optional(),
      state: oneOf(JOB_STATES).optional(),
      type: typeName.optional(),
      tag: keyText(MAX_TAG_CHARS).optional(),
      ordering_key: keyText(MAX_KEY_CHARS).optional(),
      dedup_key: keyText(MAX_KEY_CHARS).optional(),
      search: keyText(MAX_SEARCH_CHARS).optional(),
      code: reportedTextFilter(MAX_ERROR_CODE_CHARS).optional(),
      due: oneOf(['now', 'later']).optional(),
      from: instant.optional(),
      until: instant.optional(),
      limit: pageLimit,
      cursor: z.uuid(stating(CURSOR_RULE)).optional(),
    }),
    answers: {
      200: {
        description: 'A page of jobs.',
        body: jobSearchPage,
        example: { jobs: [JOB_SUMMARY], next_cursor: null, searched_back_to: null },
      },
    },
  },
  getJob: {
    summary: 'Read a job',
    description:
      'Everything about one job. With `wait`, the answer comes when the job has ended or needs a person, and at the latest after that many seconds.',
    access: 'read',
    queueCheck: 'handler',
    params,
    query: z.strictObject({ wait: integerText(0, MAX_WAIT_SECONDS).optional() }),
    answers: { 200: { description: 'The job.', body: job, example: JOB } },
    errors: ['not_found'],
  },
  editJob: {
    summary: 'Change a pending job',
    description:
      'Changes the due time or the priority. This works only while the job is pending, not when it is running or has ended.',
    access: 'operate',
    queueCheck: 'job',
    params,
    body: editJobRequest,
    example: { priority: 'high' },
    answers: {
      200: {
        description: 'The job as it is now.',
        body: job,
        example: { ...JOB, priority: 'high' },
      },
    },
    errors: ['not_found', 'job_not_pending'],
  },
  cancelJob: {
    summary: 'Cancel a job',
    description:
      'A pending job ends at once. A running job ends a little later, because its worker learns of the request at the next heartbeat. The job then ends as cancelled, even if the worker reports success. With `children`, its open children are cancelled too, but not theirs; repeat the call while the answer says `capped`. The scope `human` allows only a job that you have claimed, without children.',
    access: ['operate', 'human'],
    queueCheck: 'job',
    params,
    body: cancelRequest,
    bodyOptional: true,
    example: { reason: 'ordered twice' },
    answers: {
      200: {
        description: 'The job is cancelled.',
        body: cancelOutcome,
        example: { id: JOB_ID, outcome: 'cancelled' },
      },
      202: {
        description: 'The job is running. Its worker is asked to stop.',
        body: cancelOutcome,
        example: { id: JOB_ID, outcome: 'cancel_requested' },
      },
    },
    errors: ['not_found', 'job_ended'],
  },
} as const satisfies Api;
