-- This file defines when a job counts as having begun. Before that point, the job can be dropped without leaving work half done,
-- so it can expire, be replaced by a newer job, or be cancelled with unless_started.

-- leasehold.has_begun: returns true if a job is running, or if an earlier attempt made progress. Internal.
create or replace function leasehold.has_begun(r leasehold.job_state) returns boolean
language plpgsql
stable
as $$
begin
  return r.lane = leasehold.lane('leased') or r.fencing_token > 0 and leasehold.has_progress(r.job_id);
end
$$;

-- leasehold.has_progress: returns true if a job has partial work that its next attempt must continue. Any of these counts:
-- - a finished step
-- - a wait
-- - a step that may have taken effect, if it has a `check` or `undo` option
-- Any other step doesn't count if it is only waiting for a retry or a limit. A job without steps is treated the same way: waiting
-- for a retry or a limit isn't progress. Internal.
create or replace function leasehold.has_progress(p_job_id uuid) returns boolean
-- In SQL, planning a claim would open both tables on Postgres 15.
language plpgsql
stable
as $$
begin
  return exists (
    select from leasehold.steps t
    where t.job_id = p_job_id
      and (t.state <> 'retrying' or (select true from leasehold.undos u where u.job_id = p_job_id and u.step = t.name limit 1))
  );
end
$$;
