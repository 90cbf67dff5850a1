/**
 * The dead-letter queue, and jobs that are escalated to a human in the loop.
 *
 * A job is dead when it has no attempts left, or when its failure is permanent. It stays in the dead-letter queue until an
 * operator resolves it, in one of three ways:
 *
 * - Retry: the job keeps its id, keys and history, and gets all its attempts again. It is refused if the handler has built on
 *   the error that ended the job, as with a refund.
 * - Rerun: a new job takes its place and its keys, and starts from the first step.
 * - Discard: the job ends as cancelled, and the jobs that waited for it can start.
 *
 * The operator names up to 1,000 ids, or a filter. A filter takes two calls: a dry run counts the matches, and the real call
 * must repeat that count. So nobody resolves more jobs than they have seen. Each job has its own outcome. With the same
 * `Idempotency-Key`, a repeat has the same outcomes and changes nothing, even if a job has died again.
 *
 * A job is escalated when a worker asks a person, or when its queue has `on_exhausted: escalate`. Retry and rerun work for
 * these too. Or a person claims one with `as_person`, and ends the lease like a worker does: see `leases.ts`.
 */
import * as z from 'zod';

import { allowedJobs, requireExisting } from '../actions/context.ts';
import { listedQueue, requireQueue, requirePublicJob } from './access.ts';
import { operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import { callRow, callSql, callValue } from '../database/call-sql.ts';
import type { Changed } from '../jobs/changed.ts';
import { countMessages, job, jobPage, messageCounts } from '../jobs/schemas.ts';
import type { Job, JobPage, JobState } from '../jobs/schemas.ts';
import { defined } from '../lib/collections.ts';
import { LeaseholdError } from '../lib/errors.ts';
import {
  count,
  instant,
  integer,
  JOB_ID,
  jobId,
  keyText,
  named,
  openEnum,
  pageCursor,
  pageLimit,
  queueName,
  reportedTextFilter,
  stepName,
  textForPeople,
  typeName,
  uuidText,
} from '../lib/fields.ts';
import {
  MAX_ERROR_CODE_CHARS,
  MAX_MATCHING_JOBS,
  MAX_NOTE_CHARS,
  MAX_OWNER_CHARS,
  MAX_REASON_CHARS,
  MAX_RESOLVED_JOBS,
  MAX_RETRIES_PER_SECOND,
} from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import type { Sql } from '../lib/ports.ts';
import { getVisibleJob } from './steps.ts';

/** Ids in the response to a dry run. */
const MAX_SAMPLE_IDS = 20;
/** Kinds of errors in the response to a dry run. */
const MAX_SAMPLE_ERRORS = 5;

const noteDeadJobRequest = named(
  'NoteDeadJobRequest',
  z
    .strictObject(
      {
        owner: keyText(MAX_OWNER_CHARS).optional(),
        note: textForPeople(0, MAX_NOTE_CHARS).optional(),
      },
      stating('must be an object with "owner" or "note"'),
    )
    .refine((request) => request.owner !== undefined || request.note !== undefined, {
      message: 'must have "owner" or "note"',
    })
    .meta({ minProperties: 1 }),
);

const IDS_RULE = `must be an array of 1 to ${MAX_RESOLVED_JOBS} job ids`;
const jobIds = z.array(jobId, stating(IDS_RULE)).min(1, IDS_RULE).max(MAX_RESOLVED_JOBS, IDS_RULE);
const reason = textForPeople(1, MAX_REASON_CHARS);
const perSecond = integer(1, MAX_RETRIES_PER_SECOND).meta({
  description:
    'limits how many of the jobs become due per second, so that they do not all start at once',
});

const anyway = z.boolean(stating('must be true or false'));

const retryRequest = named(
  'RetryRequest',
  z.strictObject(
    {
      job_ids: jobIds,
      reason,
      per_second: perSecond.optional(),
      from_step: stepName.optional(),
      anyway: anyway.optional(),
    },
    stating('must be an object with "job_ids" and "reason"'),
  ),
);

const rerunRequest = named(
  'RerunRequest',
  z.strictObject({ reason }, stating('must be an object with "reason"')),
);

/** `id` is the new job, and `rerun_of` the one that it has replaced. */
const rerun = named('Rerun', z.object({ id: uuidText, rerun_of: uuidText }));

const discardRequest = named(
  'DiscardRequest',
  z.strictObject(
    { job_ids: jobIds, reason },
    stating('must be an object with "job_ids" and "reason"'),
  ),
);

const MAX_DEAD_REASON_CHARS = 100;
const FILTER_RULE =
  'must be an object with any of "queue", "type", "fingerprint", "reason", "from" and "until"';

/** Selects dead jobs. At least one field is required, so that an empty filter never selects all of them by mistake. */
const filter = z
  .strictObject(
    {
      queue: queueName.optional(),
      type: typeName.optional(),
      fingerprint: reportedTextFilter(MAX_ERROR_CODE_CHARS).optional(),
      reason: keyText(MAX_DEAD_REASON_CHARS).optional(),
      from: instant.optional(),
      until: instant.optional(),
    },
    stating(FILTER_RULE),
  )
  .refine((parts) => Object.values(parts).some((part) => part !== undefined), FILTER_RULE)
  .meta({ minProperties: 1, description: FILTER_RULE });

const BULK_CURSOR =
  /^[0-9]{1,6}_[0-9]{1,16}_[0-9]{1,16}_[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

/** The fields that both bulk calls share. A dry run changes nothing, so it needs neither count nor reason. */
const matchingFields = {
  filter,
  expected_count: integer(0, MAX_MATCHING_JOBS).optional(),
  cursor: pageCursor(BULK_CURSOR),
  reason: reason.optional(),
  dry_run: z.boolean(stating('must be true or false')).optional(),
};
const MATCHING_RULE = 'must be an object with "filter", "expected_count" and "reason"';

/** The rule of `requireCountAndReason` as JSON Schema: both fields are required unless it is a dry run. */
const COUNT_AND_REASON = {
  not: {
    allOf: [
      { not: { properties: { dry_run: { const: true } }, required: ['dry_run'] } },
      { not: { required: ['expected_count', 'reason'] } },
    ],
  },
};

const retryMatchingRequest = named(
  'RetryMatchingRequest',
  z
    .strictObject(
      { ...matchingFields, per_second: perSecond.optional(), anyway: anyway.optional() },
      stating(MATCHING_RULE),
    )
    .superRefine(requireCountAndReason)
    .meta(COUNT_AND_REASON),
);

const discardMatchingRequest = named(
  'DiscardMatchingRequest',
  z
    .strictObject(matchingFields, stating(MATCHING_RULE))
    .superRefine(requireCountAndReason)
    .meta(COUNT_AND_REASON),
);

function requireCountAndReason(request: MatchingRequest, context: z.RefinementCtx): void {
  if (request.dry_run === true) return;
  for (const field of ['expected_count', 'reason'] as const) {
    if (request[field] !== undefined) continue;
    const message = 'is required unless "dry_run" is true';
    context.addIssue({ code: 'custom', path: [field], message });
  }
}

/** The outcome for each job of the request. `clash` is the waiting or running job that has the same dedup key. */
const resolved = named(
  'Resolved',
  z.object({
    resolved: count,
    jobs: z.array(
      z.object({
        id: uuidText,
        outcome: openEnum([
          'retried',
          'discarded',
          'dedup_key_taken',
          'no_such_step',
          'error_handled',
          'not_dead',
        ]),
        clash: uuidText.optional(),
      }),
    ),
    /** Only when a filter matches more jobs than one call resolves. */
    next_cursor: z.string().optional(),
  }),
);

/** The jobs that a bulk call would change. Nothing has changed yet. */
const dryRun = named(
  'DryRun',
  z.object({
    dry_run: z.literal(true),
    count,
    more: z.boolean(),
    sample: z.array(uuidText),
    /** The five most common errors of these jobs, each with the message of its newest job. */
    errors: z.array(z.object({ fingerprint: z.string(), message: z.string(), count })),
    messages: messageCounts,
  }),
);

/** What a bulk call did or, in a dry run, would do. */
const matchingOutcome = named('MatchingOutcome', z.union([dryRun, resolved]));

type MatchingRequest = z.infer<z.ZodObject<typeof matchingFields>>;
export type Resolved = z.infer<typeof resolved>;
export type DryRun = z.infer<typeof dryRun>;

const listQuery = z.strictObject({
  queue: queueName.optional(),
  limit: pageLimit,
  cursor: pageCursor(/^[0-9]{1,17}_[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/),
});

const BULK_RULES =
  'Send the request with `dry_run` first, then again with the count that you got. If the count has changed since, the call fails with `count_mismatch` and changes nothing. One call handles the oldest 1,000 jobs. While the response has a `next_cursor`, send the same request again with it as `cursor`. Jobs that die in the meantime are left alone. Give each call its own `Idempotency-Key`: a repeat after a lost response then changes nothing, and has the same outcomes.';
const params = { id: jobId };
const bulk = {
  access: 'operate',
  queueCheck: 'handler',
  description: BULK_RULES,
  responses: { 200: { description: 'The changes, or what they would be.', body: matchingOutcome } },
  errors: ['count_mismatch', 'not_found'],
} as const;
const resolvedResponses = (outcome: string) => ({
  200: {
    description: 'The outcome for each job.',
    body: resolved,
    example: { resolved: 1, jobs: [{ id: JOB_ID, outcome }] },
  },
});

export const DEAD_JOB_API = {
  listDeadJobs: operation(
    {
      route: 'GET /v1/dead-jobs',
      summary: 'List dead jobs',
      description: 'The oldest first, each with its owner and note.',
      access: 'read',
      queueCheck: 'handler',
      query: listQuery,
      responses: { 200: { description: 'A page of dead jobs.', body: jobPage } },
      errors: ['not_found'],
    },
    async (query, call) => {
      const queue = listedQueue(call, query.queue, 'queue');
      const args = { queue: queue ?? null, limit: query.limit, after: query.cursor ?? null };
      const page: JobPage = await callValue(call.sql, 'list_dead_jobs', args);
      if (page.jobs.length === 0 && query.queue !== undefined) {
        await requireExisting(call, query.queue);
      }
      return { body: page };
    },
  ),
  getDeadJob: operation(
    {
      route: 'GET /v1/dead-jobs/:id',
      summary: 'Read a dead job',
      description: 'With payload, attempts and steps.',
      access: 'read',
      queueCheck: 'handler',
      params,
      responses: { 200: { description: 'The dead job.', body: job } },
      errors: ['not_found'],
    },
    async ({ id }, call) => ({ body: await getDeadJob(call, id, ['dead']) }),
  ),
  noteDeadJob: operation(
    {
      route: 'PATCH /v1/dead-jobs/:id',
      summary: 'Set the owner and the note of a dead job',
      description:
        'Also works for a job that needs a person. Fields that you leave out keep their value.',
      access: 'operate',
      queueCheck: 'job',
      params,
      body: noteDeadJobRequest,
      example: { owner: 'ada', note: 'Asked the bank, ticket 4711.' },
      responses: { 200: { description: 'The job as it is now.', body: job } },
      errors: ['not_found'],
    },
    async ({ id, owner = null, note = null }, call) => {
      const args = { job_id: id, owner, note, actor: call.actor };
      if (!(await callValue(call.sql, 'note_dead_job', args))) throw notDead();
      return { body: await getDeadJob(call, id, ['dead', 'escalated']) };
    },
  ),
  retryDeadJobs: operation(
    {
      route: 'POST /v1/dead-jobs/retry',
      summary: 'Retry chosen dead or escalated jobs',
      description:
        'Each job gets all its attempts again. A failed step runs again only if the handler has called nothing since its error. If it has built on the error that ended the job, as with a refund, the outcome is `error_handled` and nothing changes: call `rerunJob`, or repeat with `anyway`. A question, or a job that a person holds, is `not_dead`. If another job with the same dedup key is waiting or running, the dead job stays dead and its outcome is `dedup_key_taken`. If one of several jobs does not have `from_step`, it stays dead as `no_such_step`.',
      access: 'operate',
      queueCheck: 'handler',
      body: retryRequest,
      example: { job_ids: [JOB_ID], reason: 'bank is back', per_second: 10 },
      responses: resolvedResponses('retried'),
    },
    async (request, call) => {
      // That repeats finished steps, such as a refund that a user has approved once.
      if (request.from_step !== undefined)
        for (const id of await allowedJobs(call, request.job_ids)) await requirePublicJob(call, id);
      return await resolveChosen(call, request, retryJobs);
    },
  ),
  rerunJob: operation(
    {
      route: 'POST /v1/jobs/:id/rerun',
      summary: 'Run a dead or escalated job again as a new job',
      description:
        'The new job starts from the first step, with its own id and so its own idempotency keys. It has the type, payload, headers, tags and options of the old job, and takes over its dedup, unique and ordering keys. The old job ends as cancelled, with `replaced_by` and without `onCancel`. A repeat returns the same new job.',
      access: 'operate',
      queueCheck: 'job',
      params,
      body: rerunRequest,
      example: { reason: 'the parcel service is back' },
      responses: { 200: { description: 'The ids of both jobs.', body: rerun } },
      errors: ['not_found', 'dedup_key_taken', 'error_handled'],
    },
    async ({ id, reason: why }, call) => {
      const { sql, actor } = call;
      await requirePublicJob(call, id);
      const row: RerunRow = await callRow(sql, 'rerun', { job_id: id, reason: why, actor });
      if (row.outcome === 'not_dead') {
        throw new LeaseholdError(
          'not_found',
          'No dead or escalated job has this id, or it is a question, or another person holds it.',
        );
      }
      if (row.outcome === 'error_handled') {
        throw new LeaseholdError(
          'error_handled',
          'Its parent may have refunded or fallen back. Rerun the parent, or retry with "anyway".',
        );
      }
      if (row.outcome === 'dedup_key_taken') {
        throw new LeaseholdError(
          'dedup_key_taken',
          'Another live job has the dedup key of this one.',
          { facts: { clash: row.clash } },
        );
      }
      return {
        body: { id: row.new_job_id, rerun_of: id },
        // The dispatcher lets a parent await the new job.
        changed: { queues: [row.queue], dispatch: true },
      };
    },
  ),
  discardDeadJobs: operation(
    {
      route: 'POST /v1/dead-jobs/discard',
      summary: 'Discard chosen dead jobs',
      description:
        'A discarded job cannot be retried. It can be read until the retention time of its queue is over.',
      access: 'operate',
      queueCheck: 'handler',
      body: discardRequest,
      example: { job_ids: [JOB_ID], reason: 'the order was withdrawn' },
      responses: resolvedResponses('discarded'),
    },
    async (request, call) => await resolveChosen(call, request, discardJobs),
  ),
  retryMatching: operation(
    {
      route: 'POST /v1/dead-jobs/retry-matching',
      ...bulk,
      summary: 'Retry the dead jobs that match a filter',
      body: retryMatchingRequest,
      example: { filter: { queue: 'emails' }, expected_count: 12, reason: 'bank is back' },
    },
    async (request, call) => await resolveMatching(call, request, retryJobs),
  ),
  discardMatching: operation(
    {
      route: 'POST /v1/dead-jobs/discard-matching',
      ...bulk,
      summary: 'Discard the dead jobs that match a filter',
      body: discardMatchingRequest,
      example: { filter: { queue: 'emails' }, dry_run: true },
    },
    async (request, call) => await resolveMatching(call, request, discardJobs),
  ),
};

export const ESCALATION_API = {
  listEscalations: operation(
    {
      route: 'GET /v1/escalations',
      summary: 'List jobs that need a person',
      description:
        'The job that has waited longest comes first. Questions are included. To take a job, claim it with `as_person`.',
      access: 'read',
      queueCheck: 'handler',
      query: listQuery,
      responses: { 200: { description: 'A page of jobs.', body: jobPage } },
    },
    async ({ queue = null, limit, cursor = null }, call) => {
      if (queue !== null) requireQueue(call, queue);
      const args = { queue, limit, after: cursor, only: call.onlyQueues };
      const page: JobPage = await callValue(call.sql, 'list_escalations', args);
      return { body: page };
    },
  ),
};

/** Why and how a person resolves dead jobs, by the names of `leasehold.retry`. */
interface Decision {
  readonly reason: string;
  readonly per_second?: number | undefined;
  readonly from_step?: string;
  readonly anyway?: boolean | undefined;
  readonly ahead?: number;
}

type RerunRow =
  | { outcome: 'added'; new_job_id: string; queue: string }
  | { outcome: 'dedup_key_taken'; clash: string }
  | { outcome: 'error_handled' }
  | { outcome: 'not_dead' };

type ResolvedJob = Resolved['jobs'][number];
type ResolvedRow = { job_id: string; outcome: ResolvedJob['outcome'] };

/** Retries or discards at most 1,000 jobs. Returns what happened to each, and which wake-ups must follow. */
type Resolve = (
  call: CallContext,
  ids: readonly string[],
  decision: Decision,
) => Promise<{ jobs: ResolvedJob[]; changed: Changed }>;

/** Jobs that the token may not see get the same outcome as ids that belong to no dead job. */
async function resolveChosen(
  call: CallContext,
  request: Decision & { readonly job_ids: readonly string[] },
  resolve: Resolve,
) {
  const requested = [...new Set(request.job_ids)];
  const allowed = await allowedJobs(call, requested);
  const result = allowed.length === 0 ? undefined : await resolve(call, allowed, request);
  const outcomes = new Map(result?.jobs.map((one) => [one.id, one]));
  const jobs = requested.map((id) => outcomes.get(id) ?? { id, outcome: 'not_dead' as const });
  return { body: toResolved(jobs), changed: result?.changed ?? {} };
}

/**
 * Resolves the dead jobs that match a filter. The number of matches must still be the number that the person saw; otherwise,
 * nothing is resolved. If a job changes between this check and the change, its own outcome says so. A call with a
 * cursor continues with jobs that the first call has counted.
 */
async function resolveMatching(
  call: CallContext,
  request: MatchingRequest & Pick<Decision, 'per_second' | 'anyway'>,
  resolve: Resolve,
) {
  const queue = listedQueue(call, request.filter.queue, 'filter.queue');
  const { expected_count: expected, reason, dry_run: dryRun = false, per_second, anyway } = request;
  const cursor = dryRun ? undefined : request.cursor;
  const { errors, messages, ...page } = await findMatching(
    call.sql,
    { ...request.filter, queue },
    cursor,
  );
  // If this request has run before, the jobs that it resolved then no longer match.
  const found = dryRun || call.keepPlan === undefined ? page : await call.keepPlan(page);
  const { ids, ahead } = found;
  if (ids.length === 0 && request.filter.queue !== undefined) {
    await requireExisting(call, request.filter.queue);
  }
  const count = Math.min(found.count, MAX_MATCHING_JOBS);
  const more = found.count > count;
  if (dryRun || expected === undefined || reason === undefined) {
    const sample = ids.slice(0, MAX_SAMPLE_IDS);
    return {
      body: {
        dry_run: true as const,
        count,
        more,
        sample,
        errors: await withMessages(call, errors),
        messages: countMessages(messages),
      },
    };
  }
  if (cursor === undefined && found.count !== expected) {
    throw new LeaseholdError(
      'count_mismatch',
      `The filter matches ${more ? 'more than ' : ''}${count} dead jobs, not ${expected}.`,
      { facts: { actual_count: count, more, expected_count: expected } },
    );
  }
  if (ids.length === 0) return { body: toResolved([]), changed: {} };
  const { jobs, changed } = await resolve(call, ids, { reason, per_second, anyway, ahead });
  return { body: toResolved(jobs, found.nextCursor ?? undefined), changed };
}

// Times in cursors are microseconds since 1970.
const MATCHING_JOBS = `with found as (
    select m.job_id, m.fingerprint, m.message, (extract(epoch from m.dead_at) * 1000000)::bigint as at, row_number() over (order by m.dead_at, m.job_id) as n
    from leasehold.matching_dead_jobs(
      $1::text, $2::text, $3::text, $4::timestamptz,
      least($5::timestamptz, timestamptz 'epoch' + $8::bigint * interval '1 microsecond'),
      $6::int, $7::text, timestamptz 'epoch' + $9::bigint * interval '1 microsecond', $10::uuid
    ) m
  )
  select
    coalesce(jsonb_agg(job_id order by n) filter (where n <= $11::int), '[]') as ids,
    coalesce(jsonb_agg(message order by n) filter (where n <= $11::int), '[]') as messages,
    count(*)::int as count,
    (
      select coalesce(jsonb_agg(e order by e.count desc, e.fingerprint), '[]')
      from (
        select fingerprint, count(*), (array_agg(job_id order by n desc))[1] as job_id
        from found group by 1 order by 2 desc, 1 limit $12::int
      ) e
    ) as errors,
    coalesce($8::bigint, max(at) + 1) || '_' || max(at || '_' || job_id) filter (where n = $11::int) as rest
  from found`;

/**
 * Finds one page of the dead jobs that match a filter, the oldest first. Later pages end with the newest job that the first
 * page counted, so a job that is retried and dies again is not found twice.
 *
 * @returns `count`: without a cursor, all matches, up to one more than `MAX_MATCHING_JOBS`; `ahead`: the jobs of earlier pages
 */
async function findMatching(sql: Sql, where: z.infer<typeof filter>, cursor: string | undefined) {
  const { queue, type, fingerprint, reason, from, until } = where;
  const limit = MAX_RESOLVED_JOBS;
  const [earlier, end, afterAt, afterId] = cursor?.split('_') ?? [];
  const most = (cursor === undefined ? MAX_MATCHING_JOBS : limit) + 1;
  const matching = [queue, type, reason, from, until, most, fingerprint];
  const paging = [end, afterAt, afterId, limit, MAX_SAMPLE_ERRORS];
  const values = [...matching, ...paging].map((value) => value ?? null);
  const [row] = await sql.query<MatchingRow>(MATCHING_JOBS, values);
  if (row === undefined) throw new TypeError('leasehold.matching_dead_jobs returned no row');
  const { rest, ...page } = row;
  const ahead = Number(earlier ?? 0);
  return { ...page, ahead, nextCursor: page.count > limit ? `${ahead + limit}_${rest}` : null };
}

type MatchingRow = {
  ids: string[];
  count: number;
  errors: { fingerprint: string; count: number; job_id: string }[];
  messages: string[];
  rest: string;
};

async function withMessages(call: CallContext, errors: MatchingRow['errors']) {
  return await Promise.all(
    errors.map(async ({ job_id: id, ...error }) => ({
      ...error,
      message: (await getVisibleJob(call, id))?.last_error?.message ?? '',
    })),
  );
}

async function retryJobs(call: CallContext, job_ids: readonly string[], how: Decision) {
  type Row = ResolvedRow & { clash: string | null; queue: string | null };
  const args = { ...how, job_ids, actor: call.actor, request_id: call.ids.uuidv7() };
  const rows: Row[] = await callSql(call.sql, 'retry', args);
  const queues = rows.flatMap(({ queue }) => queue ?? []);
  return {
    jobs: rows.map(({ job_id, outcome, clash }) => ({
      id: job_id,
      outcome,
      ...(clash !== null && { clash }),
    })),
    // The dispatcher finds jobs that are due one after another, and starts many workers if there are many jobs.
    changed: queues.length === 0 ? {} : { queues, dispatch: true },
  };
}

async function discardJobs(call: CallContext, job_ids: readonly string[], how: Decision) {
  const args = { job_ids, reason: how.reason, actor: call.actor, request_id: call.ids.uuidv7() };
  const rows: ResolvedRow[] = await callSql(call.sql, 'discard', args);
  return {
    jobs: rows.map(({ job_id, outcome }) => ({ id: job_id, outcome })),
    // The next job of an ordering key, or a parent, may start now.
    changed: rows.some(({ outcome }) => outcome === 'discarded') ? { dispatch: true } : {},
  };
}

function toResolved(jobs: ResolvedJob[], next_cursor?: string) {
  const done = jobs.filter(({ outcome }) => outcome === 'retried' || outcome === 'discarded');
  return defined({ resolved: done.length, jobs, next_cursor });
}

async function getDeadJob(
  call: CallContext,
  id: string,
  states: readonly JobState[],
): Promise<Job> {
  const job = await getVisibleJob(call, id);
  if (job === undefined || !states.includes(job.state)) throw notDead();
  return job;
}

function notDead(): LeaseholdError {
  return new LeaseholdError('not_found', 'No dead job has this id.');
}
