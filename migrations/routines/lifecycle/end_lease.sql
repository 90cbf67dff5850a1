-- The life of a job: this folder has the transitions of its row in job_state. ARCHITECTURE.md draws them.
--
--   store_jobs.sql    a new job is pending, or parked behind another job of its key
--   pending.sql       between attempts, it gets another due time, lane or queue
--   start_leases.sql  a worker or a person takes it
--   renew_lease.sql   heartbeats and steps keep the lease
--   end_lease.sql     the attempt ends, and the job is pending again or comes to an end
--   end_job.sql       it has succeeded, was cancelled, is dead or needs a person. A person can reopen the last two
--   marks.sql         what it must remember until its end, such as a cancel
--
-- The other subjects decide what should happen, and these functions carry it out. Take a failure as an example: leasehold.fail checks
-- its arguments, locks the row, and chooses between a retry and death. It passes the row to end_lease, which applies the rules that
-- hold for every attempt: a cancel wins, the history gets one event, and the lease is gone. For a death, bury then adds the onDead job,
-- and tells the parents and keys. A crash takes the same path from end_lease on, so a rule that is added here applies to both.
--
-- No role can call these functions. They check no arguments and no rights, and the caller has locked the row, except for try_move.
-- test/repo/sql-graph.test.ts lists what they may call, and the few other functions that write job_state, such as the fast paths.

-- leasehold.end_lease: ends the attempt of a worker or a person, whatever the cause: a report, a wait, or the expiry of the lease.
-- It writes the event, and moves the job. Returns p_state, or cancelled, because a cancel overrules the caller. Internal.
--
--   r          the locked row, with the caller's changes. For pending, see leasehold.due_again. For dead and escalated, set stop_reason
--   p_type     the type of the event, such as completed, failed or released
--   p_state    succeeded, pending, dead or escalated. Callers outside see pending through leasehold.state_after
--   p_details  for readers of the event log. If p_actor is given, "owner" must name the holder
--   p_step     the step that has thrown p_error, for its fingerprint
--   p_actor    who ends the lease, if its holder doesn't
create or replace function leasehold.end_lease(
  r leasehold.job_state,
  p_type text,
  p_state text,
  p_details jsonb default null,
  p_error jsonb default null,
  p_step text default null,
  p_now timestamptz default clock_timestamp(),
  p_actor text default null,
  p_run_ms int default null,
  p_result jsonb default null,
  p_result_types jsonb default null,
  p_result_problem text default null
)
returns text
language plpgsql
as $$
declare
  v_is_person constant boolean := r.lane = leasehold.lane('with_person');
  v_actor constant text := coalesce(p_actor, r.owner);
  -- The lease's holder already checked jobs_to_cancel when it locked the lease.
  c constant leasehold.job_state := case when p_actor is null then r else leasehold.take_cancel(r) end;
  e leasehold.job_events;
begin
  -- A replacement sets only cancel_requested_by. It prevents a retry, but lets a success stand.
  if c.cancel_requested_at is not null or c.cancel_requested_by is not null and p_state <> 'succeeded' then
    p_state := 'cancelled';
  end if;

  if p_state = 'pending' then
    e.run_at := r.run_at;
  elsif p_state = 'succeeded' then
    e.result := p_result;
    e.result_types := p_result_types;
    e.result_problem := left(p_result_problem, 200);
  end if;
  if p_type in ('failed', 'released', 'snoozed') then
    p_details := p_details || jsonb_build_object(case p_type when 'failed' then 'retry_at' else 'run_at' end, leasehold.iso(e.run_at));
  end if;
  if v_is_person then
    p_details := coalesce(p_details, '{}') || '{"lane": "human"}';
  end if;
  if p_error is not null then
    e.fingerprint := leasehold.error_fingerprint(p_error, p_step);
  end if;
  insert into leasehold.job_events
    (job_id, at, since, run_at, fencing_token, attempt, type, actor, next_state, details, error, fingerprint, run_ms,
      result, result_types, result_problem)
  values (r.job_id, p_now, r.started_at, e.run_at, r.fencing_token, r.attempt, p_type, v_actor, p_state, p_details, p_error, e.fingerprint,
    p_run_ms, e.result, e.result_types, e.result_problem);

  if p_state = 'cancelled' then
    perform leasehold.end_cancelled(c, c.cancel_requested_by, c.cancel_reason, p_result, p_result_problem, p_result_types);
  elsif p_state = 'succeeded' then
    perform leasehold.end_succeeded(r, p_result, p_result_types);
  elsif p_state = 'pending' and v_is_person then
    perform leasehold.reopen(r, v_actor);
  elsif p_state <> 'pending' and not v_is_person then
    perform leasehold.bury(r, p_now, v_actor, r.stop_reason, p_error, p_state, p_step);
  else
    -- Only a worker's failure or crash counts as an attempt. A step may allow more attempts than its job, so stay below max_attempts.
    if p_type in ('failed', 'lease_expired') and not v_is_person then
      r.attempt := least(r.attempt, r.max_attempts - 1);
      r.fingerprint := coalesce(e.fingerprint, p_error ->> 'code');
    else
      r.attempt := r.attempt - 1;
    end if;
    perform leasehold.requeue(r);
  end if;
  return p_state;
end
$$;

-- leasehold.due_again: prepares the row of a job for leasehold.end_lease, so that it is due at p_run_at. A claim leaves the marks
-- of the last wait or backoff in the row, so they are cleared here. Internal.
create or replace function leasehold.due_again(r leasehold.job_state, p_run_at timestamptz, p_waits_for text default null)
returns leasehold.job_state
language plpgsql
immutable
as $$
begin
  r.run_at := p_run_at;
  r.waits_for := p_waits_for;
  r.is_resuming := null;
  r.fingerprint := null;
  r.error := null;
  return r;
end
$$;

-- leasehold.requeue: returns a job to the lane from which it was claimed, with the due time, counters and marks of r. A job
-- with an ordering key keeps its position, so the later jobs of the key still wait for it. With fair share, it frees its tenant's
-- slot unless it is due at once. With a fingerprint, the job is shown as retrying until it is due. Internal: end_lease calls it.
create or replace function leasehold.requeue(r leasehold.job_state) returns void
language plpgsql
as $$
begin
  r.run_at := coalesce(r.stopped_at, r.run_at); -- the job of a person gets its old position back
  update leasehold.job_state s
  set lane = case s.lane when leasehold.lane('with_person') then leasehold.lane('escalated') else s.home_lane end,
    (run_at, retry_until) = (r.run_at, r.retry_until),
    (attempt, unknown_failures, lease_expiries, snoozes, releases) = (r.attempt, r.unknown_failures, r.lease_expiries, r.snoozes, r.releases),
    (waits_for, is_resuming, keeps_branch, fingerprint, error) = (r.waits_for, r.is_resuming, r.keeps_branch, r.fingerprint, r.error),
    (owner, claim_id, started_at, run_deadline_at, lease_seconds, step, progress) = (null, null, null, null, null, 0, null)
  where s.job_id = r.job_id;
  if r.run_at > clock_timestamp() then
    perform leasehold.share_places_at_commit(r.queue, r.ordering_key);
  end if;
  perform leasehold.drop_unfinished_streams(r.job_id);
end
$$;
