import pg from 'pg';
import { checkJob } from './check-job.ts';
import { checkKeyOptions } from './check-key-options.ts';
import { checkDedupKeys, checkOrderingKeys } from './check-keys.ts';
import { checkOnDead } from './check-on-dead.ts';
import { checkApplied, checkOutbox, countConsumed } from './check-outbox.ts';
import { checkSteps } from './check-steps.ts';
import { readJobs } from './job-rows.ts';
import { ReportBuilder, type HistoryReport } from './report.ts';
import { streamRows } from './rows.ts';

export type { HistoryFault, HistoryReport, HistoryRule } from './report.ts';

export interface HistoryOptions {
  /** Ids of accepted jobs. Each must still exist. */
  readonly accepted?: Iterable<string>;
  /** Accepted jobs with an id older than this may be missing, because retention deletes old weeks. */
  readonly forgottenBefore?: Date;
  /** When the queues got their current escalation settings. Older jobs may have failed more often. */
  readonly escalatesSince?: Date;
  /**
   * Set it if the workers ran until they found no more jobs: then no live job may be due. If the database has a
   * simulated clock, give the SQL expression that reads it. It may depend on `s.queue`.
   */
  readonly drained?: boolean | { readonly clock: string };
  /**
   * How long after the end of its lease a report may be dated. The routine first checks the lease, then may wait for
   * the row of the job, and then reads the clock again. No other worker can claim the job meanwhile. Default one
   * second.
   */
  readonly graceMs?: number;
  /** Extra time for single jobs whose reports had to wait longer, in milliseconds. */
  readonly waitedMs?: ReadonlyMap<string, number>;
  /**
   * A query for effects that were written in the transaction that completed their job: `job_id, fencing_token`, one
   * row per effect.
   */
  readonly jobEffects?: string;
  /** A query for rows that were written in the transaction of a step: `job_id, name`. */
  readonly stepEffects?: string;
  /** A query for the effects of events that consumers applied. `checkApplied` describes its columns. */
  readonly eventEffects?: string;
  /** A query for the leases of slow sends: `event_id, fencing_token, leased_until`. See `WATCH_SLOW_SENDS`. */
  readonly slowSends?: string;
  /** Maximum number of faults in the report; all are counted. Default 100. */
  readonly mostFaults?: number;
}

/**
 * Checks the history of a Leasehold database against every rule of `HISTORY_RULES`. It reads only the event log and
 * the tables, in one snapshot. Memory is limited by the events of one job or key, and by the accepted ids.
 *
 * @example
 * const { faults, jobs } = await checkHistory(pool, { accepted: ids, drained: true });
 */
export async function checkHistory(
  pool: pg.Pool,
  options: HistoryOptions = {},
): Promise<HistoryReport> {
  const report = new ReportBuilder(options.mostFaults ?? 100);
  const client = await pool.connect();
  try {
    await client.query('begin isolation level repeatable read read only');
    // The queries sort by primary keys. This setting makes Postgres read the index, because a sort would keep all
    // rows.
    await client.query('set local cursor_tuple_fraction = 0.0001');
    await checkJobs(client, report, options);
    await checkDedupKeys(client, report);
    await checkOrderingKeys(client, report);
    await checkKeyOptions(client, report);
    await checkSteps(client, report, options.stepEffects);
    await checkOnDead(client, report);
    await checkOutbox(client, report, options.slowSends);
    report.counts.consumed = await countConsumed(client);
    const { jobEffects, eventEffects, drained = false } = options;
    if (jobEffects !== undefined) await checkJobEffects(client, report, jobEffects);
    if (eventEffects !== undefined) await checkApplied(client, report, eventEffects);
    if (drained !== false) {
      await checkDrained(client, report, drained === true ? 'clock_timestamp()' : drained.clock);
    }
    await client.query('commit');
    return report.report();
  } finally {
    client.release(true);
  }
}

async function checkJobs(
  client: pg.ClientBase,
  report: ReportBuilder,
  { accepted, forgottenBefore, escalatesSince, graceMs = 1000, waitedMs }: HistoryOptions,
): Promise<void> {
  const missing = new Set(accepted);
  for await (const rows of readJobs(client)) {
    missing.delete(rows.id);
    checkJob(rows, report, {
      graceMs: graceMs + (waitedMs?.get(rows.id) ?? 0),
      escalates: createdAt(rows.id) >= (escalatesSince?.getTime() ?? 0),
    });
  }
  for (const id of missing) {
    if (forgottenBefore !== undefined && createdAt(id) < forgottenBefore.getTime()) continue;
    report.fault('accepted_is_kept', id, 'was accepted, but does not exist');
  }
}

/** When the job was created, in milliseconds since 1970: the first 48 bits of a UUID version 7. */
function createdAt(id: string): number {
  return Number.parseInt(id.replaceAll('-', '').slice(0, 12), 16);
}

/** Checks that each completed job has at most one effect, written under the token that completed it. */
async function checkJobEffects(
  client: pg.ClientBase,
  report: ReportBuilder,
  effects: string,
): Promise<void> {
  const query = `
    select x.job_id, count(*)::int as times, array_agg(x.fencing_token::float8) as tokens,
      (select a.fencing_token::float8 from leasehold.attempts a where a.job_id = x.job_id and a.outcome = 'succeeded' limit 1)
        as completed
    from (${effects}) x group by x.job_id`;
  type Row = { job_id: string; times: number; tokens: number[]; completed: number | null };
  for await (const { job_id: job, times, tokens, completed } of streamRows<Row>(client, query)) {
    if (times > 1) report.fault('effects_once', job, `has its effect ${times} times`);
    const [token] = tokens;
    if (completed === null)
      report.fault('effects_once', job, 'has an effect, but was not completed');
    else if (token !== completed) {
      report.fault('no_lost_reports', job, `completed by ${completed} with the effect of ${token}`);
    }
  }
}

async function checkDrained(
  client: pg.ClientBase,
  report: ReportBuilder,
  clock: string,
): Promise<void> {
  const due = `
    select s.job_id, s.lane::int, s.queue, (c.now - s.run_at)::text as since from leasehold.job_state s
    left join leasehold.queues q on q.name = s.queue
    cross join lateral (select ${clock} as now) c
    where s.lane <= 4 and s.run_at <= c.now and q.paused_at is null
      -- Jobs that wait for a limit are not left behind.
      and coalesce(q.concurrency, q.rate_limit_units) is null`;
  type Row = { job_id: string; lane: number; queue: string; since: string };
  for await (const { job_id: job, lane, queue, since } of streamRows<Row>(client, due)) {
    report.fault('nothing_left_behind', job, `due in lane ${lane} of ${queue} for ${since}`);
  }
}
