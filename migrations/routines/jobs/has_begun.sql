-- Defines when a job counts as having begun. Until then, dropping it leaves nothing half done. So it may expire, a newer job
-- may replace it, and a cancel with unless_started ends it.

-- leasehold.has_begun: whether a job is running, or an attempt has left progress. Internal.
create or replace function leasehold.has_begun(r leasehold.job_state) returns boolean
language plpgsql
stable
as $$
begin
  return r.lane = leasehold.lane('leased') or r.fencing_token > 0 and leasehold.has_progress(r.job_id);
end
$$;

-- leasehold.has_progress: whether a job has work that its next attempt must continue: a finished step, a wait, or a step with a
-- check or an undo that may have taken effect. Any other step that only waits for its retry or for a limit does not count, just
-- as a plain job that waits for these has not begun. Internal.
create or replace function leasehold.has_progress(p_job_id uuid) returns boolean
language sql
stable
as $$
  select exists (
    select from leasehold.steps t
    where t.job_id = p_job_id
      and (t.state <> 'retrying' or (select true from leasehold.undos u where u.job_id = p_job_id and u.step = t.name limit 1))
  )
$$;
