/**
 * The HTTP endpoints for charts, error groups and workers. See `shared/stats/stats.ts` for an overview.
 */
import * as z from 'zod';

import { requireExisting } from '../actions/context.ts';
import { requireQueue } from './access.ts';
import { operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import { defined } from '../lib/collections.ts';
import { getErrorCode, errorFields } from '../lib/errors.ts';
import {
  count,
  instantText,
  named,
  oneOf,
  queueName,
  reportedTextFilter,
  typeName,
  uuidText,
} from '../lib/fields.ts';
import { MAX_FINGERPRINT_CHARS } from '../lib/limits.ts';
import {
  MAX_ROLL_UP_CALLS_PER_READ,
  MIN_ROLL_UP_EVENTS_PER_READ,
  rollUpStats,
} from '../stats/roll-up.ts';
import { listErrors, listWorkers, readStats } from '../stats/stats.ts';
import { CHANGES } from '../stats/changes.ts';
import { compareTypes, listSteps } from '../stats/type-stats.ts';

const range = oneOf(['1h', '24h', '7d']);
const filter = { range: range.optional(), queue: queueName.optional(), type: typeName.optional() };

/**
 * The time range of a response. Each series has one value per bucket of `step_seconds`. The first bucket starts at `from`, and
 * the last contains `at`.
 */
const period = z.object({
  at: instantText,
  from: instantText,
  step_seconds: count,
  complete_until: instantText.nullable().meta({
    description:
      'is null if everything has been counted; otherwise numbers after this time are too low, and the next call continues counting',
  }),
});

/** A duration that is accurate to within 10% or 1 ms, or null if nothing was measured. */
const milliseconds = count.nullable();

const totals = z.object({
  /** Jobs that succeeded. */
  done: count,
  /** Failed attempts and expired leases that led to a retry. */
  retried: count,
  /** Jobs that died, even if they were retried or cancelled later. */
  dead: count,
  expired: count.meta({ description: 'counts the jobs that expired before an attempt' }),
  caught: count.meta({ description: 'counts the failed steps that did not end their job' }),
  success_rate: z.number().nullable().meta({ description: 'is done / (done + dead + expired)' }),
  /** The time from when each attempt was due until it started, including time blocked by a key or by the job's limits. */
  wait_p50_ms: milliseconds,
  wait_p95_ms: milliseconds,
  /** The handler's run time for each successful job, summed over all attempts and excluding waits. */
  run_p50_ms: milliseconds,
  run_p95_ms: milliseconds,
});

const stats = named(
  'Stats',
  period.extend({
    series: z.object(
      Object.fromEntries(
        Object.entries(totals.shape).map(([name, one]) => [name, z.array(one)]),
      ) as { [Name in keyof StatsTotals]: z.ZodArray<(typeof totals.shape)[Name]> },
    ),
    total: totals,
    done_before: count.nullable().meta({
      description:
        'counts the jobs that succeeded in the preceding period of the same length; null if there were none',
    }),
    backlog: z.object({ count, oldest_at: instantText.nullable(), series: z.array(count) }).meta({
      description:
        "counts the due jobs that are not running, and the jobs and steps that are waiting for a limit, both now and at each interval's peak. It covers all types, and stops at 10,000 per queue",
    }),
    /** A breakdown by queue, or by job type if the request specifies a queue. Sorted with the busiest first. */
    parts: z.array(
      z.object({
        name: z.string(),
        total: totals,
        done: z.array(count),
        failed: z.array(count),
        lost: z.array(count),
      }),
    ),
  }),
);

const errorGroup = z.object({
  queue: z.string(),
  type: z.string(),
  fingerprint: z.string().meta({
    description:
      "is the error's code (in a step, with `@` and 8 hex digits), or 12 hex digits if the error has no code; pass it to other calls to select these jobs. A code alone matches in all steps",
  }),
  /** True if the error occurred in the last 24 hours, but not in the 13 days before that. */
  is_new: z.boolean(),
  /** Jobs that are currently dead, regardless of when they died. */
  dead: count,
  settled: count.describe(
    'counts the dead jobs that need no attention, because they are sagas that gave up on purpose',
  ),
  retrying: count.meta({
    description: 'counts the jobs that are currently waiting to retry after this error',
  }),
  has_recovered: z.boolean().meta({
    description:
      'is true if the group has only past retries, no job needs a person because of this error, and the failed step or a job of this type has succeeded since the last failure',
  }),
  /** Failed attempts in the time range that led to a retry. */
  retried: count,
  expired: totals.shape.expired,
  caught: totals.shape.caught,
  first_at: instantText,
  last_at: instantText,
  /**
   * An example from the newest dead job, or from the newest failure if no job is dead. The message is empty if the job was
   * deleted.
   */
  sample: z.object({
    job_id: uuidText,
    name: z.string().nullable(),
    message: z.string(),
    step: z.string().nullable().meta({
      description:
        'is the step that threw the error, with `*` in place of ids; null outside of steps, or if the job was deleted',
    }),
  }),
  /** The sum of `dead`, `retried`, `expired` and `caught` in each time bucket. */
  trend: z.array(count),
});

const errorGroups = named(
  'ErrorGroups',
  period.extend({
    groups: z.array(errorGroup),
    /** The number of groups omitted from the response. */
    left_out: count,
  }),
);

const activity = {
  /** The queues that this worker or version ran jobs from. */
  queues: z.array(z.string()),
  first_at: instantText.meta({ description: 'is when it started its first job' }),
  last_at: instantText.meta({ description: 'is when it last started or ended a job' }),
  running: count,
  done: count.meta({ description: 'counts the attempts that succeeded since `first_at`' }),
  failed: count.meta({
    description: 'counts the attempts that failed or whose lease expired since `first_at`',
  }),
};

const workerList = named(
  'WorkerList',
  period.pick({ at: true, complete_until: true }).extend({
    workers: z.array(z.object({ name: z.string(), version: z.string().nullable(), ...activity })),
    /** The number of workers omitted from the response. */
    left_out: count,
    versions: z.array(z.object({ version: z.string(), ...activity })),
  }),
);

const figures = totals
  .pick({ done: true, success_rate: true, run_p50_ms: true })
  .extend({ added_per_hour: z.number() });

const comparison = z.object({
  period: oneOf(['5m', '1h', '24h', 'deploy']),
  version: z.string().nullable(),
  before_from: instantText,
  after_from: instantText,
  /** The job types. Types with significant changes come first, followed by the busiest. */
  types: z.array(
    z.object({
      queue: z.string(),
      type: z.string(),
      before: figures,
      after: figures,
      changes: z
        .array(oneOf(CHANGES))
        .meta({ description: 'lists the differences that are large and based on enough jobs' }),
    }),
  ),
});

const stepTotals = z.object({
  queue: z.string(),
  type: z.string(),
  name: z.string().nullable().meta({
    description: 'has `*` in place of ids; null if the jobs that ran the step were deleted',
  }),
  runs: count.meta({ description: 'counts the step attempts that returned or threw' }),
  failures: count,
  /** The run time percentiles include only successful runs of the step. */
  run_p50_ms: milliseconds,
  run_p95_ms: milliseconds,
});

const typeStats = named(
  'TypeStats',
  period
    .pick({ complete_until: true })
    .extend({ comparisons: z.array(comparison).optional(), steps: z.array(stepTotals).optional() }),
);

export type Comparison = z.infer<typeof comparison>;
export type WorkerList = z.infer<typeof workerList>;
export type StatsTotals = z.infer<typeof totals>;
export type Stats = z.infer<typeof stats>;
export type ErrorGroup = z.infer<typeof errorGroup>;
export type ErrorGroups = z.infer<typeof errorGroups>;

export const STATS_API = {
  readStats: operation(
    {
      route: 'GET /v1/stats',
      internal: true,
      summary: 'Read throughput, waiting time and run time',
      description:
        'Covers 1 hour, 24 hours (the default) or 7 days. With `steps=fit`, the 1-hour range may shrink, and use intervals of seconds, if its first job ran less than 15 minutes ago. Times are within 10% or 1 ms of the exact value, and exclude work done by people. `parts` lists the 200 busiest queues, or types if you specify a queue. Their `failed` is the sum of `retried`, `dead`, `expired` and `caught`, and their `lost` is the sum of `dead` and `expired`. If a queue has more than 100 types in one interval, the rest count as `(other)`.',
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({ ...filter, steps: oneOf(['fixed', 'fit']).optional() }),
      responses: { 200: { description: 'The statistics per interval and in total.', body: stats } },
      errors: ['not_found'],
    },
    async ({ range = '24h', queue, type, steps }, call) => {
      const queues = await prepareRead(call, queue);
      const byType = queue !== undefined;
      const body = await readStats(
        call.sql,
        defined({ range, queues, type, byType, fit: steps === 'fit' }),
      );
      if (body.parts.length === 0 && queue !== undefined) await requireExisting(call, queue);
      return { body };
    },
  ),
  listErrors: operation(
    {
      route: 'GET /v1/errors',
      internal: true,
      summary: 'List errors by queue, type and kind',
      description:
        'Errors are grouped by step and code. Errors without a code are grouped by name, the app function that threw them, and message, ignoring ids, amounts and file names. Counts the jobs that are dead or retrying now (up to 100,000 each), and the automatic retries, expiries and caught step errors in the range (24 hours by default). Expiries have the fingerprint `expired`. Each database lists up to 200 groups with retrying jobs, 200 others with dead jobs, and 200 with neither. Those with the most dead jobs come first. If a queue has more than 100 groups in one interval, the retries of the rest count as `(other)`.',
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({
        ...filter,
        fingerprint: reportedTextFilter(MAX_FINGERPRINT_CHARS).optional(),
      }),
      responses: { 200: { description: 'The groups.', body: errorGroups } },
      errors: ['not_found'],
    },
    async ({ range = '24h', queue, type, fingerprint }, call) => {
      const queues = await prepareRead(call, queue);
      const body = await listErrors(call.sql, defined({ range, queues, type, fingerprint }));
      if (body.groups.length === 0 && queue !== undefined) await requireExisting(call, queue);
      return { body };
    },
  ),
  readTypes: operation(
    {
      route: 'GET /v1/types',
      internal: true,
      summary: 'Read trends or step statistics per job type',
      description:
        'The view `changes` (the default) returns `comparisons`, each for up to 200 types, the worst change first: the last 5 minutes and the last hour against the 2 hours before, the last 24 hours against the day before, and the time since the latest deployment (within 7 days) against the time before it. The view `steps` returns up to 200 `steps` for the range (24 hours by default), those with the most failures first. If a queue has more than 100 kinds of steps at a time, the rest count as `(other)`.',
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({ ...filter, view: oneOf(['changes', 'steps']).optional() }),
      responses: { 200: { description: 'The comparisons or the steps.', body: typeStats } },
      errors: ['not_found'],
    },
    async ({ range = '24h', queue, type, view }, call) => {
      const queues = await prepareRead(call, queue);
      const read = view === 'steps' ? listSteps : compareTypes;
      const body = await read(call.sql, defined({ range, queues, type }));
      const found = 'steps' in body ? body.steps : body.comparisons;
      if (found.length === 0 && queue !== undefined) await requireExisting(call, queue);
      return { body };
    },
  ),
  listWorkers: operation(
    {
      route: 'GET /v1/workers',
      internal: true,
      summary: 'List the workers and versions that ran jobs recently',
      description:
        "Lists up to 200 workers from the last 24 hours and up to 200 versions from the last 90 days, most recent first. Idle workers send no heartbeats, so a worker appears only once it has run a job. A version's `first_at` marks its deployment.",
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({ queue: filter.queue }),
      responses: { 200: { description: 'The workers and versions.', body: workerList } },
      errors: ['not_found'],
    },
    async ({ queue }, call) => {
      const queues = await prepareRead(call, queue);
      const body = await listWorkers(call.sql, queues);
      if (body.workers.length === 0 && queue !== undefined) await requireExisting(call, queue);
      return { body };
    },
  ),
};

/**
 * Brings the precomputed statistics up to date, and returns the queues to read. Ticks also update the statistics, but the last
 * tick may have been an hour ago. If the update fails, the read still works, and `complete_until` shows how current its numbers
 * are.
 */
async function prepareRead(call: CallContext, queue: string | undefined) {
  if (queue !== undefined) requireQueue(call, queue);
  try {
    await rollUpStats(call.sql, {
      calls: MAX_ROLL_UP_CALLS_PER_READ,
      least: MIN_ROLL_UP_EVENTS_PER_READ,
    });
  } catch (error) {
    if (getErrorCode(error) === 'database_unavailable') throw error;
    call.log.warn('stats_update_failed', errorFields(error));
  }
  return queue === undefined ? call.onlyQueues : [queue];
}
