/**
 * The HTTP endpoints for the dead-letter queue and for jobs that are escalated to a person.
 *
 * A job is dead when it has no attempts left, or when its failure is permanent. It stays in the dead-letter queue until an
 * operator resolves it, in one of three ways:
 *
 * - Retry: the job keeps its id, keys and history, and gets a fresh set of attempts. A retry is rejected if the handler already
 *   acted on the error that ended the job, for example by issuing a refund.
 * - Rerun: a new job replaces the dead job, takes over its keys, and starts from the first step.
 * - Cancel with `state: 'dead'`: the job is marked as cancelled, which unblocks any jobs that were waiting for it.
 *
 * Those endpoints are in `actions.ts`. The ones in this file list the jobs and update their owner and note.
 *
 * A job is escalated when a worker asks a person for help, or when it runs out of attempts in a queue with
 * `on_exhausted: escalate`. Escalated jobs can also be retried or rerun. Alternatively, a person can claim one with `as_person`
 * and report an outcome just as a worker would (see `leases.ts`).
 */
import * as z from 'zod';

import { requireExisting } from '../actions/context.ts';
import { listedQueue, requireQueue } from './access.ts';
import { operation } from './operation.ts';
import { callValue } from '../database/call-sql.ts';
import { job, jobPage } from '../jobs/schemas.ts';
import type { JobPage } from '../jobs/schemas.ts';
import { LeaseholdError } from '../lib/errors.ts';
import {
  instant,
  jobId,
  keyText,
  named,
  pageCursor,
  pageLimit,
  queueName,
  textForPeople,
} from '../lib/fields.ts';
import { MAX_NOTE_CHARS, MAX_OWNER_CHARS } from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import { getVisibleJob } from './steps.ts';

const noteDeadJobRequest = named(
  'NoteDeadJobRequest',
  z
    .strictObject(
      {
        owner: keyText(MAX_OWNER_CHARS).optional(),
        note: textForPeople(0, MAX_NOTE_CHARS).optional(),
        stopped_until: instant
          .optional()
          .describe('makes the call fail with `job_changed` if the job stopped after this time'),
      },
      stating('must be an object with "owner" or "note"'),
    )
    .refine((request) => request.owner !== undefined || request.note !== undefined, {
      message: 'must have "owner" or "note"',
    })
    .meta({ minProperties: 1 }),
);

const listQuery = z.strictObject({
  queue: queueName.optional(),
  limit: pageLimit,
  cursor: pageCursor(/^[0-9]{1,17}_[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/),
});

const params = { id: jobId };

export const DEAD_JOB_API = {
  listDeadJobs: operation(
    {
      route: 'GET /v1/dead-jobs',
      summary: 'List dead jobs',
      description: 'Lists dead jobs with their owners and notes, oldest first.',
      access: 'read',
      queueCheck: 'handler',
      query: listQuery,
      responses: { 200: { description: 'A page of dead jobs.', body: jobPage } },
      errors: ['not_found'],
    },
    async (query, call) => {
      const queue = listedQueue(call, query.queue, 'queue');
      const args = { queue: queue ?? null, limit: query.limit, after: query.cursor ?? null };
      const page: JobPage = await callValue(call.sql, 'list_dead_jobs', args);
      if (page.jobs.length === 0 && query.queue !== undefined) {
        await requireExisting(call, query.queue);
      }
      return { body: page };
    },
  ),
  noteDeadJob: operation(
    {
      route: 'PATCH /v1/dead-jobs/:id',
      summary: "Set a dead job's owner and note",
      description: 'Also works for a job that needs a person. Omitted fields are unchanged.',
      access: 'operate',
      queueCheck: 'job',
      params,
      body: noteDeadJobRequest,
      example: { owner: 'ada', note: 'Asked the bank, ticket 4711.' },
      responses: { 200: { description: 'The updated job.', body: job } },
      errors: ['not_found', 'job_changed'],
    },
    async ({ id, owner = null, note = null, stopped_until }, call) => {
      const args = { job_id: id, owner, note, stopped_until, actor: call.actor };
      const isNoted = await callValue(call.sql, 'note_dead_job', args);
      const now = await getVisibleJob(call, id);
      if (isNoted && now) return { body: now };
      if (!stopped_until || !now) throw notDead();
      throw new LeaseholdError(
        'job_changed',
        'The job has moved on since you saw it. Nothing was changed.',
      );
    },
  ),
};

export const ESCALATION_API = {
  listEscalations: operation(
    {
      route: 'GET /v1/escalations',
      summary: 'List jobs that need a person',
      description:
        'The job that has waited longest comes first. Questions are included. To work on a job, claim it with `as_person`.',
      access: 'read',
      queueCheck: 'handler',
      query: listQuery,
      responses: { 200: { description: 'A page of jobs.', body: jobPage } },
    },
    async ({ queue = null, limit, cursor = null }, call) => {
      if (queue !== null) requireQueue(call, queue);
      const args = { queue, limit, after: cursor, only: call.onlyQueues };
      const page: JobPage = await callValue(call.sql, 'list_escalations', args);
      return { body: page };
    },
  ),
};

function notDead(): LeaseholdError {
  return new LeaseholdError('not_found', 'No dead job has this id.');
}
