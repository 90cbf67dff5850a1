/** The dispatcher's statements: one reads what is due, and one does the work that commits have deferred to it. */
import { LeaseholdError } from '../lib/errors.ts';
import type { Sql } from '../lib/ports.ts';
import type { DueQueue, PollFacts } from './platform.ts';

interface DueQuery {
  /** At most this many queues. */
  readonly limit: number;
  /** Counts at most this many due jobs per queue. */
  readonly perQueue: number;
  /** The queues for which the caller has handlers; default: all. */
  readonly served?: readonly string[];
  /** The environment of the app. A database of another one throws `environment_mismatch`. Default: no check. */
  readonly environment?: string | undefined;
  /** Whether to read when events of the outbox are due. */
  readonly withOutbox?: boolean;
}

/** The columns that have failed, by the names of their SQL functions. Their values are missing. */
type Failures = { readonly failed: { task: string; sql_state: string | undefined }[] };

export interface Poll extends PollFacts, Failures {
  /** When the next job or schedule falls due, apart from what is due now. */
  readonly next_at: Date | null;
  /** When the database finished the poll that it began at `now`. */
  readonly ended_at: Date;
  readonly has_deferred_work?: boolean;
}

const OUTBOX_COLUMNS = [
  '(select leasehold.outbox_next_due()) as outbox_at',
  '(select leasehold.outbox_claims()) as outbox_claims',
];

/** Reads the queues with work, and when more work is due, from one snapshot. It changes no job. */
export async function readPoll(sql: Sql, input: DueQuery): Promise<Poll> {
  const { limit, perQueue, served, environment = null } = input;
  const optional = [
    '(select leasehold.has_deferred_work()) as has_deferred_work',
    '(select leasehold.log_end()) as log_end',
    'exists (select from leasehold.due_schedules(1)) as is_schedule_due',
    '(select leasehold.refresh_idle_watermarks()) as refreshed',
    ...(input.withOutbox ? OUTBOX_COLUMNS : []),
  ];
  const rows = await selectWith<DueQueue | { queue: null }>(sql, optional, (columns) =>
    sql.query(
      `select ${['d.*', ...columns].join(', ')},
         (select leasehold.next_wake($3::jsonb)) as next_at, statement_timestamp() as now,
         (select leasehold.check_environment($4::text, true) where $4::text is not null),
         clock_timestamp() as ended_at
       from (values (1)) one
       left join leasehold.due_queues($1::int, $2::int, $3::jsonb) d on true`,
      [limit, perQueue, served ? JSON.stringify(served) : null, environment],
    ),
  );
  // Each row has the other columns too. Without due work, there is one row whose queue is null.
  return { ...(rows[0] as unknown as Poll), queues: rows.filter((row) => row.queue !== null) };
}

type Deferred = {
  /** The queues of the jobs that it has made due. */
  readonly woken?: readonly string[] | null;
  /** How many jobs it has cancelled. Their `onCancel` jobs and parents may be due. */
  readonly cancelled?: number;
  /** The same for jobs and leases that have expired. */
  readonly expired?: number;
  /** How many wait lists of limits it advanced. */
  readonly promoted?: number;
  /** The queues for which `leasehold.free_keys` must be called. That takes locks, so each needs a transaction of its own. */
  readonly keys_to_free?: readonly string[] | null;
};

/** Does one page of what `leasehold.has_deferred_work` lists. */
export async function runDeferredWork(sql: Sql): Promise<Deferred & Failures> {
  const parts = [
    '(select leasehold.queues_to_free()) as keys_to_free',
    '(select c.count from leasehold.continue_cancel() c) as cancelled',
    '(select leasehold.expire_jobs()) as expired',
    '(select leasehold.promote_waiting()) as promoted',
    // Last, so that the undos and parents of the jobs that have just ended need no further pass.
    '(select leasehold.wake_parents()) as woken',
  ];
  const select = (columns: string[]) => sql.query(`select ${[...columns, 1].join(', ')}`, []);
  return (await selectWith<Deferred>(sql, parts, select))[0];
}

/** Runs a query with optional columns. If Postgres rejects that, each column runs on its own, so that a broken one stops no job. */
async function selectWith<Row extends object>(
  sql: Sql,
  columns: string[],
  query: (columns: string[]) => Promise<readonly Row[]>,
): Promise<[Row & Failures, ...Row[]]> {
  const more: Failures = { failed: [] };
  const [first, ...rest] = await query(columns).catch(async (error: unknown) => {
    if (getRejection(error) === undefined) throw error;
    const rows = await query([]);
    for (const column of columns) {
      const task = String(/(?<=leasehold\.)\w+/.exec(column));
      await sql.query(`select ${column}`, []).then(
        ([row]) => Object.assign(more, row),
        (failure: unknown) => more.failed.push({ task, sql_state: getRejection(failure) }),
      );
    }
    return rows;
  });
  return [{ ...(first as Row), ...more }, ...rest];
}

/** The SQLSTATE with which Postgres has rejected a statement. Undefined for an outage, in which more statements are useless. */
function getRejection(error: unknown): string | undefined {
  const state = error instanceof LeaseholdError ? error.sqlState : undefined;
  return /^(?:08|53|57P)/.test(state ?? '') ? undefined : state;
}
