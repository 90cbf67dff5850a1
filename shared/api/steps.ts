/**
 * The HTTP calls that reach the steps of a job from outside: send a signal, list children, resolve an uncertain step. Below them
 * is what the calls of other subjects need to know about children.
 */
import * as z from 'zod';

import { allowedJobs, allowsQueue } from '../actions/context.ts';
import { requireOperatorOrLease, requirePublicJob } from './access.ts';
import { operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import { callRow, callSql, callValue } from '../database/call-sql.ts';
import { CHILD_STATES } from '../jobs/schemas.ts';
import type { Job } from '../jobs/schemas.ts';
import { LeaseholdError } from '../lib/errors.ts';
import {
  JOB_ID,
  jobId,
  jsonWithin,
  keyText,
  named,
  oneOf,
  openEnum,
  queueName,
  stepName,
  typeAnnotations,
  uuidText,
} from '../lib/fields.ts';
import { MAX_KEY_CHARS, MAX_STEP_INPUT_BYTES, MAX_TAG_CHARS } from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import type { SignalRow } from '../steps/types.ts';

const signalFields = {
  name: keyText(MAX_TAG_CHARS),
  payload: jsonWithin(MAX_STEP_INPUT_BYTES).optional(),
  payload_types: typeAnnotations.optional(),
  signal_id: z.uuid(stating('must be a UUID')).optional(),
};

const signalRequest = named(
  'SignalRequest',
  z.strictObject(signalFields, stating('must be an object with "name"')),
);

const signalByKeyRequest = named(
  'SignalByKeyRequest',
  z.strictObject(
    { dedup_key: keyText(MAX_KEY_CHARS), ...signalFields },
    stating('must be an object with "dedup_key" and "name"'),
  ),
);

const sentSignal = named(
  'SentSignal',
  z.object({ job_id: uuidText, outcome: openEnum(['woken', 'buffered', 'ended']) }),
);

/** Queue and type are null if retention has deleted the child. */
const jobChild = z.object({
  id: uuidText,
  queue: z.string().nullable(),
  type: z.string().nullable(),
  state: openEnum(CHILD_STATES),
});

const jobChildren = named('JobChildren', z.object({ children: z.array(jobChild) }));

const resolveStepRequest = named(
  'ResolveStepRequest',
  z
    .strictObject(
      {
        name: stepName,
        happened: z.boolean(stating('must be true or false')),
        result: jsonWithin(MAX_STEP_INPUT_BYTES).optional(),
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

type Resolution = 'resolved' | 'running' | 'known' | 'not_found';
export type JobChild = z.infer<typeof jobChild>;

const ofJob = { queueCheck: 'job', params: { id: jobId }, errors: ['not_found'] } as const;
const signalling = {
  access: 'signal',
  description:
    'Choose a new `signal_id` for each signal. If you get no response, repeat the call with the same id: the job gets the signal only once.',
  responses: {
    200: {
      description:
        '`woken`: the job waited for the signal. `buffered`: a later wait will find it. `ended`: it came too late.',
      body: sentSignal,
      example: { job_id: JOB_ID, outcome: 'woken' },
    },
  },
} as const;

export const STEP_API = {
  signalJob: operation(
    {
      route: 'POST /v1/jobs/:id/signals',
      ...ofJob,
      ...signalling,
      summary: 'Send a signal to a job',
      body: signalRequest,
      example: { name: 'accepted', payload: { by: 'ada' } },
    },
    async ({ id: job_id, ...signal }, call) => {
      const args = toArgs({ ...signal, job_id }, call);
      const sent: SignalRow = await callRow(call.sql, 'signal', args);
      return toSignalResponse(sent, 'No job has this id.');
    },
  ),
  signalByKey: operation(
    {
      route: 'POST /v1/queues/:queue/signals',
      ...signalling,
      summary: 'Send a signal to the job with a dedup key',
      queueCheck: 'path',
      params: { queue: queueName },
      body: signalByKeyRequest,
      example: { dedup_key: 'order-17', name: 'accepted' },
      errors: ['not_found'],
    },
    async (signal, call) => {
      const sent: SignalRow = await callRow(call.sql, 'signal_by_key', toArgs(signal, call));
      return toSignalResponse(sent, 'No waiting or running job has this key.');
    },
  ),
  listChildren: operation(
    {
      route: 'GET /v1/jobs/:id/children',
      ...ofJob,
      summary: 'List the children of a step',
      description: 'Children in queues that your token may not use are left out.',
      access: 'read',
      query: z.strictObject({ step: stepName, state: oneOf(CHILD_STATES).optional() }),
      responses: { 200: { description: 'The children, in their order.', body: jobChildren } },
    },
    async ({ id: job_id, step, state }, call) => {
      const all: JobChild[] = await callSql(call.sql, 'list_children', { job_id, step, state });
      return { body: { children: all.filter(({ queue }) => allowsQueue(call, queue ?? '')) } };
    },
  ),
  resolveStep: operation(
    {
      route: 'POST /v1/jobs/:id/resolve-step',
      ...ofJob,
      summary: 'Say whether an uncertain step has happened',
      description:
        'An attempt started this step and did not report the end. If it has not happened, the next attempt runs it. The scope `human` allows only a job that you have claimed.',
      access: ['operate', 'human'],
      body: resolveStepRequest,
      example: { name: 'charge', happened: true, result: { charge: 'ch_1' } },
      responses: { 200: { description: 'The outcome is recorded.', body: resolvedStep } },
      errors: ['not_found', 'job_running', 'step_known'],
    },
    async ({ id: job_id, name, happened, result }, call) => {
      await requireOperatorOrLease(call, job_id);
      if (result !== undefined) await requirePublicJob(call, job_id);
      const step = { job_id, name, happened };
      const json = result === undefined ? null : JSON.stringify(result);
      const args = { ...step, result: json, actor: call.actor };
      const outcome: Resolution = await callValue(call.sql, 'resolve_step', args);
      switch (outcome) {
        case 'resolved':
          return { body: step };
        case 'running':
          throw new LeaseholdError('job_running', 'The worker may still report this step itself.');
        case 'known':
          throw new LeaseholdError('step_known', 'Only an uncertain step can be resolved.');
        case 'not_found':
          throw new LeaseholdError('not_found', 'The job has no step with this name.');
      }
    },
  ),
};

function toArgs<Signal extends z.infer<typeof signalRequest>>(
  { payload, signal_id, ...rest }: Signal,
  { ids, actor }: CallContext,
) {
  const id = signal_id ?? ids.uuidv7();
  return { ...rest, payload: JSON.stringify(payload), signal_id: id, autocommit: true, actor };
}

function toSignalResponse({ outcome, job_id, queue, is_due }: SignalRow, notFound: string) {
  if (outcome === 'not_found') throw new LeaseholdError('not_found', notFound);
  return { body: { job_id, outcome }, changed: { queues: is_due ? [queue] : [] } };
}

/**
 * Reads a job for a response. Undefined: there is none in the caller's queues. A join has copies of the results and errors of
 * its children, so its result is left out unless the caller may use all of them.
 */
export async function getVisibleJob(call: CallContext, jobId: string): Promise<Job | undefined> {
  const job = await callValue<'get_job', Job | null>(call.sql, 'get_job', { job_id: jobId });
  if (job === null || call.onlyQueues === undefined) return job ?? undefined;
  if (!allowsQueue(call, job.queue)) return undefined;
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
