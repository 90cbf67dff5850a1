/**
 * Sends a report and the next claim in one statement, so that jobs behind a key or a limit need
 * one round trip each. That statement is only a shortcut. If it fails or is slow, the report and
 * the claim are each sent alone, which is safe because both can be repeated.
 */
import { toCall } from '../database/call-sql.ts';
import type { Args } from '../database/call-sql.ts';
import type { ClaimedJob, Completed, Endings, ReportedWithJobs } from '../leases/store.ts';
import type { Sql, SqlValue, Timer } from '../lib/ports.ts';

/** How long the report and the next job wait for the shared statement. */
const MAX_WAIT_MS = 1000;
const FAILURE_COLUMNS = 'e.run_at, e.more_due, e.gave_up';
const SUCCESS_COLUMNS = `e.keyed_queue, e.wakes_parent, e.unread_signals,
  case when e.keyed_queue is not null then leasehold.may_be_replaced(e.job_id) end as may_be_replaced`;

type ClaimArgs = Args<'claim_as_app'>;

/** Sends a claim, given its arguments and the usual way to send it. */
export type SendClaim = (
  args: ClaimArgs,
  sendAlone: () => Promise<ClaimedJob[]>,
) => Promise<ClaimedJob[]>;

interface SharedStatementInput {
  readonly timer: Timer;
  /** Must not use a spare connection, so that a worker takes no new jobs while the pool is full. */
  readonly getSql: () => Sql;
  readonly endings: Endings;
  readonly reportAlone: () => Promise<readonly Completed[]>;
  /** Gets the jobs that the shared statement leased after we had stopped waiting for it. */
  readonly onLateJobs: (jobs: Promise<readonly ClaimedJob[]>) => void;
}

interface SharedStatement {
  readonly ends: Promise<ReportedWithJobs>;
  readonly sendClaim: SendClaim;
  /** Sends the report alone, unless it has an answer. Call it when the claim has ended. */
  readonly giveUp: () => void;
}

export function shareStatement(input: SharedStatementInput): SharedStatement {
  let answer!: (both?: ReportedWithJobs) => void;
  const answered = new Promise<ReportedWithJobs | undefined>((resolve) => (answer = resolve));
  const cancel = input.timer.after(MAX_WAIT_MS, answer);
  const ends = answered.then(async (both): Promise<ReportedWithJobs> => {
    cancel();
    return both ?? { ends: await input.reportAlone() };
  });
  let isSent = false;
  const sendClaim: SendClaim = async (args, sendAlone) => {
    if (isSent) return await sendAlone();
    isSent = true;
    const shared = sendBoth(input.getSql(), input.endings, args).catch(() => undefined);
    void shared.then(answer);
    // The report goes first, or the claim wouldn't find the job that it unblocks.
    const jobs = (await ends.catch(() => undefined))?.jobs;
    if (jobs) return jobs;
    const alone = sendAlone();
    input.onLateJobs(
      Promise.all([shared, alone.catch(() => [])]).then(([late, taken]) =>
        (late?.jobs ?? []).filter((job) => !taken.some((one) => isSameLease(one, job))),
      ),
    );
    return await alone;
  };
  return { ends, sendClaim, giveUp: () => answer() };
}

function isSameLease(one: ClaimedJob, other: ClaimedJob): boolean {
  return one.job_id === other.job_id && one.fencing_token === other.fencing_token;
}

/** `jobs` is undefined if the database has left the claim out. */
async function sendBoth(sql: Sql, endings: Endings, args: ClaimArgs): Promise<ReportedWithJobs> {
  const { owner } = args;
  const values: SqlValue[] = [];
  const [report, columns, count] =
    'failure' in endings
      ? [toCall('fail', { ...endings.failure, owner }, values), FAILURE_COLUMNS, 1]
      : [
          toCall('complete_batch', { reports: endings.successes, owner, wait: false }, values),
          SUCCESS_COLUMNS,
          endings.successes.length,
        ];
  const isReported = `(select bool_or(outcome not in ('lease_lost', 'locked')) from ended)`;
  const claim = toCall('claim_after_report', args, values, [`p_is_reported => ${isReported}`]);
  // Each row has the next report and the next job, as long as there are any.
  const rows = await sql.query<Completed & ClaimedJob & { claim_row: string | null }>(
    `with ended as materialized (select * from ${report} with ordinality)
      select e.outcome, ${columns}, c.ordinality as claim_row, c.*
      from ended e full join ${claim} with ordinality c on c.ordinality = e.ordinality
      order by coalesce(e.ordinality, c.ordinality)`,
    values,
  );
  const jobs = rows.filter((row) => row.claim_row !== null);
  return { ends: rows.slice(0, count), jobs: jobs[0]?.job_id === null ? undefined : jobs };
}
