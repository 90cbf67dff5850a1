/**
 * Queues: their settings, their state, and pausing.
 *
 * A queue is a row of `leasehold.queues`. Its first job creates it with default settings, so nobody has to declare one. The
 * settings say how long a lease lasts, how jobs are retried, how many may run, and how they reach their code. An operator
 * changes them with `putQueue`. An app can also declare them in code; the dispatcher then applies them.
 *
 * A paused queue starts no jobs. Its running jobs continue, and new jobs can still be added. A queue can be deleted only when it
 * has no schedules and no unfinished jobs.
 *
 * The routines in `migrations/routines/queues/` check the ranges and write the log. The handlers here add a check that needs
 * this deployment: `delivery` must agree with its handlers. After a change that may let jobs start, they wake the queue.
 *
 * `settings.ts` has the settings with their ranges and defaults, and `schemas.ts` the counts of the overview.
 */
import * as z from 'zod';

import { throwNotFound, requireExisting, requirePublicInDatabase } from '../api/access.ts';
import { operation } from '../api/operation.ts';
import type { CallContext } from '../api/operation.ts';
import { callSql, callValue } from '../database/call-sql.ts';
import { invalidRequest, LeaseholdError } from '../lib/errors.ts';
import { keyText, pageLimit, queueName } from '../lib/fields.ts';
import { MAX_KEY_CHARS } from '../lib/limits.ts';
import {
  blockedKeyPage,
  overview,
  pauseRequest,
  queueDocument,
  queuePage,
  queueSettings,
  switchedQueue,
} from './schemas.ts';
import type { BlockedKeys, Overview, QueueDocument } from './schemas.ts';
import type { QueueSettings } from './settings.ts';

const params = { queue: queueName };
const pauseOrResume = {
  access: 'operate',
  queueCheck: 'path',
  params,
  body: pauseRequest,
  bodyOptional: true,
  responses: { 200: { description: 'The queue as it is now.', body: switchedQueue } },
  errors: ['not_found'],
} as const;

export const QUEUE_API = {
  readOverview: operation(
    {
      route: 'GET /v1/overview',
      summary: 'See the state of the queues',
      description:
        'The queue whose jobs have waited longest comes first. Counts stop at 1,000, and at most 200 queues are listed. A token that is limited to certain queues sees only those. Each call wakes a sleeping database.',
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({}),
      responses: { 200: { description: 'The queues.', body: overview } },
    },
    async (_, { sql, onlyQueues }) => ({
      body: (await callValue(sql, 'overview', { queues: onlyQueues })) as Overview,
    }),
  ),
  listQueues: operation(
    {
      route: 'GET /v1/queues',
      summary: 'List queues',
      description: 'Sorted by name. A token that is limited to certain queues sees only those.',
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({ limit: pageLimit, cursor: queueName.optional() }),
      responses: { 200: { description: 'A page of queues.', body: queuePage } },
    },
    async ({ limit, cursor }, { sql, onlyQueues }) => {
      const args = { limit, after: cursor ?? null, only: onlyQueues };
      const body: z.infer<typeof queuePage> = await callValue(sql, 'list_queues', args);
      return { body };
    },
  ),
  getQueue: operation(
    {
      route: 'GET /v1/queues/:queue',
      summary: 'Read a queue',
      description: 'Its settings, and whether it is paused.',
      access: 'read',
      queueCheck: 'path',
      params,
      responses: { 200: { description: 'The queue.', body: queueDocument } },
      errors: ['not_found'],
    },
    async ({ queue }, call) => ({ body: await requireExisting(call, queue) }),
  ),
  putQueue: operation(
    {
      route: 'PUT /v1/queues/:queue',
      summary: 'Create or change a queue',
      description:
        'Creates the queue if it does not exist. Settings that you leave out keep their value; null removes a limit. New values of `max_attempts` and `max_unknown_attempts` apply to jobs that are added later.',
      access: 'operate',
      queueCheck: 'path',
      params,
      body: queueSettings,
      example: { lease_seconds: 60, max_attempts: 8, concurrency: 20 },
      responses: { 200: { description: 'The queue as it is now.', body: queueDocument } },
    },
    async ({ queue, ...settings }, call) => {
      checkDelivery(call, queue, settings);
      const args = { queue, settings, actor: call.actor };
      const body: QueueDocument = await callValue(call.sql, 'configure_queue', args);
      return { body, changed: wakeQueue(queue) };
    },
  ),
  deleteQueue: operation(
    {
      route: 'DELETE /v1/queues/:queue',
      summary: 'Delete a queue',
      description:
        'The queue must have no schedules, and no jobs that wait, run, are dead or need a person. If a job is added later, the queue is created again with default settings.',
      access: 'operate',
      queueCheck: 'path',
      params,
      responses: { 204: { description: 'The queue is deleted.' } },
      errors: ['not_found', 'queue_in_use'],
    },
    async ({ queue }, call) => {
      await requirePublicInDatabase(call, { queue });
      const outcome = await callValue(call.sql, 'delete_queue', {
        queue,
        request_id: call.ids.uuidv7(),
        actor: call.actor,
      });
      if (outcome === 'not_found') return await throwNotFound(call, 'queue', queue);
      if (outcome !== 'deleted') {
        const reason =
          outcome === 'has_jobs'
            ? 'has jobs that are waiting, running, dead or need a person'
            : 'has schedules';
        throw new LeaseholdError('queue_in_use', `The queue ${reason}.`);
      }
      return { status: 204 };
    },
  ),
  pauseQueue: operation(
    {
      route: 'POST /v1/queues/:queue/pause',
      ...pauseOrResume,
      summary: 'Pause a queue',
      description: 'No more jobs start. Running jobs continue.',
      example: { reason: 'bank is down' },
    },
    async ({ queue, reason }, call) => ({
      body: await setPaused(call, { queue, paused: true, reason }),
    }),
  ),
  resumeQueue: operation(
    {
      route: 'POST /v1/queues/:queue/resume',
      ...pauseOrResume,
      summary: 'Resume a queue',
      description: 'Jobs start again.',
      example: { reason: 'bank is back' },
    },
    async ({ queue, reason }, call) => ({
      body: await setPaused(call, { queue, paused: false, reason }),
      changed: wakeQueue(queue),
    }),
  ),
  listBlockedKeys: operation(
    {
      route: 'GET /v1/queues/:queue/blocked-keys',
      summary: 'See what blocks ordering keys',
      description: 'The ordering keys with waiting jobs, and the job that each of them waits for.',
      access: 'read',
      queueCheck: 'path',
      params,
      query: z.strictObject({ limit: pageLimit, cursor: keyText(MAX_KEY_CHARS).optional() }),
      responses: { 200: { description: 'A page of keys.', body: blockedKeyPage } },
      errors: ['not_found'],
    },
    async ({ queue, limit, cursor }, call) => {
      const args = { queue, limit, after: cursor ?? null };
      const keys: BlockedKeys['keys'] = await callSql(call.sql, 'blocked_keys', args);
      if (keys.length === 0) await requireExisting(call, queue);
      const last = keys.length === limit ? keys.at(-1) : undefined;
      return { body: { keys, next_cursor: last?.ordering_key ?? null } };
    },
  ),
};

/** After a change of the queue, its jobs may start: this starts its workers, and lets the dispatcher search for other due jobs. */
const wakeQueue = (queue: string) => ({ queues: [queue], dispatch: true });

async function setPaused(
  call: CallContext,
  change: { readonly queue: string; readonly paused: boolean; readonly reason: string | undefined },
) {
  const { queue } = change;
  await requireExisting(call, queue);
  const changed: boolean = await callValue(call.sql, 'set_queue_paused', {
    ...change,
    request_id: call.ids.uuidv7(),
    actor: call.actor,
  });
  return { ...(await requireExisting(call, queue)), changed };
}

/** Handlers always serve their queue, whatever its setting says. So reject a setting that says something else. */
function checkDelivery(call: CallContext, queue: string, { delivery }: QueueSettings): void {
  if (delivery === undefined || delivery === 'handler' || !call.handlers.serves(queue)) return;
  throw invalidRequest([
    {
      path: 'delivery',
      message: 'must be "handler", because this deployment has handlers for the queue',
    },
  ]);
}
