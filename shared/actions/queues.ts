/** Lists, configures and pauses queues. See `shared/api/queues.ts` for an overview. */
import type * as z from 'zod';

import { callValue } from '../database/call-sql.ts';
import { invalidRequest } from '../lib/errors.ts';
import type { QueueDocument, queuePage } from '../queues/schemas.ts';
import type { QueueSettings } from '../queues/settings.ts';
import { requireExisting } from './context.ts';
import type { ActionContext } from './context.ts';

export async function listQueues(
  { sql, onlyQueues: only }: ActionContext,
  { limit, cursor }: { readonly limit: number; readonly cursor?: string | undefined },
) {
  return await callValue<'list_queues', z.infer<typeof queuePage>>(sql, 'list_queues', {
    limit,
    after: cursor ?? null,
    only,
  });
}

/** Creates a queue, or updates the given settings if the queue already exists. */
export async function configureQueue(
  context: ActionContext,
  { queue, settings }: { readonly queue: string; readonly settings: QueueSettings },
): Promise<QueueDocument> {
  checkDelivery(context, queue, settings);
  const stored: QueueDocument = await callValue(context.sql, 'configure_queue', {
    queue,
    settings,
    actor: context.actor,
  });
  await context.changed(wakeQueue(queue));
  return stored;
}

/** @throws {LeaseholdError} `not_found`, suggesting the closest matching name */
export async function setQueuePaused(
  context: ActionContext,
  change: {
    readonly queue: string;
    readonly paused: boolean;
    readonly reason?: string | undefined;
  },
) {
  const { sql, actor, ids, handlers } = context;
  const { queue, paused } = change;
  if (!handlers.jobs.some((job) => job.queue === queue)) await requireExisting(context, queue);
  // The app defines this queue, so the name isn't a typo. Create the queue if it doesn't exist yet.
  else if ((await callValue(sql, 'queue_document', { queue })) === null)
    await configureQueue(context, { queue, settings: {} });
  const changed: boolean = await callValue(sql, 'set_queue_paused', {
    ...change,
    actor,
    request_id: ids.uuidv7(),
  });
  // Even a pause may need to wake the dispatcher. Suppose that a job from this queue is first in the wait list of a shared limit.
  // Once the queue is paused, the other queues' jobs behind that job can go ahead.
  await context.changed(
    paused
      ? { dispatch: (await callValue(sql, 'has_deferred_work', {})) === true }
      : wakeQueue(queue),
  );
  return { ...(await requireExisting(context, queue)), changed };
}

/** Starts workers for the queue and has the dispatcher check for other due jobs, because changing a queue may unblock jobs. */
const wakeQueue = (queue: string) => ({ queues: [queue], dispatch: true });

/**
 * Requires `delivery` to be "handler" if this deployment has handlers for the queue. Any other value would be misleading, because
 * those handlers would still run the queue's jobs.
 */
function checkDelivery(call: ActionContext, queue: string, { delivery }: QueueSettings): void {
  if (delivery === undefined || delivery === 'handler' || !call.handlers.serves(queue)) return;
  throw invalidRequest([
    {
      path: 'delivery',
      message: 'must be "handler", because this deployment has handlers for the queue',
    },
  ]);
}
