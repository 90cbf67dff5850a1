import { allowedJobs, allowsQueue } from '../api/access.ts';
import type { CappedCount } from '../api/fields.ts';
import type { Call } from '../api/operation.ts';
import { callSql, callValue } from '../database/call-sql.ts';
import type { Args } from '../database/call-sql.ts';
import type { CHILD_STATES, Job } from '../jobs/schemas.ts';
import { MAX_RESOLVED_JOBS } from '../lib/limits.ts';

/**
 * Reads a job for a response. Undefined: there is none in the caller's queues. A join has copies of the results and errors of
 * its children, so its result is left out unless the caller may use all of them.
 */
export async function getVisibleJob(call: Call, jobId: string): Promise<Job | undefined> {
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

/** Queue and type are null if retention has deleted the child. */
type Child = {
  id: string;
  queue: string | null;
  type: string | null;
  state: (typeof CHILD_STATES)[number];
};

/** The children of a step, without those in queues that the caller may not use. */
export async function visibleChildren(call: Call, jobId: string, step: string): Promise<Child[]> {
  const children: Child[] = await callSql(call.sql, 'list_children', { job_id: jobId, step });
  return children.filter(({ queue }) => allowsQueue(call, queue ?? ''));
}

/**
 * Cancels the open children of a job. Cancel the parent first, so that it adds no more. Each child has its own transaction,
 * because one transaction for all of them could deadlock with their workers.
 */
export async function cancelChildren(
  call: Call,
  parent: Args<'cancel'> & { readonly job_id: string },
): Promise<CappedCount> {
  let count = 0;
  const job = await callValue<'get_job', Job | null>(call.sql, 'get_job', parent);
  for (const { name, children } of job?.steps ?? []) {
    if (children?.open === undefined) continue;
    for (const { id, state } of await visibleChildren(call, parent.job_id, name)) {
      if (state !== 'open') continue;
      if (count === MAX_RESOLVED_JOBS) return { count, capped: true };
      // Running children stay open for a while. They do not count, so that a repeated call gets past them.
      if ((await callValue(call.sql, 'cancel', { ...parent, job_id: id })) === 'cancelled')
        count += 1;
    }
  }
  return { count, capped: false };
}
