-- leasehold.job_end: how a job has ended for good; no row if it has not. Reads the history of the job from its end, so
-- that a long history costs nothing. Internal.
create or replace function leasehold.job_end(p_job_id uuid) returns setof leasehold.finished_jobs
language sql
stable
as $$
  select *
  from leasehold.finished_jobs f
  where f.job_id = p_job_id and not exists (select from leasehold.job_state s where s.job_id = p_job_id)
  order by f.event_id desc
  limit 1
$$;
