import { callSql, callValue } from '../database/call-sql.ts';
import { allowsQueue } from './context.ts';
import type { ActionContext } from './context.ts';
import type { RescheduleOutcome } from './jobs.ts';
import type { Result } from './select.ts';

type Name = RescheduleOutcome | 'internal';

interface Input {
  readonly jobs: readonly string[];
  readonly run_at?: string | undefined;
  readonly priority?: string | undefined;
}

/**
 * Changes the due time or the priority of up to 1,000 jobs in one transaction.
 *
 * @param isInternal whether the app's code keeps a queue to itself
 */
export async function rescheduleMany(
  context: ActionContext,
  { jobs, run_at, priority }: Input,
  isInternal: (queue: string) => boolean,
): Promise<Result<Name>> {
  const { sql, actor, ids } = context;
  const outcomes = new Map<string, Name>();
  const job_ids: string[] = [];
  for (const { job_id, queue } of await callSql(sql, 'job_queues', { job_ids: jobs })) {
    if (job_id === null || queue === null || !allowsQueue(context, queue)) continue;
    if (isInternal(queue)) outcomes.set(job_id, 'internal');
    else job_ids.push(job_id);
  }
  if (job_ids.length > 0) {
    const change = { run_at: run_at ?? null, priority: priority ?? null };
    const args = { job_ids, ...change, actor, request_id: ids.uuidv7() };
    const edits: Record<string, Name | 'edited'> = await callValue(sql, 'edit_jobs', args);
    for (const [id, outcome] of Object.entries(edits))
      outcomes.set(id, outcome === 'edited' ? 'rescheduled' : outcome);
    await context.changed({ dispatch: true });
  }
  return {
    count: [...outcomes.values()].filter((outcome) => outcome === 'rescheduled').length,
    results: jobs.map((id) => ({ id, outcome: outcomes.get(id) ?? 'not_found' })),
  };
}
