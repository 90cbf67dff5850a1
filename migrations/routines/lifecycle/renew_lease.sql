-- Only these two functions extend a lease. Both check its expiry again as they write, because the caller may have waited for
-- another lock since it locked the job. If the lease expired meanwhile, a claim may have given its slot to another job.

-- leasehold.renew_lease: extends a lease until p_lease_seconds after p_now, and returns the updated row. If p_lease_seconds is
-- null, the original lease duration is used. The lease is never shortened or extended past the run deadline. Returns null if the
-- lease has expired. Internal.
create or replace function leasehold.renew_lease(r leasehold.job_state, p_now timestamptz, p_lease_seconds int, p_step bigint, p_progress text)
returns leasehold.job_state
language plpgsql
as $$
begin
  update leasehold.job_state s
  set run_at = least(
      greatest(s.run_at, p_now + make_interval(secs => coalesce(p_lease_seconds, s.lease_seconds))),
      s.run_deadline_at
    ),
    heartbeat_step = greatest(s.heartbeat_step, p_step),
    progress = coalesce(p_progress, s.progress)
  where s.job_id = r.job_id and s.run_at > clock_timestamp()
  returning s.* into r;
  return r;
end
$$;

-- leasehold.record_progress: resets a running job's attempt count and retry deadline when the job finishes a step or starts a
-- wait. Returns the updated job_state row. Internal.
--   p_rows, p_bytes  as in leasehold.add_step_usage, which would cost a second update
create or replace function leasehold.record_progress(r leasehold.job_state, p_now timestamptz, p_rows int, p_bytes int)
returns leasehold.job_state
language plpgsql
as $$
declare
  v_lease constant interval := make_interval(secs => r.lease_seconds);
begin
  update leasehold.job_state s
  set attempt = 1,
    has_steps = true,
    step_rows = s.step_rows + p_rows,
    step_bytes = s.step_bytes + p_bytes,
    unknown_failures = 0,
    refusals = null,
    lease_expiries = 0,
    retry_until = p_now + leasehold.retry_for(r.job_id),
    -- If a newer job has asked to replace this one, drop that request, because a job that has made progress can't be replaced.
    replace_requested_by = null,
    -- Only renew the lease once a third of it has elapsed. Its expiry is stored in run_at, and changing that column writes to
    -- every index.
    run_at = case when s.run_at < p_now + v_lease * 2 / 3 and s.run_at > clock_timestamp()
      then least(p_now + v_lease, s.run_deadline_at) else s.run_at end
  where s.job_id = r.job_id
  returning s.* into r;
  return r;
end
$$;

-- leasehold.add_step_usage: raises the bounds of a job's steps, if it keeps them (see
-- leasehold.find_room). Call it when you add rows to leasehold.steps, or store a result. Internal.
create or replace function leasehold.add_step_usage(p_job_id uuid, p_rows int, p_bytes int) returns void
language plpgsql
as $$
begin
  update leasehold.job_state s
  set step_rows = s.step_rows + p_rows, step_bytes = s.step_bytes + p_bytes
  where s.job_id = p_job_id and s.step_rows is not null and p_rows + p_bytes > 0;
end
$$;

-- leasehold.set_step_usage: sets those bounds to what the caller has just counted. Returns the
-- updated job_state row. Internal.
create or replace function leasehold.set_step_usage(r leasehold.job_state, p_rows bigint, p_bytes bigint) returns leasehold.job_state
language plpgsql
as $$
begin
  update leasehold.job_state s set step_rows = p_rows, step_bytes = p_bytes where s.job_id = r.job_id returning s.* into r;
  return r;
end
$$;
