/**
 * Creates backlogs for Leasehold with plain SQL. It writes the same rows as the routines, and is faster.
 */
import type { BenchDatabase } from './bench-database.ts';

/** Rows per statement, to keep the transactions short. */
const ROWS_PER_STATEMENT = 100_000;

/** Adds jobs without keys. They are due one microsecond apart, starting now. */
export async function fillDue(
  database: BenchDatabase,
  queue: string,
  count: number,
): Promise<void> {
  await database.pool.query(
    'insert into leasehold.queues (name) values ($1) on conflict do nothing',
    [queue],
  );
  for (let left = count; left > 0; left -= ROWS_PER_STATEMENT) {
    await database.pool.query(
      `with start as materialized (select clock_timestamp() as at),
       ids as materialized (
         select leasehold.new_job_id() as id, start.at + i * interval '1 microsecond' as run_at
         from start, generate_series(1, $2::int) i
       ),
       added as (
         insert into leasehold.jobs (id, queue, type, payload, home_lane, max_attempts, run_at, created_at, created_by)
         select id, $1, 'bench', '{}', 3, 5, run_at, clock_timestamp(), 'bench' from ids
       ),
       -- Without these rows, later events would all go to the end of their index, which is cheaper than in real use.
       logged as (insert into leasehold.job_events (job_id, type, actor) select id, 'created', 'bench' from ids)
       insert into leasehold.job_state (job_id, run_at, max_attempts, lane, home_lane, queue)
       select id, run_at, 5, 3, 3, $1 from ids`,
      [queue, Math.min(left, ROWS_PER_STATEMENT)],
    );
  }
}

/** Marks due jobs as completed. Leaves the same rows as a claim and a completion. */
export async function finishDue(
  database: BenchDatabase,
  queue: string,
  count: number,
): Promise<void> {
  for (let left = count; left > 0; left -= ROWS_PER_STATEMENT) {
    await database.pool.query(
      `with chosen as materialized (
         select job_id from leasehold.job_state where queue = $1 and lane = 3 order by run_at limit $2
       ),
       gone as (
         delete from leasehold.job_state s using chosen where s.job_id = chosen.job_id returning s.job_id
       )
       insert into leasehold.job_events (job_id, since, fencing_token, attempt, type, actor, next_state)
       select job_id, now(), 1, 1, e.type, 'bench', e.next_state
       from gone, (values ('claimed', null), ('completed', 'succeeded')) e (type, next_state)
       order by job_id, e.type`,
      [queue, Math.min(left, ROWS_PER_STATEMENT)],
    );
  }
}
