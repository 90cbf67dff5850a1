import { ESCALATION_API } from '../../shared/api/escalations.ts';
import { defined } from '../../shared/defined.ts';
import { listEscalations } from '../../shared/queue/people/list-escalations.ts';
import { implement } from '../implement.ts';
import { requireQueue } from '../middleware/queue-access.ts';

export const escalationRoutes = implement(ESCALATION_API, {
  listEscalations: async (query, call) => {
    if (query.queue !== undefined) requireQueue(call, query.queue);
    const { nextCursor, ...page } = await listEscalations(
      call.sql,
      defined({ ...query, only: call.onlyQueues }),
    );
    return { body: { ...page, next_cursor: nextCursor } };
  },
});
