-- leasehold.retry_budget: for how long a job may be retried after it has made progress. Internal.
create or replace function leasehold.retry_budget(p_job_id uuid) returns interval
language sql
stable
as $$
  select make_interval(secs => coalesce(j.retry_budget_seconds, q.retry_budget_seconds, 604800))
  from leasehold.jobs j
  left join leasehold.queues q on q.name = j.queue
  where j.id = p_job_id
$$;
