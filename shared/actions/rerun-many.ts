/**
 * A backfill: runs the succeeded jobs of one type again, oldest first. The database decides which
 * jobs to leave out (`migrations/routines/escalation/rerun_many.sql`).
 */
import { callSql } from '../database/call-sql.ts';
import { withoutListPath } from '../jobs/enqueue.ts';
import { invalidRequest } from '../lib/errors.ts';
import { MAX_MATCHING_JOBS, MAX_RESOLVED_JOBS } from '../lib/limits.ts';
import type { ActionContext } from './context.ts';
import { checkCount, findMatching, getStates, wrongState } from './select.ts';
import type { Filter, Selection } from './select.ts';

/**
 * Why a backfill left a job out.
 *
 * - `follows_other`: the job is a rerun, or a job of its own type added it. That job's rerun would
 *   do the same work.
 * - `was_answered`: it took a signal or an event, for which a new job would wait in vain.
 * - `cancelled_since`: an event of its `cancelOn` has come.
 * - `maybe_cancelled`: such an event may have come, and been deleted since.
 * - `internal`: it is an undo or a hook's job, or an API client asked for an `internal` job.
 */
export type RerunManyOutcome =
  'follows_other' | 'was_answered' | 'cancelled_since' | 'maybe_cancelled' | 'internal';

interface BackfillInput extends Selection {
  readonly filter: Filter;
  /** May be missing only in a dry run. */
  readonly id?: string | undefined;
  readonly reason: string;
  readonly per_second?: number | undefined;
  /** True for an API client. It gets a cursor after `JOBS_PER_REQUEST` jobs. */
  readonly by_token?: true;
}

export interface Backfill {
  count: number;
  results: { id: string; outcome: RerunManyOutcome }[];
  skipped: Partial<Record<RerunManyOutcome, number>>;
  ordered: number;
  ends_at: string | null;
  next_cursor?: string;
}

type Row = { job_id: string; queue: string; has_ordering_key: boolean } & (
  { outcome: 'added'; run_at: Date } | { outcome: RerunManyOutcome; run_at: null }
);

/** Each request lists the matches again, so it takes more of them than other actions do. */
const JOBS_PER_REQUEST = 5000;
/** The length of the part of a version 7 UUID that holds its time. */
const TIME_CHARS = 13;

/**
 * @throws {LeaseholdError} `invalid_request`, `count_mismatch`, or `not_found` for an unknown queue
 */
export async function rerunMany(context: ActionContext, input: BackfillInput): Promise<Backfill> {
  const { sql, actor, ids } = context;
  const { id = ids.uuidv7(), reason, per_second, by_token, dry_run, cursor } = input;
  if (input.id === undefined && !dry_run)
    throw invalidRequest([
      {
        path: 'id',
        message: 'is required. Create a UUID version 7, and reuse it if you repeat the call',
      },
    ]);
  const [dueMs = '0', lastId = ''] = cursor?.split('_') ?? [];
  const all = await findOldestFirst(context, input.filter, id);
  if (cursor === undefined && !dry_run) checkCount(all.length, input.expected_count);
  const left = all.filter((one) => one > lastId);
  const total: Backfill = { count: 0, results: [], skipped: {}, ordered: 0, ends_at: null };
  if (dueMs !== '0') total.ends_at = new Date(Number(dueMs)).toISOString();

  for (let done = 0; done < left.length;) {
    if (by_token && !dry_run && done >= JOBS_PER_REQUEST)
      return { ...total, next_cursor: `${Date.parse(total.ends_at ?? '') || 0}_${left[done - 1]}` };
    const job_ids = takePage(left, done);
    const args = { job_ids, id, reason, actor, per_second, by_token, dry_run };
    const rows = await callSql<'rerun_many', Row>(sql, 'rerun_many', {
      ...args,
      after: total.ends_at,
    }).catch((error: unknown) => {
      throw withoutListPath(error);
    });
    const queues = new Set<string>();
    for (const { job_id, outcome, queue, run_at, has_ordering_key } of rows) {
      if (outcome !== 'added') {
        total.skipped[outcome] = (total.skipped[outcome] ?? 0) + 1;
        if (total.results.length < MAX_RESOLVED_JOBS) total.results.push({ id: job_id, outcome });
        continue;
      }
      total.count += 1;
      if (has_ordering_key) total.ordered += 1;
      const dueAt = run_at.toISOString();
      if (dueAt > (total.ends_at ?? '')) total.ends_at = dueAt;
      queues.add(queue);
    }
    // Wake the dispatcher too, because the jobs may be spread over time, or need several workers.
    if (!dry_run && queues.size > 0) await context.changed({ queues: [...queues], dispatch: true });
    done += job_ids.length;
  }
  return dry_run ? { ...total, count: all.length } : total;
}

async function findOldestFirst(context: ActionContext, filter: Filter, id: string) {
  if (filter.type === undefined)
    throw invalidRequest([
      { path: 'filter.type', message: 'is required: a backfill takes one type' },
    ]);
  if (getStates(filter).some((state) => state !== 'succeeded'))
    throw wrongState('must be succeeded. To retry dead jobs, use retryMany');
  // A repeated call must not take the jobs that were added since the backfill began.
  const beganAt = Number.parseInt(id.slice(0, TIME_CHARS).replace('-', ''), 16);
  const until = Math.min(beganAt, filter.until ? Date.parse(filter.until) : Infinity);
  const bounded: Filter = { ...filter, state: 'succeeded', until: new Date(until).toISOString() };
  const { all = [] } = await findMatching(context, bounded, { dry_run: true });
  if (all.length > MAX_MATCHING_JOBS)
    throw invalidRequest([
      {
        path: 'filter',
        message: `matches more than ${MAX_MATCHING_JOBS} jobs: use a narrower filter`,
      },
    ]);
  return all.toReversed();
}

/**
 * The ids of listeners' jobs have no order within a millisecond. The database sorts each page, so
 * we end a page between two milliseconds if we can.
 */
function takePage(ids: readonly string[], start: number): string[] {
  const page = ids.slice(start, start + MAX_RESOLVED_JOBS);
  const nextTime = ids[start + page.length]?.slice(0, TIME_CHARS);
  const whole = page.filter((id) => id.slice(0, TIME_CHARS) !== nextTime);
  return whole.length > 0 ? whole : page;
}
