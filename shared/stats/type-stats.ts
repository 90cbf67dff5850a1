/**
 * Statistics per job type: what changed recently, and how its workflow steps are performing. Both use the roll-up data
 * (stats.ts).
 *
 * Changes are displayed but don't trigger alerts, because a slower handler or a quiet producer may be intentional.
 */
import { MAX_STATS_GROUPS } from '../lib/limits.ts';
import type { Sql } from '../lib/ports.ts';
import { getSeverity, type Change } from './changes.ts';
import { filterValues, listWorkers, percentileMs, WITH_PERIOD } from './stats.ts';
import type { StatsFilter } from './stats.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 3_600_000;
const DAY_MS = 86_400_000;

/**
 * The resolutions for comparing stats before and after a point in time, such as a deploy. Older points use larger time buckets.
 * - `stepMs`: the bucket size
 * - `maxAgeMs`: how long ago the point may be
 * - `beforeMs`: the length of the "before" period
 */
const SCALES = [
  { stepMs: MINUTE_MS, maxAgeMs: HOUR_MS, beforeMs: 2 * HOUR_MS - MINUTE_MS },
  { stepMs: HOUR_MS / 2, maxAgeMs: DAY_MS, beforeMs: DAY_MS },
  { stepMs: 2 * HOUR_MS, maxAgeMs: 7 * DAY_MS, beforeMs: 7 * DAY_MS },
];

const NOTHING = {
  added: 0,
  done: 0,
  lost: 0,
  runs: '0',
  steps_with_arrivals: 0,
  steps_with_successes: 0,
};
type Sums = typeof NOTHING;
/** The totals for the "before" or "after" period of a comparison, and that period's duration. */
type Side = Sums & { readonly ms: number };

/**
 * Compares each job type's recent arrival rate, success rate and run time with the preceding period. Also compares them before
 * and after the latest deploy.
 */
export async function compareTypes(sql: Sql, { queues, type }: Omit<StatsFilter, 'range'>) {
  const {
    at,
    complete_until,
    versions: [newest],
  } = await listWorkers(sql, queues);
  const now = Date.parse(at);
  const windows = [
    newest && toWindow('deploy', now, now - Date.parse(newest.first_at)),
    toWindow('5m', now, 5 * MINUTE_MS),
    toWindow('1h', now, HOUR_MS),
    toWindow('24h', now, DAY_MS),
  ].filter((window) => window !== undefined);
  const rows = await sql.query<
    Record<'period' | 'queue' | 'type', string> &
      Record<'before' | 'after', (Sums & { since: string }) | null>
  >(
    'select period, queue, type, before, after from leasehold.compare_stats($1::jsonb, $2::jsonb, $3::text)',
    [JSON.stringify(windows), queues === undefined ? null : JSON.stringify(queues), type ?? null],
  );
  const comparisons = windows.map(
    ({ period, step_seconds, before_from, before_until, after_from }) => {
      const types = rows
        .filter((row) => row.period === period)
        .map((row) => {
          const before = {
            ...(row.before ?? NOTHING),
            ms: Date.parse(before_until) - Date.parse(row.before?.since ?? before_from),
          };
          const after = { ...(row.after ?? NOTHING), ms: now - Date.parse(after_from) };
          // Don't report changes while stats aggregation is lagging. Recent jobs aren't counted yet, so every producer would
          // appear to have stopped.
          const changes =
            complete_until === null
              ? [
                  compareSuccess(before, after) ?? compareFinishing(before, after),
                  compareRunTime(before, after),
                  compareArrivals(before, after, step_seconds * 1000),
                ].filter((change) => change !== undefined)
              : [];
          return {
            queue: row.queue,
            type: row.type,
            before: toFigures(before),
            after: toFigures(after),
            changes,
          };
        })
        .toSorted((left, right) => getWorst(right) - getWorst(left))
        .slice(0, MAX_STATS_GROUPS);
      const version = period === 'deploy' && newest ? newest.version : null;
      return { period, version, before_from, after_from, types };
    },
  );
  return { complete_until, comparisons: comparisons.filter(({ types }) => types.length > 0) };
}

/**
 * Returns the two periods to compare, split at `now - ageMs` and aligned to time buckets. Returns undefined if the aggregated
 * stats don't cover them.
 */
function toWindow(period: '5m' | '1h' | '24h' | 'deploy', now: number, ageMs: number) {
  const scale = SCALES.find(({ maxAgeMs }) => ageMs <= maxAgeMs);
  if (scale === undefined) return undefined;
  const split = Math.floor((now - ageMs) / scale.stepMs) * scale.stepMs;
  // Skip the bucket that contains the deploy, because it has jobs from both versions.
  const after = period === 'deploy' ? split + scale.stepMs : split;
  if (after >= now) return undefined;
  return {
    period,
    step_seconds: scale.stepMs / 1000,
    before_from: new Date(split - scale.beforeMs).toISOString(),
    before_until: new Date(split).toISOString(),
    after_from: new Date(after).toISOString(),
  };
}

function toFigures({ added, done, lost, runs, ms }: Side) {
  return {
    added_per_hour: (added * HOUR_MS) / ms,
    done,
    success_rate: done + lost === 0 ? null : done / (done + lost),
    run_p50_ms: percentileMs(runs, 50),
  };
}

function getWorst(row: Parameters<typeof getSeverity>[1] & { changes: Change[] }): number {
  return Math.max(0, ...row.changes.map((change) => getSeverity(change, row)));
}

const FACTOR = 3;
const MIN_JOBS = 5;

/** Reports a drop in the success rate if it is at least 10 percentage points and three standard errors (two-proportion z-test). */
function compareSuccess(before: Side, after: Side): Change | undefined {
  const [earlier, later] = [before.done + before.lost, after.done + after.lost];
  if (earlier < MIN_JOBS || after.lost < 3) return undefined;
  const pooled = (before.done + after.done) / (earlier + later);
  const error = Math.sqrt(pooled * (1 - pooled) * (1 / earlier + 1 / later));
  return before.done / earlier - after.done / later >= Math.max(0.1, 3 * error)
    ? 'less_success'
    : undefined;
}

/**
 * Detects a job type whose jobs keep arriving but don't finish. The success rate misses this, because jobs that are hanging,
 * retrying or waiting for a worker have no outcome yet.
 * Some healthy types only finish in bursts, for example once an hour. So we only report a type if, judging by `before`, at least
 * three of the time buckets in `after` should have had a success.
 */
function compareFinishing(before: Side, after: Side): Change | undefined {
  const share = Math.min(after.steps_with_arrivals / before.steps_with_arrivals, 1);
  const wasSteady = before.steps_with_successes * share >= 3;
  // Require arrivals in more than one time bucket, because otherwise all the jobs may have only just arrived.
  const hasWork = after.added >= MIN_JOBS && after.steps_with_arrivals > 1;
  return wasSteady && hasWork && after.done === 0 ? 'not_finishing' : undefined;
}

/**
 * Detects a large change in the median run time. With a mix of short and long jobs, the median can jump by chance. So we also
 * require that three quarters of the jobs take:
 * - at least twice the old median, for a slowdown
 * - at most half the old median, for a speedup
 */
function compareRunTime(before: Side, after: Side): Change | undefined {
  const old = percentileMs(before.runs, 50);
  const [low, median, high] = [25, 50, 75].map((percent) => percentileMs(after.runs, percent));
  if (!old || !low || !median || !high) return undefined;
  if (Math.min(before.done, after.done) < MIN_JOBS || Math.abs(median - old) < 50) return undefined;
  if (median >= FACTOR * old && low >= 2 * old) return 'slower';
  return median <= old / FACTOR && high <= old / 2 ? 'faster' : undefined;
}

/**
 * Detects a change in the rate at which jobs are added. It only considers steady traffic, so that the end of a one-off batch
 * isn't reported. Traffic is steady if, at the old rate, we would expect new jobs in at least four of the time buckets in
 * `after`.
 */
function compareArrivals(before: Side, after: Side, stepMs: number): Change | undefined {
  const share = after.ms / before.ms;
  if (before.steps_with_arrivals * Math.min(share, 1) < 4) return undefined;
  if (after.added === 0) return 'stopped';
  const expected = before.added * share;
  // Ignore differences of fewer than 20 jobs. Also skip the type unless jobs arrived in at least half of the time buckets in
  // `before`, because one large batch could have distorted the old rate.
  if (Math.abs(after.added - expected) < 20 || before.steps_with_arrivals * stepMs < before.ms / 2)
    return undefined;
  if (after.added >= FACTOR * expected) return 'more';
  return after.added <= expected / FACTOR ? 'fewer' : undefined;
}

const LIST_STEPS = `${WITH_PERIOD},
  found as (
    select s.queue, s.type, s.name, s.runs, s.failures, s.times
    from period p, leasehold.list_step_stats($1::int, p.start, $3::jsonb, $4::text) s
    order by s.failures desc, s.runs desc, s.queue, s.type, s.name
    limit $5::int
  )
  select to_jsonb(leasehold.stats_gap()) as gap, (select jsonb_agg(f) from found f) as steps`;

type StepRow = Record<'queue' | 'type' | 'times', string> &
  Record<'runs' | 'failures', number> & { name: string | null };

/** Counts the attempts for each kind of workflow step. Steps with the most failures come first. */
export async function listSteps(sql: Sql, input: StatsFilter) {
  const [row] = await sql.query<{ gap: string | null; steps: StepRow[] | null }>(LIST_STEPS, [
    ...filterValues(input),
    MAX_STATS_GROUPS,
  ]);
  return {
    complete_until: row?.gap ? new Date(row.gap).toISOString() : null,
    steps: (row?.steps ?? []).map(({ times, ...step }) => ({
      ...step,
      run_p50_ms: percentileMs(times, 50),
      run_p95_ms: percentileMs(times, 95),
    })),
  };
}
