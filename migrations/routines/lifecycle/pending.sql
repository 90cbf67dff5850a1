-- These functions change a job's due time, priority or queue between attempts, and block or unblock it. In a fair-share queue,
-- each tenant has a limited number of slots, which go to its earliest jobs. So changing a due time also reassigns the tenant's
-- slots at commit (see queues/fair_share.sql).

-- leasehold.bring_forward: moves a job's due time up to p_run_at when its wait ends early. If the job is already due sooner, it
-- keeps that time. This also stores r.retry_until. Internal.
create or replace function leasehold.bring_forward(r leasehold.job_state, p_run_at timestamptz) returns void
language plpgsql
as $$
begin
  update leasehold.job_state s set run_at = least(s.run_at, p_run_at), retry_until = r.retry_until where s.job_id = r.job_id;
  -- In a fair-share queue, a tenant's slots go to its earliest jobs. If this job is waiting for a slot ("parked"), it may now
  -- qualify for one, so reassign the slots.
  if r.lane = leasehold.lane('parked') then
    perform leasehold.share_places_at_commit(r.queue, r.ordering_key);
  end if;
end
$$;

-- leasehold.reschedule: applies a manual change to a job's due time (p_run_at) or priority (p_lane), and returns the updated row.
-- A null argument leaves that value unchanged. Postponing a job pushes back its expiry and retry deadline by the same amount.
-- Internal.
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

-- leasehold.hold_for_limit: marks new jobs as waiting for a shared limit. Their run_at is infinity until the limit lets them
-- start. Internal.
--   p_has_turn  true if the limit has room for the jobs right away, in which case they keep their due time
create or replace function leasehold.hold_for_limit(p_job_ids uuid[], p_has_turn boolean) returns void
language plpgsql
as $$
begin
  update leasehold.job_state s set run_at = case when p_has_turn then s.run_at else 'infinity' end, waits_for = leasehold.limit_wait()
  where s.job_id = any (p_job_ids);
end
$$;

-- leasehold.try_moves: blocks or unblocks pending jobs (according to p_lanes), and sets their due times. The three arrays have one
-- element per job. Returns the ids of the jobs that it skipped, because another transaction has locked the row, or has changed it
-- since the caller read it.
-- The caller must get its transaction id before reading the clock for p_run_ats. Otherwise claims could start their index scans
-- after that time, and miss the job (see leasehold.claim_watermarks). Internal.
create or replace function leasehold.try_moves(p_jobs leasehold.job_state[], p_lanes int[], p_run_ats timestamptz[]) returns uuid[]
language plpgsql
as $$
declare
  v_ctids tid[];
  v_skipped uuid[];
begin
  select array_agg(l.tid), array_agg((j.r).job_id) filter (where l.tid is null) into v_ctids, v_skipped
  from (select unnest(p_jobs)) j (r)
  left join lateral (
    select case when (s.queue, s.lane, s.home_lane, s.run_at) = ((j.r).queue, (j.r).lane, (j.r).home_lane, (j.r).run_at) then s.ctid end
    from leasehold.job_state s
    where s.job_id = (j.r).job_id
    for no key update skip locked
  ) l (tid) on true;
  update leasehold.job_state s set lane = m.lane, run_at = m.run_at
  from (select unnest(v_ctids), unnest(p_lanes), unnest(p_run_ats)) m (tid, lane, run_at)
  where s.ctid = m.tid;
  return coalesce(v_skipped, '{}');
end
$$;

-- leasehold.try_move: calls leasehold.try_moves for one job, and returns true if the job has moved. Internal.
create or replace function leasehold.try_move(r leasehold.job_state, p_lane int, p_run_at timestamptz) returns boolean
language sql
as $$
  select leasehold.try_moves(array[r], array[p_lane], array[p_run_at]) = '{}'
$$;

-- leasehold.change_queue: moves a job to the queue p_to and sets its dedup key to p_dedup_key. Internal.
create or replace function leasehold.change_queue(r leasehold.job_state, p_to text, p_dedup_key text) returns void
language plpgsql
as $$
begin
  update leasehold.job_state s
  set queue = p_to,
    dedup_key = p_dedup_key,
    lane = case
      when r.ordering_key is null or r.lane not between leasehold.lane('urgent') and leasehold.lane('low') then r.lane
      -- A job with an ordering key has to wait for that key again in the new queue, unless the job has already begun and the new
      -- queue is ordered. In a fair-share queue, even a job that has begun must wait, because each queue counts a tenant's slots
      -- separately.
      when leasehold.has_begun(r) and (select q.key_mode from leasehold.queues q where q.name = p_to) = 'ordered' then r.lane
      else leasehold.lane('parked')
    end,
    -- If the due time is in the past, set it to now. Claims in the new queue may skip older due times that they have already
    -- scanned, so they could otherwise miss the job.
    run_at = case when r.stop_reason is null then greatest(r.run_at, clock_timestamp()) else r.run_at end
  where s.job_id = r.job_id;
end
$$;

-- leasehold.quarantine_job: postpones a live job that can't be processed, and records the reason with leasehold.quarantine. If
-- the job has an expired lease, its owner is set to 'quarantined' so that the old worker's reports are rejected. The claim id is
-- cleared so that the job doesn't count towards the queue's concurrency limit. The caller must hold the row lock. Internal.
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
