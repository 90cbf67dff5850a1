/**
 * The data for the charts: how many jobs finished, how long they waited and ran, and which errors occurred.
 *
 * Running a job doesn't write any statistics. Instead, `rollUpStats` aggregates new log events into the `stats` table, in time
 * buckets (called steps) of one minute, 30 minutes and two hours. The roll-up runs during maintenance and on every read.
 * `readStats` and `listErrors` then sum the buckets in the requested range.
 *
 * Durations are stored as histograms. Each histogram is packed into one large number with twelve digits per bin, so that Postgres
 * can merge histograms with `sum`. `percentileMs` decodes them.
 *
 * The HTTP endpoints are in shared/api/stats.ts. Monitoring metrics are in `shared/metrics/`, and problem detection is in
 * `shared/health/`.
 */
import { MAX_STATS_GROUPS } from '../lib/limits.ts';
import type { Sql } from '../lib/ports.ts';
import { fitToData } from './fit.ts';

/** The size and number of time buckets for each range. The sizes must match those that `leasehold.roll_up_stats` stores. */
const RANGES = {
  '1h': { stepSeconds: 60, steps: 60 },
  '24h': { stepSeconds: 1800, steps: 48 },
  '7d': { stepSeconds: 7200, steps: 84 },
} as const;
type Range = keyof typeof RANGES;
type Scale = Readonly<Record<'stepSeconds' | 'steps', number>>;

/**
 * Smaller time buckets for an app's first few minutes. `leasehold.read_stats` computes them from the newest 10,000 events. Each
 * job has at least three events, so these buckets can cover at most 3,333 jobs.
 */
const FINE_SCALES = [3, 5, 15].map((stepSeconds) => ({ stepSeconds, steps: 60 }));
const MAX_FINE_OUTCOMES = 3333;

export interface StatsFilter {
  readonly range: Range;
  /** Include only these queues. Default: all. */
  readonly queues?: readonly string[];
  readonly type?: string;
}

/** The opening CTE for queries that read a time range. It uses the database clock and the first two `filterValues`. */
export const WITH_PERIOD = `with period as (
  select
    date_bin(make_interval(secs => $1::int), now(), 'epoch') - make_interval(secs => $1::int * ($2::int - 1)) as start,
    now() as at
)`;

const NOTHING = { done: 0, retried: 0, dead: 0, expired: 0, caught: 0, waits: '0', runs: '0' };
type Sums = typeof NOTHING;

// `done_before` is the previous period's total, for comparison. The current period's last time bucket is still in progress, so we
// count only part of the previous period's last bucket (step -1). If we are a third of the way through the current bucket, we
// count a third.
const READ_STATS = `${WITH_PERIOD},
  found as (
    select s.step, s.name, s.done, s.retried, s.dead, s.expired, s.caught, s.waits, s.runs, s.retried + s.dead + s.expired + s.caught as failed
    from period p, leasehold.read_stats($1::int, p.start, $2::int, $3::jsonb, $4::text, $5::boolean) s
  ),
  summed as (
    select
      step, name, sum(done + failed) as ended,
      jsonb_build_object('done', sum(done), 'retried', sum(retried), 'dead', sum(dead), 'expired', sum(expired), 'caught', sum(caught),
        'waits', sum(waits)::text, 'runs', sum(runs)::text) as sums
    from found where step >= 0 group by grouping sets (step, name, ()) having count(*) > 0
  ),
  parts as (
    select name, ended, sums, done, failed, lost
    from (select name, ended, sums from summed where name is not null order by ended desc, name limit $6::int) busiest
    join (
      select name, jsonb_object_agg(step, done) as done, jsonb_object_agg(step, failed) as failed, jsonb_object_agg(step, dead + expired) as lost
      from found group by name
    ) series using (name)
  )
  select
    to_jsonb(p) as period,
    to_jsonb(leasehold.stats_gap()) as gap,
    leasehold.read_backlog($1::int, p.start, $2::int, $3::jsonb) as backlog,
    (select jsonb_object_agg(step, sums) from summed where step is not null) as steps,
    (select sums from summed where step is null and name is null) as total,
    (select jsonb_agg(parts order by ended desc, name) from parts) as parts,
    (
      select to_jsonb(nullif(round(sum(done * case step when -1 then extract(epoch from p.at) % $1::int / $1::int else 1 end)), 0))
      from found where step < 0
    ) as done_before
  from period p`;

/**
 * Reads throughput, backlog, wait time and run time, both per time bucket and in total.
 *
 * @param input.byType true to break down `parts` by job type, or false to break it down by queue
 * @param input.fit if the first job ran less than 15 minutes ago, return a shorter range with buckets of a few seconds
 */
export async function readStats(sql: Sql, input: StatsInput) {
  const whole = await readScale(sql, input, RANGES[input.range]);
  const outcomes = countOutcomes(whole.total);
  if (!input.fit || outcomes > MAX_FINE_OUTCOMES) return whole;
  // A new app's charts use smaller time buckets. That takes a second query, because we need the first query's result to know how
  // long the app has been running jobs.
  const ageSeconds = (Date.parse(whole.at) - Date.parse(fitToData(whole).from)) / 1000;
  const scale = FINE_SCALES.find(
    ({ stepSeconds, steps }) => ageSeconds < stepSeconds * (steps - 2),
  );
  const fine = scale && (await readScale(sql, input, scale));
  // Use the finer time buckets only if they account for every job. They are computed from the newest events, so they miss jobs
  // that were deleted or are too far back in the log.
  return fine && countOutcomes(fine.total) >= outcomes ? fine : whole;
}

type StatsInput = StatsFilter & { readonly byType: boolean; readonly fit?: boolean };

function countOutcomes({ done, retried, dead, expired, caught }: Totals): number {
  return done + retried + dead + expired + caught;
}

async function readScale(sql: Sql, input: StatsInput, scale: Scale) {
  const [row] = await sql.query<
    PeriodRow & {
      steps: ByStep<Sums> | null;
      total: Sums | null;
      parts:
        | ({ name: string; sums: Sums } & Record<'done' | 'failed' | 'lost', ByStep<number>>)[]
        | null;
      done_before: number | null;
      backlog: Backlog;
    }
  >(READ_STATS, [...filterValues(input, scale), input.byType, MAX_STATS_GROUPS]);
  if (row === undefined) throw new TypeError('leasehold.read_stats returned no row');
  const steps = fillSteps(scale, row.steps ?? {}, NOTHING).map(toTotals);
  const total = toTotals(row.total ?? NOTHING);
  const series = Object.keys(total).map((name) => [
    name,
    steps.map((step) => step[name as keyof Totals]),
  ]);
  return {
    ...toPeriod(scale, row),
    series: Object.fromEntries(series) as { [Name in keyof Totals]: Totals[Name][] },
    total,
    done_before: row.done_before,
    // The backlog covers all types, so the starts of one type don't show when it drained.
    backlog: input.type === undefined ? endAtLastStart(row.backlog, steps, scale) : row.backlog,
    parts: (row.parts ?? []).map(({ name, sums, done, failed, lost }) => ({
      name,
      total: toTotals(sums),
      done: fillSteps(scale, done, 0),
      failed: fillSteps(scale, failed, 0),
      lost: fillSteps(scale, lost, 0),
    })),
  };
}

type Backlog = { count: number; oldest_at: string | null; series: number[] };

/**
 * Ends a drained backlog in the time bucket in which its last job started. The backlog is sampled per minute, so shorter buckets
 * would otherwise show it for the rest of that minute. If no job started in its last minute, we can't tell when it ended.
 */
function endAtLastStart(
  backlog: Backlog,
  steps: readonly Totals[],
  { stepSeconds }: Scale,
): Backlog {
  const lastBar = backlog.series.findLastIndex(Boolean);
  const lastStart = steps.slice(0, lastBar + 1).findLastIndex((step) => step.wait_p50_ms !== null);
  if (backlog.count > 0 || lastStart < 0 || (lastBar - lastStart) * stepSeconds >= 60)
    return backlog;
  return { ...backlog, series: backlog.series.map((jobs, step) => (step > lastStart ? 0 : jobs)) };
}

type Totals = ReturnType<typeof toTotals>;

function toTotals({ waits, runs, ...counts }: Sums) {
  const ended = counts.done + counts.dead + counts.expired;
  return {
    ...counts,
    success_rate: ended === 0 ? null : counts.done / ended,
    wait_p50_ms: percentileMs(waits, 50),
    wait_p95_ms: percentileMs(waits, 95),
    run_p50_ms: percentileMs(runs, 50),
    run_p95_ms: percentileMs(runs, 95),
  };
}

const DIGITS_PER_BIN = 12;
const BINS_PER_DOUBLING = 4;

/**
 * Returns a percentile, in milliseconds, of a histogram from the `leasehold.stats` table. Returns null if the histogram is empty.
 *
 * @param histogram a decimal string with twelve digits per bin, where bin 0 is the rightmost
 * @example percentileMs('3000000000001', 95) // bin 1 has three of the four values
 */
export function percentileMs(histogram: string, percent: number): number | null {
  const sums: number[] = [];
  let total = 0;
  for (let end = histogram.length; end > 0; end -= DIGITS_PER_BIN) {
    total += Number(histogram.slice(Math.max(end - DIGITS_PER_BIN, 0), end));
    sums.push(total);
  }
  if (total === 0) return null;
  const bin = sums.findIndex((sum) => sum * 100 >= total * percent);
  return Math.round(2 ** (bin / BINS_PER_DOUBLING));
}

const LIST_ERRORS = `${WITH_PERIOD},
  found as (
    select e.queue, e.type, e.fingerprint, e.dead, e.retried, e.first_at, e.last_at, e.is_new, e.sample, e.trend, e.left_out,
      e.retrying, e.has_recovered, e.expired, e.caught, e.settled
    from period p, leasehold.list_errors($1::int, p.start, $3::jsonb, $4::text, $5::text, $6::int) e
  )
  select
    to_jsonb(p) as period,
    to_jsonb(leasehold.stats_gap()) as gap,
    (select jsonb_agg(to_jsonb(f) - 'left_out' order by dead desc, retrying desc, expired + caught desc, retried desc, queue, type, fingerprint) from found f) as groups,
    (select coalesce(max(left_out), 0)::int from found) as left_out
  from period p`;

/** Groups failures by queue, job type and error fingerprint. Groups with the most dead jobs come first. */
export async function listErrors(sql: Sql, input: StatsFilter & { readonly fingerprint?: string }) {
  const [row] = await sql.query<
    PeriodRow & {
      groups: ErrorGroupRow[] | null;
      left_out: number;
    }
  >(LIST_ERRORS, [...filterValues(input), input.fingerprint ?? null, MAX_STATS_GROUPS]);
  if (row === undefined) throw new TypeError('leasehold.list_errors returned no row');
  const groups = (row.groups ?? []).map((group) => ({
    ...group,
    trend: fillSteps(RANGES[input.range], group.trend, 0),
  }));
  return { ...toPeriod(RANGES[input.range], row), groups, left_out: row.left_out };
}

type ErrorGroupRow = Record<'queue' | 'type' | 'fingerprint' | 'first_at' | 'last_at', string> &
  Record<'dead' | 'settled' | 'retrying' | 'retried' | 'expired' | 'caught', number> &
  Record<'is_new' | 'has_recovered', boolean> & {
    sample: { job_id: string; name: string | null; message: string; step: string | null };
    trend: ByStep<number>;
  };

const LIST_WORKERS = `with found as (
    select
      w.worker, w.version, min(w.first_at) as first_at, max(w.last_at) as last_at, sum(w.running) as running,
      sum(w.done) as done, sum(w.failed) as failed, array_agg(distinct w.queue collate "C") as queues
    from leasehold.list_workers($1::jsonb) w
    group by 1, 2
  )
  select
    to_jsonb(now()) as at,
    to_jsonb(leasehold.stats_gap()) as gap,
    (select count(*)::int from found where worker <> '') as count,
    (select jsonb_agg(f) from (
      select * from found where worker <> '' order by running > 0 desc, last_at desc, worker limit $2::int
    ) f) as workers,
    (select jsonb_agg(to_jsonb(f) - 'worker') from (
      select * from found where worker = '' and version <> '' order by first_at desc, version limit $2::int
    ) f) as versions`;

type WorkerRow = Record<'worker' | 'version' | 'first_at' | 'last_at', string> &
  Record<'running' | 'done' | 'failed', number> & { queues: string[] };

/**
 * Lists the workers seen in the last 24 hours, and the code versions seen in the last 90 days.
 *
 * @param queues count only jobs in these queues. Default: all
 */
export async function listWorkers(sql: Sql, queues?: readonly string[]) {
  const [row] = await sql.query<
    { at: string; gap: string | null; count: number } & {
      workers: WorkerRow[] | null;
      versions: Omit<WorkerRow, 'worker'>[] | null;
    }
  >(LIST_WORKERS, [queues === undefined ? null : JSON.stringify(queues), MAX_STATS_GROUPS]);
  if (row === undefined) throw new TypeError('leasehold.list_workers returned no row');
  const workers = (row.workers ?? []).map(({ worker, version, ...rest }) => ({
    name: worker,
    version: version || null,
    ...rest,
  }));
  return {
    at: new Date(row.at).toISOString(),
    complete_until: row.gap === null ? null : new Date(row.gap).toISOString(),
    workers,
    left_out: row.count - workers.length,
    versions: row.versions ?? [],
  };
}

/** The columns that both `READ_STATS` and `LIST_ERRORS` return. Timestamps are JSON strings. */
type PeriodRow = Readonly<{
  period: { start: string; at: string };
  gap: string | null;
}>;

/** Returns parameters $1 to $4 for the queries that read a time range. */
export function filterValues(
  { range, queues, type }: StatsFilter,
  { stepSeconds, steps }: Scale = RANGES[range],
) {
  return [stepSeconds, steps, queues === undefined ? null : JSON.stringify(queues), type ?? null];
}

function toPeriod(scale: Scale, { period: { start, at }, gap }: PeriodRow) {
  return {
    at: new Date(at).toISOString(),
    from: new Date(start).toISOString(),
    step_seconds: scale.stepSeconds,
    complete_until: gap === null ? null : new Date(gap).toISOString(),
  };
}

/** Values keyed by time bucket index. Buckets with no activity are omitted. */
type ByStep<Value> = Readonly<Record<number, Value>>;

/** Returns one value for every time bucket in the range, filling the gaps with `empty`. */
function fillSteps<Value>(scale: Scale, values: ByStep<Value>, empty: Value): Value[] {
  return Array.from({ length: scale.steps }, (_, step) => values[step] ?? empty);
}
