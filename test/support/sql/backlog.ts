import type pg from 'pg';

/**
 * Adds `count` due jobs to a queue by plain inserts. The rows are the same as from enqueue, but this is faster. The
 * due times are one microsecond apart, and begin `age` ago.
 */
export async function fillQueue(
  pool: pg.Pool,
  queue: string,
  count: number,
  age = '1 minute',
): Promise<void> {
  await pool.query('insert into leasehold.queues (name) values ($1) on conflict do nothing', [
    queue,
  ]);
  await pool.query(
    `with ids as materialized (
       select leasehold.new_job_id() as id, clock_timestamp() - $3::interval + i * interval '1 microsecond' as run_at
       from generate_series(1, $2::int) i
     ),
     added as (
       insert into leasehold.jobs (id, queue, type, payload, home_lane, max_attempts, run_at, created_at, created_by)
       select id, $1, 'plan.row', '{}', 3, 5, run_at, run_at, 'test' from ids
     )
     insert into leasehold.job_state (job_id, run_at, max_attempts, lane, home_lane, queue)
     select id, run_at, 5, 3, 3, $1 from ids`,
    [queue, count, age],
  );
}
