/** The writes on existing jobs, except for `cancel.ts`. */
import { callRow, callSql, callValue } from '../database/call-sql.ts';
import type { Args } from '../database/call-sql.ts';
import { findIds } from '../jobs/keys.ts';
import type { Ref } from '../jobs/keys.ts';
import type { Priority } from '../jobs/options.ts';
import type { Job } from '../jobs/schemas.ts';
import type { JsonValue } from '../lib/json.ts';
import type { SignalOutcome, SignalRow } from '../steps/types.ts';
import { knownJobs } from './context.ts';
import type { ActionContext } from './context.ts';
import {
  changeJobs,
  findLive,
  findStopped,
  getStates,
  hasOnly,
  notFound,
  parseCursor,
  wrongState,
} from './select.ts';
import type { Outcome, Result, Selection } from './select.ts';

/**
 * - `error_handled`: the handler already acted on the error that ended the job, for example with a refund. Or the parent may have
 *   undone its work. Use `jobs.rerun`, or `anyway`.
 * - `undo_pending`: its undos haven't finished. Wait for them, or retry the one that is dead.
 * - `not_undone`: it would repeat a pivot, or a step whose undo has not run. Leave out `fromStep`, or cancel it and add a new job.
 * - `dedup_key_taken`: another job with its `dedupKey` waits or runs.
 * - `not_dead`: the job is neither dead nor escalated, or it is a question, or a person holds it.
 */
export type RetryOutcome =
  | 'retried'
  | 'error_handled'
  | 'undo_pending'
  | 'not_undone'
  | 'dedup_key_taken'
  | 'no_such_step'
  | 'not_dead'
  | 'not_found';

/** `added`: a new job replaced the old one, and `id` is the new job's id. The other outcomes are the same as for `retry`. */
export type RerunOutcome = 'added' | Exclude<RetryOutcome, 'retried' | 'no_such_step'>;

/**
 * - `not_ended`: the job is waiting, is running or needs a person.
 * - `in_use`: an unfinished job depends on it, such as its parent or `onDead`.
 * - `undo_pending`: an undo that may still have to run needs this job. Wait for it, or retry or cancel the undo that is stuck.
 * - `shared`: a descendant that also belongs to another parent, which added it as a duplicate. To delete it anyway, pass its id.
 */
export type DeleteOutcome =
  'deleted' | 'not_ended' | 'in_use' | 'undo_pending' | 'shared' | 'not_found';

/** `not_pending`: the job is running or has ended. */
export type RescheduleOutcome = 'rescheduled' | 'not_pending' | 'not_found';

/** `taken`: another person has claimed the question, or it already has a different answer. `not_found`: the job isn't waiting for this question. */
export type AnswerOutcome = 'answered' | 'taken' | 'not_found';

interface RetryInput extends Selection {
  readonly reason: string;
  readonly per_second?: number | undefined;
  readonly from_step?: string | undefined;
  readonly anyway?: boolean | undefined;
}

/** Retries dead or escalated jobs. A filter takes escalated ones only if it names that state. */
export async function retry(
  context: ActionContext,
  input: RetryInput,
): Promise<Result<RetryOutcome>> {
  const { sql, actor, ids } = context;
  const { reason, per_second, from_step, anyway } = input;
  const state = input.filter?.state ?? 'dead';
  if (getStates({ state }).some((one) => one !== 'dead' && one !== 'escalated'))
    throw wrongState('must be dead or escalated. To skip a backoff, reschedule the job');
  const apply = async (chosen: readonly string[], ahead: number) => {
    const job_ids = await knownJobs(context, chosen);
    if (job_ids.length === 0) return [];
    const args = { job_ids, reason, per_second, from_step, anyway, ahead, actor };
    const rows = await callSql(sql, 'retry', { ...args, request_id: ids.uuidv7() });
    const queues = rows.flatMap(({ queue }) => queue ?? []);
    // The dispatcher finds jobs that are due one after another, and starts many workers if there are many jobs.
    await context.changed({ queues, dispatch: queues.length > 0 });
    return rows.map(({ job_id: id, outcome, clash }) => ({
      id,
      outcome: outcome as RetryOutcome,
      ...(clash !== null && { clash }),
    }));
  };
  const filter = input.filter && { ...input.filter, state };
  return await changeJobs(
    context,
    { ...input, filter },
    { changes: ['retried'], find: findStopped, apply },
  );
}

/** Runs a dead or escalated job again as a new job. */
export async function rerun(
  context: ActionContext,
  { job, reason }: { readonly job: Ref; readonly reason: string },
): Promise<Outcome<RerunOutcome>> {
  const [id] = await knownJobs(context, await findStopped(context, job));
  if (id === undefined) return notFound(job);
  const row: RerunRow = await callRow(context.sql, 'rerun', {
    job_id: id,
    reason,
    actor: context.actor,
  });
  if (row.outcome !== 'added')
    return { id, outcome: row.outcome, ...(row.clash !== null && { clash: row.clash }) };
  // The dispatcher lets a parent await the new job.
  await context.changed({ queues: [row.queue], dispatch: true });
  return { id: row.new_job_id, outcome: 'added' };
}

type RerunRow =
  | { outcome: 'added'; new_job_id: string; queue: string }
  | { outcome: Exclude<RerunOutcome, 'added'>; clash: string | null };

interface DeleteInput extends Selection {
  readonly reason: string;
  /** For a caller of the API: the internal queues of this deployment. Internal jobs then stay, with the outcome `internal`. */
  readonly internal?: readonly string[];
}

type DeletedPage = {
  deleted: number;
  kept: { id: string; reason: DeleteOutcome }[];
  next_cursor: string | null;
};

/** Erases ended and dead jobs, with their descendants. Those that stay follow the other results. */
export async function deleteJobs(
  context: ActionContext,
  input: DeleteInput,
): Promise<Result<DeleteOutcome>> {
  const { sql, actor, ids, onlyQueues: only } = context;
  const { filter, reason, internal } = input;
  const send = async (args: Pick<Args<'delete_jobs'>, 'job_ids' | 'tag' | 'cursor'>) => {
    const page: DeletedPage = await callValue(sql, 'delete_jobs', {
      ...args,
      reason,
      internal,
      actor,
      only,
      request_id: ids.uuidv7(),
    });
    // A deleted dead job no longer blocks its ordering key, where another job may have been added meanwhile.
    await context.changed({ dispatch: page.deleted > 0 });
    return page;
  };
  // The database walks a tag from the oldest job on, so a dead parent goes before the children that it keeps in use.
  if (filter && hasOnly(filter, ['tag']) && !input.dry_run && input.expected_count === undefined) {
    const page = await send({ tag: filter.tag, cursor: parseCursor(input.cursor).id });
    return {
      count: page.deleted,
      results: page.kept.map((kept) => ({ id: kept.id, outcome: kept.reason })),
      ...(page.next_cursor !== null && { next_cursor: `0_${page.next_cursor}` }),
    };
  }
  const apply = async (chosen: readonly string[]) => {
    const job_ids = await knownJobs(context, chosen);
    if (job_ids.length === 0) return [];
    const outcomes = new Map<string, DeleteOutcome>(job_ids.map((id) => [id, 'deleted']));
    let cursor: string | null = null;
    do {
      const page = await send({ job_ids, cursor });
      for (const kept of page.kept) outcomes.set(kept.id, kept.reason);
      cursor = page.next_cursor;
    } while (cursor !== null);
    return [...outcomes].map(([id, outcome]) => ({ id, outcome }));
  };
  return await changeJobs(context, input, { changes: ['deleted'], find: findStopped, apply });
}

interface RescheduleInput {
  readonly job: Ref;
  readonly run_at?: string | undefined;
  readonly priority?: Priority | undefined;
}

/** Changes the time or the priority of a job that waits. */
export async function reschedule(
  context: ActionContext,
  input: RescheduleInput,
): Promise<Outcome<RescheduleOutcome>> {
  const { sql, actor, ids } = context;
  const { job, run_at = null, priority = null } = input;
  // If a newer job takes the key between the search and the edit, the next search finds that one.
  for (let tried: string | undefined; ;) {
    const [id = tried] = await findLive(context, job);
    if (id === undefined) return notFound(job);
    if (id === tried) return { id, outcome: 'not_pending' };
    const outcome = await callValue(sql, 'edit_job', {
      job_id: id,
      run_at,
      priority,
      actor,
      request_id: ids.uuidv7(),
    });
    if (outcome === 'not_found') return notFound(job);
    if (outcome === 'edited') {
      await wakeWhenDue(context, id);
      return { id, outcome: 'rescheduled' };
    }
    tried = id;
  }
}

async function wakeWhenDue({ sql, clock, changed }: ActionContext, job_id: string): Promise<void> {
  const job: Job | null = await callValue(sql, 'get_job', { job_id, explain: false });
  if (job === null) return;
  const due = new Date(job.run_at);
  if (due.getTime() <= clock.now()) await changed({ queues: [job.queue] });
  // With fair scheduling, a postponed job frees its tenant's slot, so the next one may start now. So may the next in a wait list.
  else
    await changed({
      queues: job.ordering_key === null ? [] : [job.queue],
      runAt: [due],
      dispatch: (await callValue(sql, 'has_deferred_work', {})) === true,
    });
}

/** `payload` is JSON text. */
type SignalInput = { readonly job: Ref } & Pick<
  Args<'signal'>,
  'name' | 'payload' | 'payload_types' | 'signal_id'
>;

/** Sends a signal for `waitFor`. */
export async function sendSignal(
  context: ActionContext,
  { job, ...signal }: SignalInput,
): Promise<Outcome<SignalOutcome>> {
  const { sql, actor, ids } = context;
  const args = {
    ...signal,
    signal_id: signal.signal_id ?? ids.uuidv7(),
    autocommit: !context.isInTransaction,
    actor,
  };
  let sent: SignalRow;
  if (typeof job !== 'string' && job.dedup_key !== undefined) {
    const holders = job.type === undefined ? [] : await callSql(sql, 'find_by_key', job);
    if (holders.some(({ type }) => type !== job.type)) return notFound(job);
    // This also waits for a job that is being added, and sends a repeat to the job that got the first signal.
    sent = await callRow<'signal_by_key', SignalRow>(sql, 'signal_by_key', {
      ...args,
      queue: job.queue,
      dedup_key: job.dedup_key,
    });
  } else {
    const [job_id] = await findIds(context, job);
    if (job_id === undefined) return notFound(job);
    sent = await callRow<'signal', SignalRow>(sql, 'signal', { ...args, job_id });
  }
  if (sent.outcome === 'not_found') return notFound(job);
  // In a transaction, the signal does not lock the job, and the dispatcher makes it due.
  await context.changed(
    context.isInTransaction ? { dispatch: true } : { queues: sent.is_due ? [sent.queue] : [] },
  );
  return { id: sent.job_id, outcome: sent.outcome };
}

/** Answers the `askPerson` of a job, in the name of the actor. */
export async function answer(
  context: ActionContext,
  { job, ...input }: { readonly job: Ref; readonly name: string; readonly answer: JsonValue },
): Promise<Outcome<AnswerOutcome>> {
  const { sql, actor, changed, isInTransaction } = context;
  // Of the two jobs of a key, only the older one has begun, and can have asked.
  const id = (await findIds(context, job)).at(-1);
  if (id === undefined) return notFound(job);
  const outcome: AnswerOutcome = await callValue(sql, 'answer', { ...input, job_id: id, actor });
  const dispatch = outcome === 'answered';
  await changed({
    dispatch,
    queues: dispatch && !isInTransaction ? await wakeAnswered(sql, id) : [],
  });
  return { id, outcome };
}

/** Makes a job due without a poll, and returns its queue. If that fails, or the job is locked, the dispatcher does it. */
async function wakeAnswered(sql: ActionContext['sql'], id: string): Promise<string[]> {
  // `wake_parents` names the queue too, but not when it is repeated after a lost response.
  const [rows] = await Promise.all([
    callSql(sql, 'job_queues', { job_ids: [id] }),
    callValue(sql, 'wake_parents', {}),
  ]).catch(() => []);
  return rows?.flatMap(({ queue }) => queue ?? []) ?? [];
}
