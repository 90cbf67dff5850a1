/**
 * Actions are the operations that an app or an operator can perform on existing jobs, queues and schedules.
 *
 * An action is a plain function that takes `(context, input)`. `jobs.*` calls it directly, while the dashboard, MCP, the client
 * and the command line go through its HTTP endpoint. The caller is responsible for validating the input and checking scopes. The
 * action only touches queues that the caller may use, writes through `context.sql`, and reports any work that is now ready to
 * run.
 *
 * - select.ts: resolves a list of references or a filter to jobs, and handles dry runs and expected counts.
 * - cancel.ts, jobs.ts: modify jobs. An unknown job gets the outcome `not_found` rather than an error, because retention may have
 *   deleted it.
 * - queues.ts, schedules.ts: modify queues and schedules by name. An unknown name throws an error that suggests a similar name.
 */
import { callSql, callValue } from '../database/call-sql.ts';
import type { JobRegistry } from '../handlers/registry.ts';
import type { Changed } from '../jobs/changed.ts';
import type { KeyPorts } from '../jobs/keys.ts';
import type { Chain } from '../jobs/middleware.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { JsonObject } from '../lib/json.ts';
import type { Ids, WaitPorts } from '../lib/ports.ts';
import type { QueueDocument } from '../queues/schemas.ts';

export interface ActionContext extends WaitPorts, KeyPorts {
  /**
   * True if `sql` runs inside the app's transaction. The action must not lock a running job in that case, because the transaction
   * may stay open for a long time.
   */
  readonly isInTransaction?: boolean;
  /**
   * True if that transaction is a list of queries. The action may then send only one statement, and
   * gets its result after the commit. See `in-list.ts`.
   */
  readonly isInList?: boolean;
  /**
   * Who is acting: the token's subject, or a name supplied by the app. This is the name that goes into the history. It never
   * comes from a request body.
   */
  readonly actor: string;
  readonly enqueueHooks?: Chain;
  /** The queues that the caller may use, or undefined if it may use all of them. */
  readonly onlyQueues?: readonly string[] | undefined;
  /** Called after a write has committed, to wake workers for any jobs that can now run. */
  readonly changed: (changed: Changed) => Promise<void> | void;
  /**
   * Stores what the request is about to change, such as the selected job ids. If the request is a retry, returns what was stored
   * the first time instead. Only set for requests with an `Idempotency-Key`.
   */
  readonly keepPlan?: <Plan extends JsonObject>(plan: Plan) => Promise<Plan>;
  readonly ids: Ids;
  readonly handlers: JobRegistry;
}

type Caller = Pick<ActionContext, 'onlyQueues' | 'sql'>;

export function allowsQueue({ onlyQueues }: Omit<Caller, 'sql'>, queue: string): boolean {
  return onlyQueues?.includes(queue) ?? true;
}

/** Returns the ids of the jobs that the caller may access, in the given order. Skips the query if the caller may use all queues. */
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
 * Returns the given queue, or throws if it doesn't exist. Otherwise a request with a misspelled name would appear to succeed.
 *
 * @throws {LeaseholdError} `not_found`, suggesting the closest matching name
 */
export async function requireExisting(call: ActionContext, queue: string): Promise<QueueDocument> {
  const found: QueueDocument | null = await callValue(call.sql, 'queue_document', { queue });
  return found ?? (await throwNotFound(call, 'queue', queue));
}

/**
 * Throws `not_found` for an unknown queue or schedule. If the caller has access to a queue or schedule with a similar name, the
 * error suggests that name.
 */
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
