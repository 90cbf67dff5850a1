-- leasehold.matching_dead_jobs: ids of dead jobs that match a filter, oldest first, at most p_limit. A null matches
-- every job. Takes no locks, because retry and discard check each job again. Used for dry runs and for retrying or
-- discarding many jobs.
-- Example: select * from leasehold.matching_dead_jobs('emails', null, 'attempts_used_up', null, null, 1001);
create or replace function leasehold.matching_dead_jobs(
  p_queue text,
  p_type text,
  p_reason text,
  p_from timestamptz,
  p_until timestamptz,
  p_limit int
)
returns table (job_id uuid)
language sql
stable
security definer
set search_path = pg_catalog, pg_temp
as $$
  select d.job_id
  from leasehold.dead_jobs d
  join leasehold.jobs j on j.id = d.job_id
  where d.lane = 8
    and (p_queue is null or d.queue = p_queue)
    and (p_type is null or j.type = p_type)
    and (p_reason is null or d.reason = p_reason)
    and (p_from is null or d.dead_at >= p_from)
    and (p_until is null or d.dead_at < p_until)
  order by d.dead_at, d.job_id
  limit least(greatest(p_limit, 0), 1001)
$$;
