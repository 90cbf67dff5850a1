/**
 * Actions: what an app or an operator does to existing jobs, queues and schedules.
 *
 * An action is a plain function `(context, input)`. `jobs.*` calls it directly. The dashboard, MCP, the client and the command
 * line reach it through its HTTP call. The caller has checked the input and the scopes. The action keeps to the caller's queues,
 * writes through `context.sql`, and reports what may start now.
 *
 * - select.ts: which jobs a list of references or a filter stands for, with dry runs and expected counts.
 * - cancel.ts, jobs.ts: the writes on jobs. An unknown job has the outcome `not_found`, because retention may have deleted it.
 * - queues.ts, schedules.ts: these have names, so a write to an unknown one throws, and suggests a similar name.
 */
import { callSql, callValue } from '../database/call-sql.ts';
import type { JobRegistry } from '../handlers/registry.ts';
import type { Changed } from '../jobs/changed.ts';
import type { KeyPorts } from '../jobs/keys.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { JsonObject } from '../lib/json.ts';
import type { Ids, WaitPorts } from '../lib/ports.ts';
import type { QueueDocument } from '../queues/schemas.ts';

export interface ActionContext extends WaitPorts, KeyPorts {
  /** `sql` runs in a transaction of the app. That may stay open for long, so the action must not lock a running job. */
  readonly isInTransaction?: boolean;
  /** The subject of a token, or the name that the app gives. The log uses only this name, never one from a body. */
  readonly actor: string;
  /** The only queues that the caller may use. Undefined: all. */
  readonly onlyQueues?: readonly string[] | undefined;
  /** Sends the wake-ups for a write, once that has committed. */
  readonly changed: (changed: Changed) => Promise<void> | void;
  /** Only with an `Idempotency-Key`: stores what the request is about to do. If it runs again, it gets the first plan back. */
  readonly keepPlan?: <Plan extends JsonObject>(plan: Plan) => Promise<Plan>;
  readonly ids: Ids;
  readonly handlers: JobRegistry;
}

type Caller = Pick<ActionContext, 'onlyQueues' | 'sql'>;

export function allowsQueue({ onlyQueues }: Omit<Caller, 'sql'>, queue: string): boolean {
  return onlyQueues?.includes(queue) ?? true;
}

/** Returns the ids that the caller may use, in the given order. It costs no statement if the caller may use all queues. */
export async function allowedJobs(
  caller: Caller,
  ids: readonly string[],
): Promise<readonly string[]> {
  return caller.onlyQueues === undefined ? ids : await knownJobs(caller, ids);
}

/** Returns the ids of the jobs that exist in the caller's queues, in the given order. */
export async function knownJobs(caller: Caller, ids: readonly string[]): Promise<string[]> {
  if (ids.length === 0) return [];
  const rows = await callSql(caller.sql, 'job_queues', { job_ids: ids });
  const found = new Map(rows.map((row) => [row.job_id, row.queue]));
  return ids.filter((id) => {
    const queue = found.get(id);
    return typeof queue === 'string' && allowsQueue(caller, queue);
  });
}

/**
 * Returns the queue that the request names. A misspelt name must fail, or it would look like a success.
 *
 * @throws {LeaseholdError} `not_found`, with the most similar name
 */
export async function requireExisting(call: ActionContext, queue: string): Promise<QueueDocument> {
  const found: QueueDocument | null = await callValue(call.sql, 'queue_document', { queue });
  return found ?? (await throwNotFound(call, 'queue', queue));
}

/** Throws `not_found` for an unknown name. Suggests a similar one, but only if the caller may see it. */
export async function throwNotFound(
  { sql, onlyQueues }: ActionContext,
  kind: 'queue' | 'schedule',
  name: string,
): Promise<never> {
  const similar = await callValue(sql, 'suggest_name', { kind, name, only: onlyQueues });
  const howToCreate =
    kind === 'queue' ? ' To create it, add a job to it or call PUT /v1/queues/{queue}.' : '';
  const suggestion = similar === null ? howToCreate : ` Did you mean "${similar}"?`;
  throw new LeaseholdError('not_found', `There is no ${kind} "${name}".${suggestion}`);
}
