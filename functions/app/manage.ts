/**
 * What the dashboard can do, for the app's own code: list and resolve jobs, read, set and pause queues, and manage schedules.
 *
 * Each function runs the `operation()` of the HTTP API in this process: the same schema checks the input, and the same handler
 * does the work. This file converts the names in both directions. `jobs.ts` loads it on first use, so a cold start pays nothing.
 */
import * as z from 'zod';

import type { CallContext, Handled, Operation, ResponseBody } from '../../shared/api/operation.ts';
import { callValue } from '../../shared/database/call-sql.ts';
import type { DispatchDeps } from '../../shared/dispatch/platform.ts';
import type { Job } from '../../shared/handlers/define-job.ts';
import { reportUnlisted } from '../../shared/handlers/registry.ts';
import { JOB_API } from '../../shared/api/jobs.ts';
import type { Changed } from '../../shared/jobs/changed.ts';
import { APP, explainMissingTables, isInCallback } from '../../shared/jobs/enqueue.ts';
import { findIds } from '../../shared/jobs/keys.ts';
import type { JobKey } from '../../shared/jobs/keys.ts';
import { checkPayload, checkStorable, readPayload } from '../../shared/jobs/payload.ts';
import type { JobSummary } from '../../shared/jobs/schemas.ts';
import { defined } from '../../shared/lib/collections.ts';
import { checkKnownOptions, LeaseholdError } from '../../shared/lib/errors.ts';
import type { ErrorCode } from '../../shared/lib/errors.ts';
import type { JsonValue } from '../../shared/lib/json.ts';
import { isUuid, SCOPES } from '../../shared/lib/names.ts';
import { delayMilliseconds } from '../../shared/lib/time.ts';
import { DEAD_JOB_API } from '../../shared/api/escalation.ts';
import { QUEUE_API } from '../../shared/api/queues.ts';
import type { Overview, QueueDocument } from '../../shared/queues/schemas.ts';
import { listSettings, toQueueSettings } from '../../shared/queues/settings.ts';
import type { QueueOptions } from '../../shared/queues/settings.ts';
import { SCHEDULE_API, storeSchedule, wakeAtNextSlot } from '../../shared/api/schedules.ts';
import type { Schedule, ScheduleSummary } from '../../shared/schedules/schemas.ts';
import { parseOptions, parseSchedule } from '../../shared/schedules/write.ts';
import type { Start } from '../../shared/transaction/transaction.ts';
import type {
  AnswerOutcome,
  JobCounts,
  CancelFilter,
  DeleteResult,
  JobFilter,
  JobList,
  ListedJob,
  ListedSchedule,
  PageOptions,
  QueueList,
  QueueStatus,
  ReasonOption,
  RerunResult,
  RescheduleOptions,
  RescheduleOutcome,
  RetryOptions,
  ScheduleList,
  ScheduleStatus,
} from './manage-types.ts';

/** The ports of the current invocation. */
export interface App {
  readonly deps: DispatchDeps;
  readonly start: Start;
}

export async function list(
  app: App,
  first: Job | JobFilter = {},
  second: JobFilter = {},
): Promise<JobList> {
  const job = '~options' in first ? first : undefined;
  const filter: JobFilter = job ? { ...second, type: job.type } : first;
  const { orderingKey, dedupKey, from, until, limit, ...same } = filter;
  const page = await run(app, JOB_API.listJobs, {
    ...same,
    ordering_key: orderingKey,
    dedup_key: dedupKey,
    from: from?.toJSON(),
    until: until?.toJSON(),
    limit: limit?.toString(),
  });
  const jobs = page.jobs.map(toListedJob);
  return {
    jobs: job && jobs.length > 0 ? await withPayloads(app, job, jobs) : jobs,
    nextCursor: page.next_cursor ?? undefined,
  };
}

function toListedJob(job: JobSummary): ListedJob {
  const { id, type, queue, state, priority, tags, last_error: error } = job;
  return {
    id,
    type,
    queue,
    state,
    priority,
    attempts: job.attempt,
    error: error ? { code: error.code, message: error.message } : undefined,
    tags,
    orderingKey: job.ordering_key ?? undefined,
    dedupKey: job.dedup_key ?? undefined,
    createdAt: new Date(job.created_at),
    runAt: new Date(job.run_at),
    finishedAt: job.finished_at === null ? undefined : new Date(job.finished_at),
  };
}

/** One round trip for the whole page. Retention may have deleted a job meanwhile, and then it is left out. */
async function withPayloads({ deps }: App, { '~options': options }: Job, jobs: ListedJob[]) {
  const rows = await deps.sql.query<{ id: string; payload: JsonValue; payload_types: JsonValue }>(
    `select id, job -> 'payload' as payload, job -> 'payload_types' as payload_types
     from jsonb_array_elements_text($1::jsonb) id, leasehold.get_job(id::uuid, false) job where job is not null`,
    [JSON.stringify(jobs.map(({ id }) => id))],
  );
  const payloads = new Map<string, unknown>();
  for (const row of rows) {
    const checked = await checkPayload(options.schema, readPayload(row));
    payloads.set(row.id, checked.ok ? checked.value : undefined);
  }
  return jobs
    .filter(({ id }) => payloads.has(id))
    .map((job) => ({ ...job, payload: payloads.get(job.id) }));
}

type Ids = string | readonly string[];

export async function retry(app: App, ids: Ids, options: RetryOptions = {}): Promise<unknown> {
  const { reason = 'Retried by the app.', fromStep, perSecond, ...unknown } = options;
  const input = { ...unknown, reason, from_step: fromStep, per_second: perSecond };
  return await resolve(ids, (job_ids) =>
    run(app, DEAD_JOB_API.retryDeadJobs, { ...input, job_ids }),
  );
}

export async function rerun(
  app: App,
  id: string,
  options: ReasonOption = {},
): Promise<RerunResult> {
  const { reason = 'Run again by the app.', ...unknown } = options;
  if (!isUuid(id)) return { outcome: 'not_dead' };
  try {
    const added = await run(app, DEAD_JOB_API.rerunJob, { ...unknown, reason }, { id });
    return { outcome: 'added', id: added.id };
  } catch (error) {
    if (hasCode(error, 'not_found')) return { outcome: 'not_dead' };
    if (hasCode(error, 'dedup_key_taken')) return { outcome: 'dedup_key_taken' };
    if (hasCode(error, 'error_handled')) return { outcome: 'error_handled' };
    throw error;
  }
}

export async function discard(app: App, ids: Ids, options: ReasonOption = {}): Promise<unknown> {
  const { reason = 'Discarded by the app.', ...unknown } = options;
  return await resolve(ids, (job_ids) =>
    run(app, DEAD_JOB_API.discardDeadJobs, { ...unknown, reason, job_ids }),
  );
}

async function resolve(
  ids: Ids,
  send: (ids: readonly string[]) => Promise<{ jobs: readonly { id: string; outcome: string }[] }>,
): Promise<unknown> {
  if (typeof ids === 'string')
    return isUuid(ids) ? (await send([ids])).jobs[0]?.outcome : 'not_dead';
  return ids.length === 0 ? [] : (await send(ids)).jobs.map(({ id, outcome }) => ({ id, outcome }));
}

export async function cancelAll(
  app: App,
  given: CancelFilter,
  options: ReasonOption = {},
): Promise<number> {
  // A tag that is undefined by mistake would cancel the jobs of all users.
  const [missing] = Object.entries(given).find(([, value]) => value === undefined) ?? [];
  if (missing)
    throw new LeaseholdError(
      'invalid_request',
      `"${missing}" is undefined. Give it a value, or leave it out.`,
    );
  const { type, ...same } = given;
  const filter = { ...same, type: typeof type === 'object' ? type?.type : type };
  let count = 0;
  for (let more = true; more;) {
    const done = await run(app, JOB_API.cancelMatching, { ...options, filter });
    count += done.count;
    more = done.more;
  }
  return count;
}

export async function deleteJobs(
  app: App,
  target: Ids | { readonly tag: string },
  { reason = 'Deleted by the app.', ...unknown }: ReasonOption = {},
): Promise<DeleteResult> {
  const named: object = typeof target === 'string' ? [target].filter(isUuid) : target;
  const result = { deleted: 0, kept: [] as unknown[] };
  if (Array.isArray(named) && named.length === 0) return result as DeleteResult;
  const input = { ...unknown, ...(Array.isArray(named) ? { job_ids: named } : named), reason };
  let cursor: string | undefined;
  do {
    const page = await run(app, JOB_API.deleteJobs, { ...input, cursor });
    result.deleted += page.deleted;
    result.kept.push(...page.kept);
    cursor = page.next_cursor ?? undefined;
  } while (cursor !== undefined);
  return result as DeleteResult;
}

export async function reschedule(
  app: App,
  target: string | JobKey,
  { delay, runAt, ...same }: RescheduleOptions,
): Promise<RescheduleOutcome> {
  if (delay !== undefined && runAt !== undefined)
    throw new LeaseholdError('invalid_request', 'Give either "delay" or "runAt", not both.');
  checkStorable({ runAt });
  const at =
    delay === undefined ? runAt : new Date(app.deps.clock.now() + delayMilliseconds(delay));
  // If a newer job takes the key between the search and the edit, the next search finds that one.
  for (let tried: string | undefined; ;) {
    const [id = tried] = await findIds(app.deps.sql, target);
    if (id === undefined) return 'not_found';
    if (id === tried) return 'not_pending';
    try {
      await run(app, JOB_API.editJob, { ...same, run_at: at?.toISOString() }, { id });
      return 'rescheduled';
    } catch (error) {
      if (hasCode(error, 'not_found')) return 'not_found';
      if (!hasCode(error, 'job_not_pending')) throw error;
      tried = id;
    }
  }
}

export async function answer(
  { deps, start }: App,
  job_id: string,
  name: string,
  value: JsonValue,
  options: { readonly by?: string } = {},
): Promise<AnswerOutcome> {
  checkKnownOptions('answer', options, ['by']);
  const { by: actor = APP.actor } = options;
  if (!isUuid(job_id)) return 'not_found';
  checkStorable({ name, answer: value, by: actor });
  const outcome: AnswerOutcome = await callValue(deps.sql, 'answer', {
    job_id,
    name,
    answer: value,
    actor,
  });
  await start({ dispatch: outcome === 'answered' });
  return outcome;
}

export async function setQueuePaused(
  app: App,
  paused: boolean,
  target: QueueTarget,
  options: ReasonOption = {},
): Promise<boolean> {
  const queue = toQueueName(target);
  const operation = paused ? QUEUE_API.pauseQueue : QUEUE_API.resumeQueue;
  const send = async () => (await run(app, operation, options, { queue })).changed;
  try {
    return await send();
  } catch (error) {
    const isOurs = app.deps.handlers.jobs.some((job) => job.queue === queue);
    if (!isOurs || !hasCode(error, 'not_found')) throw error;
    // The app defines this queue, so the name is right, but no job has created it yet.
    await run(app, QUEUE_API.putQueue, {}, { queue });
    return await send();
  }
}

export async function countJobs({ deps }: App, target: QueueTarget): Promise<JobCounts> {
  const reading = callValue<'overview', Overview>(deps.sql, 'overview', {
    queues: [toQueueName(target)],
  });
  const [queue] = (await explainMissingTables(reading)).queues;
  let capped = false;
  const count = (state: Exclude<keyof JobCounts, 'capped'> | 'expired'): number => {
    capped ||= queue?.[state].capped ?? false;
    return queue?.[state].count ?? 0;
  };
  return {
    due: count('due') + count('expired'),
    delayed: count('delayed'),
    retrying: count('retrying'),
    parked: count('parked'),
    running: count('running'),
    dead: count('dead'),
    escalated: count('escalated'),
    capped,
  };
}

export async function getQueue(app: App, target: QueueTarget): Promise<QueueStatus | undefined> {
  const reading = run(app, QUEUE_API.getQueue, {}, { queue: toQueueName(target) });
  return await reading.then(toQueueStatus, ifNotFound(undefined));
}

export async function listQueues(app: App, options: PageOptions = {}): Promise<QueueList> {
  const page = await run(app, QUEUE_API.listQueues, {
    ...options,
    limit: options.limit?.toString(),
  });
  return { queues: page.queues.map(toQueueStatus), nextCursor: page.next_cursor ?? undefined };
}

export async function configureQueue(
  app: App,
  target: QueueTarget,
  options: QueueOptions,
): Promise<QueueStatus> {
  const settings = toQueueSettings(
    options,
    (option, rule) => new LeaseholdError('invalid_request', `"${option}" ${rule}.`),
  );
  return toQueueStatus(
    await run(app, QUEUE_API.putQueue, settings, { queue: toQueueName(target) }),
  );
}

/** The name of a queue, or one of its jobs. */
type QueueTarget = string | { readonly queue: string };

function toQueueName(target: QueueTarget): string {
  return typeof target === 'string' ? target : target.queue;
}

function toQueueStatus(queue: QueueDocument): QueueStatus {
  const settings: Record<string, unknown> = {};
  for (const { name, rule, option, member } of listSettings()) {
    const stored = queue[name as keyof QueueDocument] as string | number | null;
    const value = rule.unit === undefined || stored === null ? stored : `${stored} ${rule.unit}`;
    // A rate limit without a number of jobs is no limit, whatever its interval.
    if (member === undefined || stored === null) settings[option] = value;
    else if (settings[option] !== null)
      settings[option] = { ...(settings[option] as object), [member]: value };
  }
  const { name, paused } = queue;
  return {
    name,
    paused: paused
      ? { since: new Date(paused.since), by: paused.by, reason: paused.reason ?? undefined }
      : undefined,
    settings: settings as QueueStatus['settings'],
  };
}

export async function upsertSchedule(
  app: App,
  ...args: Parameters<typeof parseSchedule>
): Promise<ScheduleStatus> {
  warnInTransaction(app);
  const settings = await parseSchedule(...args);
  const stored = await explainMissingTables(storeSchedule(createCall(app), settings));
  reportUnlisted(app.deps, [stored]);
  await app.start(wakeAtNextSlot(stored));
  return toScheduleStatus(stored);
}

export async function getSchedule(app: App, name: string): Promise<ScheduleStatus | undefined> {
  const reading = run(app, SCHEDULE_API.getSchedule, {}, { name });
  return await reading.then(toScheduleStatus, ifNotFound(undefined));
}

export async function listSchedules(app: App, options: PageOptions = {}): Promise<ScheduleList> {
  const query = { ...options, limit: options.limit?.toString() };
  const page = await run(app, SCHEDULE_API.listSchedules, query);
  return {
    schedules: page.schedules.map(toListedSchedule),
    nextCursor: page.next_cursor ?? undefined,
  };
}

export async function setSchedulePaused(
  app: App,
  paused: boolean,
  name: string,
): Promise<ScheduleStatus> {
  const operation = paused ? SCHEDULE_API.pauseSchedule : SCHEDULE_API.resumeSchedule;
  return toScheduleStatus(await run(app, operation, {}, { name }));
}

export async function deleteSchedule(app: App, name: string): Promise<boolean> {
  warnInTransaction(app);
  const deleting = run(app, SCHEDULE_API.deleteSchedule, {}, { name });
  return await deleting.then(() => true, ifNotFound(false));
}

function warnInTransaction({ deps }: App): void {
  if (!isInCallback()) return;
  deps.log.warn('schedule_outside_transaction', {
    advice:
      'This change stays even if the transaction around it rolls back. Use the schedules of the callback: (tx, enqueue, publish, schedules) => …',
  });
}

function toScheduleStatus(schedule: Schedule): ScheduleStatus {
  return { ...toListedSchedule(schedule), payload: readPayload(schedule) ?? undefined };
}

function toListedSchedule(schedule: ScheduleSummary): ListedSchedule {
  const { name, type, queue, cron, missed, overlap, paused, next_slot_at: next } = schedule;
  return {
    name,
    type,
    queue,
    cron,
    timeZone: schedule.time_zone,
    missed,
    missedLimit: schedule.missed_limit,
    overlap,
    paused,
    nextRunAt: next === null ? undefined : new Date(next),
    lastJobId: schedule.last_job_id ?? undefined,
    failure: schedule.failure?.message,
    fromCode: schedule.from_code,
  };
}

/**
 * Runs one call of the HTTP API without HTTP, and sends its wake-ups.
 *
 * @param fields its query or its body
 * @param params the parts of its path
 */
async function run<Op extends Operation & Handled<CallContext>>(
  app: App,
  operation: Op,
  fields: object,
  params: object = {},
): Promise<ResponseBody<Op>> {
  const schema = operation.query ?? operation.body;
  const input = defined({
    ...(schema && (parseOptions(schema, fields) as object)),
    ...parseOptions(z.object(operation.params ?? {}), params),
  });
  const reply = Promise.resolve(operation.handle(input as never, createCall(app)));
  const { body, changed } = (await explainMissingTables(reply)) as Reply<Op>;
  if (!operation.route.startsWith('GET')) await app.start(changed ?? {});
  return body;
}

type Reply<Op extends Operation> = { readonly body: ResponseBody<Op>; readonly changed?: Changed };

/** The app may do everything. Only calls that wait use `request` and `waits`, and this file runs none of them. */
function createCall({ deps }: App): CallContext {
  const call: Omit<CallContext, 'request' | 'waits'> = {
    ...deps,
    ...APP,
    isApp: true,
    scopes: new Set(SCOPES),
    onlyQueues: undefined,
    expiresAtMs: undefined,
    startedAt: deps.clock.now(),
  };
  return call as CallContext;
}

function ifNotFound<Value>(value: Value) {
  return (error: unknown): Value => {
    if (hasCode(error, 'not_found')) return value;
    throw error;
  };
}

function hasCode(error: unknown, code: ErrorCode): boolean {
  return error instanceof LeaseholdError && error.code === code;
}
