-- leasehold.renew_lease: extends a lease to p_lease_seconds after p_now, or by its own length, and returns the row. It never shortens
-- the lease, and never extends it beyond the run deadline. Internal: heartbeat calls it.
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
    step = greatest(s.step, p_step),
    progress = coalesce(p_progress, s.progress)
  where s.job_id = r.job_id
  returning s.* into r;
  return r;
end
$$;

-- leasehold.record_progress: a running job has finished a step or opened a wait, so it gets its attempts and its retry time back.
-- Returns the row. Internal: write_step calls it.
create or replace function leasehold.record_progress(r leasehold.job_state, p_now timestamptz) returns leasehold.job_state
language plpgsql
as $$
declare
  v_lease constant interval := make_interval(secs => r.lease_seconds);
begin
  update leasehold.job_state s
  set attempt = 1,
    has_steps = true,
    unknown_failures = 0,
    lease_expiries = 0,
    retry_until = p_now + leasehold.retry_for(r.job_id),
    -- Only a job without progress may be replaced, so drop a pending replacement, but keep a real cancel.
    cancel_requested_by = case when s.cancel_requested_at is not null then s.cancel_requested_by end,
    -- A new run_at writes to every index, so renew the lease only when a third of it is over.
    run_at = case when s.run_at < p_now + v_lease * 2 / 3 then least(p_now + v_lease, s.run_deadline_at) else s.run_at end
  where s.job_id = r.job_id
  returning s.* into r;
  return r;
end
$$;
