/**
 * The dead-letter queue, and jobs that are escalated to a human in the loop.
 *
 * A job is dead when it has no attempts left, or when its failure is permanent. It stays in the dead-letter queue until an
 * operator resolves it, in one of three ways:
 *
 * - Retry: the job keeps its id, keys and history, and gets all its attempts again. It is refused if the handler has built on
 *   the error that ended the job, as with a refund.
 * - Rerun: a new job takes its place and its keys, and starts from the first step.
 * - Cancel, with the state `dead`: the job ends as cancelled, and the jobs that waited for it can start.
 *
 * `actions.ts` has these calls. This file lists the jobs, and keeps their owner and note.
 *
 * A job is escalated when a worker asks a person, or when its queue has `on_exhausted: escalate`. Retry and rerun work for
 * these too. Or a person claims one with `as_person`, and ends the lease like a worker does: see `leases.ts`.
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
      description: 'The oldest first, each with its owner and note.',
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
      summary: 'Set the owner and the note of a dead job',
      description:
        'Also works for a job that needs a person. Fields that you leave out keep their value.',
      access: 'operate',
      queueCheck: 'job',
      params,
      body: noteDeadJobRequest,
      example: { owner: 'ada', note: 'Asked the bank, ticket 4711.' },
      responses: { 200: { description: 'The job as it is now.', body: job } },
      errors: ['not_found'],
    },
    async ({ id, owner = null, note = null }, call) => {
      const args = { job_id: id, owner, note, actor: call.actor };
      if (!(await callValue(call.sql, 'note_dead_job', args))) throw notDead();
      const noted = await getVisibleJob(call, id);
      if (noted === undefined) throw notDead();
      return { body: noted };
    },
  ),
};

export const ESCALATION_API = {
  listEscalations: operation(
    {
      route: 'GET /v1/escalations',
      summary: 'List jobs that need a person',
      description:
        'The job that has waited longest comes first. Questions are included. To take a job, claim it with `as_person`.',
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
