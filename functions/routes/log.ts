import { LOG_API, logCursor } from '../../shared/api/log.ts';
import { defined } from '../../shared/defined.ts';
import { boardAt } from '../../shared/queue/log/board-at.ts';
import { jobEventsBefore } from '../../shared/queue/log/job-events-before.ts';
import { jobEventsSince } from '../../shared/queue/log/job-events-since.ts';
import { jobHistory } from '../../shared/queue/log/job-history.ts';
import { streamAnswer } from '../live/stream-answer.ts';
import { implement } from '../implement.ts';
import { noSuchJob, requireQueue } from '../middleware/queue-access.ts';

export const logRoutes = implement(LOG_API, {
  getJobHistory: async ({ id, ...query }, { sql }) => {
    const history = await jobHistory(sql, { jobId: id, ...query });
    if (history === undefined) throw noSuchJob();
    return { body: { events: history.events, next_after: history.nextAfter } };
  },

  readEventLog: async ({ order, ...query }, call) => {
    if (query.queue !== undefined) requireQueue(call, query.queue);
    const asked = defined({ ...query, queues: call.onlyQueues });
    if (order === 'newest') {
      const { nextCursor, ...page } = await jobEventsBefore(call.sql, asked);
      return {
        body: { ...page, next_cursor: nextCursor ?? null, more: nextCursor !== undefined },
      };
    }
    const { nextCursor, ...page } = await jobEventsSince(call.sql, asked);
    return { body: { ...page, next_cursor: nextCursor ?? null } };
  },

  readPastBoard: async (query, call) => {
    if (query.queue !== undefined) requireQueue(call, query.queue);
    return { body: await boardAt(call.sql, defined({ ...query, queues: call.onlyQueues })) };
  },

  // The stream ends after a few minutes, or with the caller's token. The caller then reconnects with its last event id.
  followEventLog: async ({ cursor, queue }, call) => {
    if (queue !== undefined) requireQueue(call, queue);
    // EventSource always resends Last-Event-ID and cannot handle a 4xx, so a bad value resets the stream.
    const header = call.request.headers.get('last-event-id') ?? '';
    const last = header === '' ? undefined : logCursor.safeParse(header);
    const stream = await call.feed.open(
      defined({
        actor: call.actor,
        cursor: last === undefined ? cursor : last.data,
        lost: last?.success === false ? true : undefined,
        queue,
        queues: call.onlyQueues,
        endsAt: call.expiresAtMs,
      }),
    );
    return streamAnswer(stream, call.feed.polls);
  },
});
