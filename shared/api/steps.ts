/**
 * The HTTP endpoints for a job's steps, which read a trace, list children and resolve an uncertain step. This file also defines
 * `getVisibleJob`, which other endpoints use to hide child results that the caller can't access.
 */
import * as z from 'zod';

import { allowedJobs, allowsQueue } from '../actions/context.ts';
import { requireOperatorOrLease, requirePublicJob } from './access.ts';
import { operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import { callSql, callValue } from '../database/call-sql.ts';
import { readTogether } from '../jobs/read-together.ts';
import { CHILD_STATES, STEP_STATES } from '../jobs/schemas.ts';
import type { Job } from '../jobs/schemas.ts';
import { LeaseholdError } from '../lib/errors.ts';
import {
  count,
  instant,
  instantText,
  jobId,
  jsonWithin,
  named,
  oneOf,
  openEnum,
  stepName,
  uuidText,
} from '../lib/fields.ts';
import { MAX_STEP_INPUT_BYTES } from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';

/** A child job. `queue` and `type` are null if retention has deleted the child. */
const jobChild = z.object({
  id: uuidText,
  queue: z.string().nullable(),
  type: z.string().nullable(),
  state: openEnum([...CHILD_STATES, 'escalated']),
  times: z.object({
    due_at: instantText.nullable(),
    started_at: instantText.nullable(),
    ended_at: instantText.nullable(),
    /** The time from when the child first started until it ended, or until now if it hasn't ended. */
    duration_ms: count.nullable(),
  }),
});

const period = z.object({ step: z.string(), started_at: instantText, ended_at: instantText });

/** See `leasehold.job_trace` for a description of each field. */
const jobTrace = named(
  'JobTrace',
  z.object({
    is_partial: z.boolean(),
    tries: z.array(period.extend({ error: z.string().nullable() })),
    limits: z.array(period.extend({ step: z.string().nullable(), name: z.string() })),
    iterations: z.array(period.extend({ index: count })),
  }),
);

const jobChildren = named('JobChildren', z.object({ children: z.array(jobChild) }));

/** Unlike a lease's token, it can be 0: no attempt has written an undo's step `/outcome`. */
const stepToken = z
  .string(stating('must be a string'))
  .regex(/^[0-9]{1,19}$/, 'must be a whole number as a string, such as "7"');

const resolveStepRequest = named(
  'ResolveStepRequest',
  z
    .strictObject(
      {
        name: stepName,
        happened: z.boolean(stating('must be true or false')),
        result: jsonWithin(MAX_STEP_INPUT_BYTES).optional(),
        expected_step: z
          .strictObject(
            {
              state: oneOf(STEP_STATES),
              fencing_token: stepToken,
              ended_at: instant.nullable(),
            },
            stating('must be an object with "state", "fencing_token" and "ended_at"'),
          )
          .optional()
          .describe(
            'has these fields of the step, as you read them. If someone has answered since, or the step has run again, the call fails with `job_changed`',
          ),
      },
      stating('must be an object with "name" and "happened"'),
    )
    .refine((request) => request.happened || request.result === undefined, {
      path: ['result'],
      message: 'is only allowed if "happened" is true',
    })
    .meta({ not: { required: ['result'], properties: { happened: { const: false } } } }),
);

const resolvedStep = named(
  'ResolvedStep',
  z.object({ job_id: uuidText, name: z.string(), happened: z.boolean() }),
);

type Resolution = 'resolved' | 'running' | 'known' | 'changed' | 'not_found';
export type JobTrace = z.infer<typeof jobTrace>;
export type JobChild = z.infer<typeof jobChild>;

const ofJob = { queueCheck: 'job', params: { id: jobId }, errors: ['not_found'] } as const;

export const STEP_API = {
  getJobTrace: operation(
    {
      route: 'GET /v1/jobs/:id/trace',
      internal: true,
      ...ofJob,
      summary: 'Read where a job has spent its time',
      description:
        "Returns the job's step attempts, waits for limits and slowest iterations, based on its latest 20,000 events.",
      access: 'read',
      responses: { 200: { description: 'The periods.', body: jobTrace } },
    },
    async ({ id: job_id }, call) => ({
      body: await callValue<'job_trace', JobTrace>(call.sql, 'job_trace', { job_id }),
    }),
  ),
  listChildren: operation(
    {
      route: 'GET /v1/jobs/:id/children',
      internal: true,
      ...ofJob,
      summary: 'List the children of a step',
      description:
        'Without `step`, lists the other jobs that this job added. Jobs in queues that your token may not use are left out.',
      access: 'read',
      query: z.strictObject({
        step: stepName.optional(),
        state: oneOf(CHILD_STATES).optional(),
        order: oneOf(['slowest']).optional(),
      }),
      responses: { 200: { description: 'The first 1,000 children.', body: jobChildren } },
    },
    async ({ id: job_id, ...query }, call) => {
      const all = (await callSql(call.sql, 'list_children', { job_id, ...query })) as JobChild[];
      return { body: { children: all.filter(({ queue }) => allowsQueue(call, queue ?? '')) } };
    },
  ),
  resolveStep: operation(
    {
      route: 'POST /v1/jobs/:id/resolve-step',
      ...ofJob,
      summary: 'Record whether an uncertain step happened',
      description:
        "A step is uncertain if an attempt started it but never reported its outcome. If the step did not happen, the next attempt runs it. If the step has an undo, you can correct your answer until the undo has succeeded. Once the undo has a job, make the correction on that job's step `/outcome`. The scope `human` allows only a job that you have claimed.",
      access: ['operate', 'human'],
      body: resolveStepRequest,
      example: { name: 'charge', happened: true, result: { charge: 'ch_1' } },
      responses: { 200: { description: 'The outcome is recorded.', body: resolvedStep } },
      errors: ['not_found', 'job_running', 'step_known', 'job_changed'],
    },
    async ({ id: job_id, name, happened, result, expected_step }, call) => {
      await requireOperatorOrLease(call, job_id);
      if (result !== undefined) await requirePublicJob(call, job_id);
      const step = { job_id, name, happened };
      const json = result === undefined ? null : JSON.stringify(result);
      const args = { ...step, result: json, expected_step, actor: call.actor };
      const outcome: Resolution = await callValue(call.sql, 'resolve_step', args);
      switch (outcome) {
        case 'resolved':
          // Wake the dispatcher, in case this step is a saga's pivot. The saga can't start its undos until it knows whether the
          // pivot took effect.
          return { body: step, changed: { dispatch: true } };
        case 'running':
          throw new LeaseholdError(
            'job_running',
            'This step cannot be resolved yet, because the worker may still report its outcome.',
          );
        case 'known':
          throw new LeaseholdError(
            'step_known',
            'The outcome of this step is already known. Only an uncertain step can be resolved.',
          );
        case 'changed':
          throw new LeaseholdError(
            'job_changed',
            'Since you saw this step, someone has answered, or it has run again. Nothing was changed.',
          );
        case 'not_found':
          throw new LeaseholdError('not_found', 'The job has no step with this name.');
      }
    },
  ),
};

/**
 * Reads a job, leaving out anything that the caller may not see. Returns undefined if the caller can't access the job's queue.
 * A step that waits for child jobs (a join) stores their results and errors. We only include that data if the caller can access
 * all of those children.
 */
export async function getVisibleJob(call: CallContext, jobId: string): Promise<Job | undefined> {
  const job = (await readTogether(call, 'get_job', { job_id: jobId, explain: true })) as Job | null;
  if (job === null || call.onlyQueues === undefined) return job ?? undefined;
  if (!allowsQueue(call, job.queue)) return undefined;
  // If the job is waiting for a limit, `holders` lists the jobs that are using it up. They can be in any queue, so hide those
  // that the caller can't access.
  if (job.line) job.line.holders = [...(await allowedJobs(call, job.line.holders))];
  for (const step of job.steps) {
    if (step.kind !== 'join' || step.result_json === null) continue;
    const ids =
      (JSON.parse(step.result_json) as { id: string }[] | null)?.map(({ id }) => id) ?? [];
    if ((await allowedJobs(call, ids)).length === ids.length) continue;
    step.result_json = null;
    step.result_left_out = true;
  }
  return job;
}
