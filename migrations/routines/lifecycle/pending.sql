-- The moves of a job between two attempts: to another due time, lane or queue. With fair share, a tenant's slots depend on the due
-- times of its jobs, so the commit reassigns them after a due time changes (queues/fair_share.sql).

-- leasehold.bring_forward: makes a job due at p_run_at because its wait ended early, unless it is already due sooner. It also stores
-- the retry_until of r. Internal.
create or replace function leasehold.bring_forward(r leasehold.job_state, p_run_at timestamptz) returns void
language plpgsql
as $$
begin
  update leasehold.job_state s set run_at = least(s.run_at, p_run_at), retry_until = r.retry_until where s.job_id = r.job_id;
  -- A job that isn't parked already has its place.
  if r.lane = leasehold.lane('parked') then
    perform leasehold.share_places_at_commit(r.queue, r.ordering_key);
  end if;
end
$$;

-- leasehold.reschedule: gives a job the due time or the priority lane that a person has chosen; null leaves either as it is.
-- Postponing a job moves its expiry and its retry time by the same amount. Returns the row. Internal: edit_pending calls it.
create or replace function leasehold.reschedule(r leasehold.job_state, p_run_at timestamptz, p_lane smallint) returns leasehold.job_state
language plpgsql
as $$
begin
  update leasehold.job_state s
  set home_lane = coalesce(p_lane, s.home_lane),
    lane = case when s.lane = leasehold.lane('parked') then s.lane else coalesce(p_lane, s.lane) end,
    run_at = greatest(coalesce(p_run_at, s.run_at), clock_timestamp()),
    waits_for = nullif(s.waits_for, leasehold.limit_wait()),
    fingerprint = case when p_run_at is null then s.fingerprint end,
    error = case when p_run_at is null then s.error end,
    expires_at = s.expires_at + greatest(interval '0', coalesce(p_run_at, s.run_at) - s.run_at),
    retry_until = s.retry_until + greatest(interval '0', coalesce(p_run_at, s.run_at) - s.run_at)
  where s.job_id = r.job_id
  returning s.* into r;
  perform leasehold.share_places_at_commit(r.queue, r.ordering_key);
  return r;
end
$$;

-- leasehold.hold_for_limit: new jobs have joined a wait list, so they have no due time until their turn. Internal: join_wait_lists
-- calls it.
--   p_has_turn  they have got their turn at once, so they stay due
create or replace function leasehold.hold_for_limit(p_job_ids uuid[], p_has_turn boolean) returns void
language plpgsql
as $$
begin
  update leasehold.job_state s set run_at = case when p_has_turn then s.run_at else 'infinity' end, waits_for = leasehold.limit_wait()
  where s.job_id = any (p_job_ids);
end
$$;

-- leasehold.try_move: parks or unparks a pending job, with this due time, and returns true. Returns false if another transaction has
-- locked its row, or has changed it since the caller has read r. The caller reads the clock before this lock, so its
-- transaction must have an id already: low watermarks rely on that order. Internal.
create or replace function leasehold.try_move(r leasehold.job_state, p_lane int, p_run_at timestamptz) returns boolean
language plpgsql
as $$
declare
  v_row leasehold.job_state;
begin
  select s.* into v_row from leasehold.job_state s where s.job_id = r.job_id for no key update skip locked;
  if (v_row.queue, v_row.lane, v_row.home_lane, v_row.run_at) is distinct from (r.queue, r.lane, r.home_lane, r.run_at) then
    return false;
  end if;
  update leasehold.job_state s set lane = p_lane, run_at = p_run_at where s.job_id = r.job_id;
  return true;
end
$$;

-- leasehold.change_queue: puts a job into the queue p_to, where it has p_dedup_key. Internal: move_job calls it.
create or replace function leasehold.change_queue(r leasehold.job_state, p_to text, p_dedup_key text) returns void
language plpgsql
as $$
begin
  update leasehold.job_state s
  set queue = p_to,
    dedup_key = p_dedup_key,
    lane = case
      when r.ordering_key is null or r.lane not between leasehold.lane('urgent') and leasehold.lane('low') then r.lane
      -- A job that has begun keeps its turn in an ordering key. Fair scheduling counts per queue, so there it must wait again.
      when leasehold.has_begun(r) and (select q.key_mode from leasehold.queues q where q.name = p_to) = 'ordered' then r.lane
      else leasehold.lane('parked')
    end,
    -- Claims don't look below the low watermark of the new queue, and a time in the past could lie there.
    run_at = case when r.stop_reason is null then greatest(r.run_at, clock_timestamp()) else r.run_at end
  where s.job_id = r.job_id;
end
$$;

-- leasehold.quarantine_job: postpones a live job that cannot be processed, and records why (leasehold.quarantine). The
-- caller has locked its row. Internal.
-- If the job has an expired lease, its owner becomes 'quarantined', so that the old worker cannot report on it. Without a
-- claim id, the job does not count towards the concurrency limit of the queue.
create or replace function leasehold.quarantine_job(p_job_id uuid, p_queue text, p_sqlstate text, p_message text)
returns timestamptz
language plpgsql
as $$
declare
  v_retry_at timestamptz := leasehold.quarantine('job', p_job_id::text, p_queue, p_sqlstate, p_message);
  v_key text;
begin
  update leasehold.job_state s
  set run_at = v_retry_at,
    claim_id = null,
    owner = case when s.lane = any (leasehold.lanes('leased', 'with_person')) then 'quarantined' end
  where s.job_id = p_job_id
  returning s.ordering_key into v_key;
  perform leasehold.share_places_at_commit(p_queue, v_key);
  return v_retry_at;
end
$$;
