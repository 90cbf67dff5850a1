/** Claims over HTTP: a worker or a person takes jobs and gets a lease on each. See `shared/leases/api.ts` for an overview. */
import * as z from 'zod';

import { requireClaimable, requireJob, requireQueue, requireScope } from '../api/access.ts';
import { operation, waitForCaller } from '../api/operation.ts';
import type { CallContext } from '../api/operation.ts';
import { callSql, queryClaim } from '../database/call-sql.ts';
import { isDatabaseDown } from '../database/errors.ts';
import { checkEnvironment } from '../database/schema.ts';
import { PRIORITIES } from '../jobs/options.ts';
import type { Priority } from '../jobs/options.ts';
import type { ClaimedJob } from '../leases/store.ts';
import { weightedOrder } from '../lib/collections.ts';
import {
  anyJson,
  anyObject,
  bigIntText,
  CLAIM_ID,
  claimId,
  count,
  instantText,
  integer,
  jobId,
  LEASED_JOB,
  named,
  queueName,
  seconds,
  uuidText,
} from '../lib/fields.ts';
import {
  MAX_CLAIM_BATCH,
  MAX_CLAIM_QUEUES,
  MAX_LEASE_SECONDS,
  MAX_PERSON_LEASE_SECONDS,
  MAX_SECONDS_PER_JOB,
  MAX_WAIT_SECONDS,
  MAX_WEIGHT,
  MIN_LEASE_SECONDS,
  MIN_SECONDS_PER_JOB,
} from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';

/** The fields that every claim over HTTP can have. */
export const claimFields = {
  claim_id: claimId.optional(),
  lease_seconds: integer(MIN_LEASE_SECONDS, MAX_LEASE_SECONDS).optional(),
  limit: integer(1, MAX_CLAIM_BATCH).optional(),
  seconds_per_job: seconds(MIN_SECONDS_PER_JOB, MAX_SECONDS_PER_JOB).optional(),
  wait: seconds(0, MAX_WAIT_SECONDS).optional(),
  recovered: z
    .enum(['none', 'not_last', 'any'], stating('must be none, not_last or any'))
    .optional(),
};

/** Takes jobs from one queue, which the path names. */
const claimRequest = named(
  'ClaimRequest',
  z.strictObject(claimFields, stating('must be an object; every field is optional')),
);

const QUEUES_RULE = `must be an array of 1 to ${MAX_CLAIM_QUEUES} queues, each a name or {"name", "weight"}`;
const DEFAULT_WEIGHT = 1;

const weighted = z.union(
  [
    queueName.transform((name) => ({ name, weight: DEFAULT_WEIGHT })),
    z.strictObject({ name: queueName, weight: integer(1, MAX_WEIGHT).default(DEFAULT_WEIGHT) }),
  ],
  stating(
    `must be the name of a queue, or an object with "name" and a "weight" from 1 to ${MAX_WEIGHT}`,
  ),
);

/** Takes jobs from one of several queues, in a random order by weight. Or a person takes one job. */
const claimQueuesRequest = named(
  'ClaimQueuesRequest',
  z
    .strictObject(
      {
        queues: z
          .array(weighted, stating(QUEUES_RULE))
          .min(1, QUEUES_RULE)
          .max(MAX_CLAIM_QUEUES, QUEUES_RULE)
          .refine(
            (queues) => new Set(queues.map(({ name }) => name)).size === queues.length,
            'names a queue more than once',
          )
          .optional(),
        ...claimFields,
        lease_seconds: integer(MIN_LEASE_SECONDS, MAX_PERSON_LEASE_SECONDS).optional(),
        as_person: z.boolean(stating('must be true or false')).optional(),
        job_id: jobId.optional(),
      },
      stating('must be an object with "queues" or "as_person"'),
    )
    .superRefine((request, context) => {
      if (request.as_person === true) return;
      const reject = (field: string, message: string) =>
        context.addIssue({ code: 'custom', path: [field], message });
      if (request.queues === undefined) reject('queues', QUEUES_RULE);
      if (request.job_id !== undefined)
        reject('job_id', 'is only allowed together with "as_person"');
      if ((request.lease_seconds ?? 0) > MAX_LEASE_SECONDS) {
        reject('lease_seconds', `must be at most ${MAX_LEASE_SECONDS} for a worker`);
      }
    })
    .meta({
      not: {
        allOf: [
          { not: { properties: { as_person: { const: true } }, required: ['as_person'] } },
          {
            not: {
              required: ['queues'],
              not: { required: ['job_id'] },
              properties: { lease_seconds: { maximum: MAX_LEASE_SECONDS } },
            },
          },
        ],
      },
    }),
);

/** A job and the lease on it. */
export const leasedJob = named(
  'LeasedJob',
  z.object({
    id: uuidText,
    queue: z.string(),
    type: z.string(),
    payload: anyJson,
    payload_types: anyJson,
    headers: anyObject,
    origin: anyObject
      .optional()
      .meta({ description: 'says what has added the job: `parent_id`, `event` or `slot_at`' }),
    schema_version: count,
    priority: z.enum(PRIORITIES),
    ordering_key: z.string().nullable(),
    created_at: instantText,
    attempt: count,
    max_attempts: count,
    manual_retries: count,
    note: z.string().nullable(),
    recovered: z.boolean(),
    fencing_token: bigIntText,
    lease_expires_at: instantText,
    lease_remaining_ms: z.number(),
    idempotency_key: z.string(),
    lease_seconds: count,
    run_deadline_at: instantText,
    run_remaining_ms: z.number(),
  }),
);

/** The jobs that a claim took. The list is empty when no job was due in time. */
const claim = named('Claim', z.object({ claim_id: uuidText, jobs: z.array(leasedJob) }));

export type ClaimRequest = z.infer<typeof claimRequest>;
/** A job and the lease on it. */
export type LeasedJob = z.infer<typeof leasedJob>;
export type Claim = z.infer<typeof claim>;

const CLAIM_RULES =
  'Choose a new `claim_id` for each call. If you get no response, repeat the call with the same id: you get the same jobs. With `wait`, the call waits for a job when none is due.';
const responses = {
  200: {
    description: 'The jobs that you hold now. The list is empty when no job was due.',
    body: claim,
    example: { claim_id: CLAIM_ID, jobs: [LEASED_JOB] },
  },
};

export const CLAIM_API = {
  claimFromQueue: operation(
    {
      route: 'POST /v1/queues/:queue/claims',
      summary: 'Take jobs from one queue',
      description: CLAIM_RULES,
      access: 'work',
      queueCheck: 'path',
      params: { queue: queueName },
      body: claimRequest,
      bodyOptional: true,
      example: { claim_id: CLAIM_ID, limit: 1, wait: 20 },
      responses,
    },
    async ({ queue, ...request }, call) => await claimJobs(call, request, () => [queue]),
  ),
  claimFromQueues: operation(
    {
      route: 'POST /v1/claims',
      summary: 'Take jobs from several queues, or as a person',
      description: `The queues are tried in a random order; a queue with a higher weight is more often first. All jobs come from the first queue that has any. ${CLAIM_RULES} With \`as_person\` and the scope \`human\`, you get one job that needs a person, by default for 15 minutes: the one with \`job_id\`, or the one that has waited longest.`,
      access: ['work', 'human'],
      queueCheck: 'handler',
      body: claimQueuesRequest,
      example: { queues: ['emails', { name: 'reports', weight: 3 }], claim_id: CLAIM_ID },
      responses,
      errors: ['not_found'],
    },
    async ({ queues = [], as_person: asPerson, job_id: jobId, ...request }, call) => {
      requireScope(call, asPerson === true ? 'human' : 'work');
      for (const { name } of queues) requireQueue(call, name);
      if (asPerson !== true) {
        return await claimJobs(call, request, () => weightedOrder(queues, call.random.next));
      }
      await checkEnvironment(call);
      if (jobId !== undefined) await requireJob(call, jobId);
      const claimId = request.claim_id ?? call.ids.uuidv7();
      const names = queues.length === 0 ? call.onlyQueues : queues.map(({ name }) => name);
      const claim = {
        ...request,
        owner: call.actor,
        claim_id: claimId,
        queues: names,
        job_id: jobId,
      };
      const job = await waitForCaller(call, request.wait ?? 0, async () => {
        const [row]: LeaseRow[] = await callSql(call.sql, 'claim_as_person', claim);
        return row;
      });
      return toClaimResponse(claimId, job === undefined ? [] : [job]);
    },
  ),
};

/**
 * Claims jobs, and tries again while the caller waits. All tries use the same claim id. So a caller that lost the response
 * repeats the request and gets the same leases. A running claim is not aborted when the caller disconnects, because it may
 * already be committed.
 */
async function claimJobs(
  call: CallContext,
  request: ClaimRequest,
  queues: () => readonly string[],
) {
  const claimId = request.claim_id ?? call.ids.uuidv7();
  const { sql, actor: owner, environment } = call;
  const args = { ...request, owner, claim_id: claimId, environment, by_token: true };
  let dispatch = false;
  const claimed = await waitForCaller(call, request.wait ?? 0, async () => {
    const names = queues();
    for (const queue of names) requireClaimable(call, queue);
    let skipped = 0;
    for (const queue of names) {
      // Skip a queue whose database is down, unless all other queues were skipped too.
      const failIfDown = skipped < names.length - 1;
      try {
        if (call.declared?.hasSettings?.(queue))
          dispatch ||= (await call.declared.applyBeforeClaim?.(call, queue)) === true;
        const claim = (): Promise<LeaseRow[]> =>
          callSql(sql, 'claim', { ...args, queue }, { failIfDown });
        const jobs = await queryClaim(sql, queue, claim);
        if (jobs.length > 0) return jobs;
      } catch (error) {
        if (!failIfDown || !isDatabaseDown(error)) throw error;
        skipped += 1;
      }
    }
    return undefined;
  });
  const { body, changed } = toClaimResponse(claimId, claimed ?? []);
  return { body, changed: { ...changed, dispatch }, isForWorker: true };
}

function toClaimResponse(claimId: string, jobs: readonly LeaseRow[]) {
  return {
    body: { claim_id: claimId, jobs: jobs.map(toLeasedJob) },
    changed: { runAt: jobs.map((job) => job.lease_expires_at) },
  };
}

/** All that the API shows of a row of `leasehold.claim`. */
export type LeaseRow = ClaimedJob & {
  readonly priority: Priority;
  readonly manual_retries: number;
  readonly lease_expires_at: Date;
};

/** A job and its lease, as the API returns them. */
function toLeasedJob(job: LeaseRow) {
  return {
    id: job.job_id,
    queue: job.queue,
    type: job.type,
    payload: job.payload,
    payload_types: job.payload_types ?? null,
    headers: job.headers,
    ...(job.origin && { origin: job.origin }),
    schema_version: job.schema_version,
    priority: job.priority,
    ordering_key: job.ordering_key,
    created_at: job.created_at.toISOString(),
    attempt: job.attempt,
    max_attempts: job.max_attempts,
    manual_retries: job.manual_retries,
    note: job.note,
    recovered: job.recovered,
    fencing_token: job.fencing_token,
    lease_expires_at: job.lease_expires_at.toISOString(),
    lease_remaining_ms: Number(job.lease_remaining_ms),
    idempotency_key: job.job_id,
    lease_seconds: job.lease_seconds,
    run_deadline_at: job.run_deadline_at.toISOString(),
    run_remaining_ms: Number(job.run_remaining_ms),
  };
}
