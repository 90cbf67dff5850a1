import { CHANGE_API } from '../../shared/api/changes.ts';
import { defined } from '../../shared/defined.ts';
import { listChanges } from '../../shared/queue/log/list-changes.ts';
import { implement } from '../implement.ts';
import { requireQueue } from '../middleware/queue-access.ts';

export const changeRoutes = implement(CHANGE_API, {
  listChanges: async (query, call) => {
    if (query.queue !== undefined) requireQueue(call, query.queue);
    return { body: await listChanges(call.sql, defined({ ...query, queues: call.onlyQueues })) };
  },
});
