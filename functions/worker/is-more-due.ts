import type { Sql } from '../../shared/ports.ts';
import type { PushOutcome } from '../../shared/push/push-job.ts';
import { hasDue } from '../../shared/queue/queues/has-due.ts';

/**
 * Whether the queue has more due jobs after a run. Most reports answer this; after the others, it takes one query. If the
 * database does not answer, assume that it has: a needless poke is better than a lost one.
 */
export async function isMoreDue(sql: Sql, queue: string, run: PushOutcome): Promise<boolean> {
  if ('moreDue' in run && run.moreDue !== undefined) return run.moreDue;
  return run.outcome === 'unknown' || (await hasDue(sql, { queue }).catch(() => true));
}
