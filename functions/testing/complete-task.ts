/** Implements `complete` of the test queue. */
import { callRow } from '../../shared/database/call-sql.ts';
import type { JobRegistry } from '../../shared/handlers/registry.ts';
import type { JobStatus } from '../../shared/jobs/job-status.ts';
import { toStorableResult } from '../../shared/jobs/payload.ts';
import { findResultSchema, parseNewResult, refuseResult } from '../../shared/jobs/result-schema.ts';
import { invalid } from '../../shared/lib/errors.ts';
import type { Sql } from '../../shared/lib/ports.ts';

// A worker's claim can't choose its job. The test owns the tables, so it starts the lease itself.
const TAKE_TASK = `select from leasehold.job_state s
  join leasehold.queues q on q.name = s.queue
  cross join leasehold.start_leases(array[s.ctid], array[s.run_at], leasehold.lane('leased'), 'test', gen_random_uuid(), 60, 60, q)
  where s.job_id = $1::uuid and s.lane = any (leasehold.lanes('urgent', 'high', 'normal', 'low')) and s.run_at <= clock_timestamp()`;
const TAKE_AS_PERSON = `select from leasehold.claim_as_person('test', gen_random_uuid(), null, $1::uuid)`;
const READ_LEASE = `select s.owner, s.fencing_token::text from leasehold.job_state s
  where s.job_id = $1::uuid and s.lane = any (leasehold.lanes('leased', 'with_person'))`;

/** Takes a task, unless someone holds it already, and reports its success under that lease. */
export async function completeTask(
  { sql, handlers }: { readonly sql: Sql; readonly handlers: JobRegistry },
  { id, type, queue, state }: JobStatus,
  returned: unknown,
): Promise<void> {
  const refuse = (why: string) => invalid(`The job "${type}" cannot be completed, because ${why}.`);
  if (handlers.getQueue(queue)?.find(type) && state !== 'escalated')
    throw refuse('the app runs it. Call runDue');
  const schema = findResultSchema(handlers.jobs, type);
  const parsed = schema && (await parseNewResult(schema, returned));
  if (parsed?.ok === false) throw refuseResult(parsed.problems);
  const kept = parsed ? parsed.value : returned;
  const { result, resultTypes: result_types, resultProblem } = toStorableResult(kept);
  if (resultProblem !== undefined) throw invalid(resultProblem);
  await sql.query(state === 'escalated' ? TAKE_AS_PERSON : TAKE_TASK, [id]);
  const [lease] = await sql.query<{ owner: string; fencing_token: string }>(READ_LEASE, [id]);
  if (lease === undefined)
    throw refuse(state === 'queued' ? 'it waits for its turn' : `it is ${state}`);
  const report = { ...lease, job_id: id, result, result_types };
  const { outcome } = await callRow(sql, 'complete_as_person', report);
  if (outcome === 'lease_lost') throw refuse("its holder's lease has expired. Call runDue first");
}
