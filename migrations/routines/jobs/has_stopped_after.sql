-- leasehold.has_stopped_after: whether a job died or was escalated after the time that a person
-- saw. The API shows times to the millisecond. False without a time. Internal.
create or replace function leasehold.has_stopped_after(d leasehold.job_state, p_seen timestamptz) returns boolean
language sql
stable
as $$
  select (date_trunc('milliseconds', d.stopped_at) > p_seen) is true
$$;
