-- Leases: how a worker gets a job, and how its attempt ends.
--
-- A lease is no row of its own. A claim moves the job's row in job_state to the lane "leased", and sets run_at to the end of the
-- lease. So an expired lease is simply a due job, and the next claim finds it in the same index as all others.
--
-- Each claim raises the job's fencing token. Every later call of the worker names job, owner and token, and changes nothing
-- unless all three match and the lease has not expired. So a worker that was too slow cannot overwrite the next one.
--
--   claim                            gives out leases. A repeat with the same claim id returns the same ones
--   heartbeat                        renews a lease, if the worker has made progress
--   complete, complete_batch         the job has succeeded
--   fail                             the job is retried with backoff, is dead, or needs a person
--   release, snooze, decline         the job is pending again, and the attempt does not count
--   escalate                         the worker asks for a person (people/)
--   reap                             ends expired leases in a queue from which no worker claims
--
-- Every report is safe to repeat: it finds its first outcome in the history. end_attempt.sql has the parts that reports share.
--
-- This file has the claim of plain work: the oldest due jobs of normal priority. Each special case stands apart:
--   lock_by_lane.sql    the loop that chooses one job after another, if the queue has more than plain work
--   priorities.sql      which lane goes first
--   expired_leases.sql  when an expired lease goes first, and which recovered jobs a worker may take
--   queues/limits.sql   concurrency and rate limits, and the app's maxConcurrency
--   jobs/expire.sql     jobs that are too late
--   jobs/cancel.sql     children whose ancestor was cancelled
--   claim_floors.sql    keeps claims fast while vacuum cannot clean the index. A healthy database never needs it

-- leasehold.claim: takes one or more due jobs of a queue, and gives the worker a lease on each.
--
--   p_queue            the name of one queue
--   p_owner            the worker, 1 to 200 characters; every later call for the lease names it
--   p_claim_id         a new UUID for each claim. A repeat returns the same leases, or no row if they are of another queue
--   p_lease_seconds    1 to 3600 (default: the queue's)
--   p_lease_at_most    1 to 3600: the time that the caller has left; no lease is longer
--   p_limit            1 to 100 jobs (default 1); fewer when their payloads fill the response (leasehold.response_limit)
--   p_seconds_per_job  0.001 to 3600 (default 1): run time per job. The lease must be long enough to run all jobs one after another
--   p_environment      the environment of the caller. Raises LH0E1 if the database belongs to another one (default: no check)
--   p_launch_id        the launch that has started this worker. It has arrived now: see leasehold.add_launches
--   p_recovered        which recovered jobs the caller can take: none, not_last (not on their last attempt) or any (default). See
--                      leasehold.may_take
--   p_worker_id        a UUID for a worker that runs one handler at a time. All its leases take one slot (default: one each)
--   p_max_concurrency  1 or more: how many slots the queues of p_served have together (default: no limit)
--   p_served           a JSON array with the queues that share these slots (default: all)
--   p_spare_only       true: take only slots that the due jobs of the other queues don't need
--   p_by_token         true: the worker is a caller of the API, so a queue with internal jobs is an error
--
-- Returns the jobs, or no row: nothing is due, the queue is paused, or a limit is reached. note comes from a person who sent
-- the job back. Raises LH001. An error of class 22, 23, 54, P0 or XX comes from the data of one job: call
-- leasehold.quarantine_broken, then claim again.
-- It reads, locks with skip locked, and writes. Locking and writing are two statements, because a single one could evaluate
-- its limit again and take too many rows.
-- Example: select * from leasehold.claim('emails', 'worker-7', gen_random_uuid());
create or replace function leasehold.claim(
  p_queue text,
  p_owner text,
  p_claim_id uuid,
  p_lease_seconds int default null,
  p_lease_at_most int default null,
  p_limit int default 1,
  p_seconds_per_job double precision default null,
  p_environment text default null,
  p_launch_id uuid default null,
  p_recovered text default null,
  p_worker_id uuid default null,
  p_max_concurrency int default null,
  p_served jsonb default null,
  p_spare_only boolean default null,
  p_by_token boolean default null
)
returns setof leasehold.claimed_job
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_generic_plan
set enable_seqscan = off
set jit = off
set enable_bitmapscan = off
set enable_hashjoin = off
set enable_mergejoin = off
as $$
#variable_conflict use_column
declare
  v_problem constant text := case
    when p_queue is null then 'queue: name the queue to claim from'
    when p_owner is null or char_length(p_owner) not between 1 and 200 then 'owner: give 1 to 200 characters'
    when p_claim_id is null then 'claim_id: give a new UUID for each claim'
    when p_lease_seconds not between 1 and 3600 then 'lease_seconds: must be between 1 and 3600'
    when p_lease_at_most not between 1 and 3600 then 'lease_at_most: must be between 1 and 3600'
    when p_limit is null or p_limit not between 1 and 100 then 'limit: must be between 1 and 100'
    when p_seconds_per_job not between 0.001 and 3600 then 'seconds_per_job: must be between 0.001 and 3600'
    when p_recovered not in ('none', 'not_last', 'any') then 'recovered: must be none, not_last or any'
    when p_max_concurrency < 1 then 'max_concurrency: must be 1 or more'
    when p_by_token is true and leasehold.is_internal_queue(p_queue, true) then 'queue: has internal jobs, which only the app may claim'
  end;
  -- A claim reads up to this many entries of the claim index per job, although vacuum keeps it clean.
  v_entries_per_job constant int := 4;
  -- Whether one of the oldest jobs is recovered and on its last attempt, or may have expired.
  v_needs_care boolean;
  v_now timestamptz;
  v_until timestamptz;
  v_deadline timestamptz;
  v_entries_before bigint;
  v_dead_entries bigint;
  v_unused text;
  v_slots int;
  -- Where the locked rows are, and since when they are due.
  v_ctids tid[];
  v_run_ats timestamptz[];
  q record;
  r record;
begin
  if v_problem is not null then
    raise exception using errcode = 'LH001', message = v_problem;
  end if;
  if p_environment is not null then
    v_unused := leasehold.check_environment(p_environment, true);
  end if;
  if p_launch_id is not null then
    delete from leasehold.launches l where l.id = p_launch_id;
  end if;
  -- Two calls with the same claim id run one after the other. "if" is cheaper than "perform", which runs a whole query.
  if not pg_try_advisory_xact_lock(uuid_hash_extended(p_claim_id, 0)) then
    perform pg_advisory_xact_lock(uuid_hash_extended(p_claim_id, 0));
  end if;
  if p_max_concurrency is not null then
    v_slots := leasehold.slots_left(p_queue, p_worker_id, p_max_concurrency, p_served, p_spare_only);
    if p_worker_id is null and v_slots > 0 then
      p_limit := least(p_limit, v_slots);
    end if;
  end if;
  v_now := clock_timestamp();
  v_entries_before := pg_stat_get_xact_tuples_returned('leasehold.job_state_claim'::regclass);

  -- 1. Read.
  select
    least(coalesce(p_lease_seconds, x.lease_seconds), x.timeout_seconds, p_lease_at_most) as lease_seconds,
    x.timeout_seconds,
    x.has_floors,
    x.key_mode,
    case
      when num_nonnulls(x.paused_at, x.concurrency, x.rate_limit_jobs, x.key_rate_limit_jobs) > 0 then null
      when x.has_floors then leasehold.plain_floor(p_queue, v_now)
      when not exists (
        -- With "lane = any (…)", Postgres 15 may read the whole queue.
        select from (select unnest(leasehold.lanes('leased', 'urgent', 'high', 'low'))) l (lane)
        cross join lateral (
          select from leasehold.job_state s where s.queue = p_queue and s.lane = l.lane and s.run_at <= v_now offset 0
        ) due
      ) then '-infinity'
    end as plain_from -- null: the queue has more than plain work
  into q
  from leasehold.queues x
  where x.name = p_queue;
  if not found and leasehold.create_noted_queues() then
    -- This transaction has added the first job itself.
    return query
    select job_id, queue, type, payload, payload_types, headers, schema_version, priority, fencing_token, attempt, max_attempts,
      lease_seconds, lease_expires_at, lease_remaining_ms, run_deadline_at, run_remaining_ms, created_at, ordering_key, manual_retries,
      note, recovered, origin, has_steps
    from leasehold.claim(p_queue, p_owner, p_claim_id, p_lease_seconds, p_lease_at_most, p_limit, p_seconds_per_job,
      null, null, p_recovered, p_worker_id, p_max_concurrency, p_served, p_spare_only);
    return;
  end if;

  -- With another condition beside the claim id, old statistics could make Postgres read every lease. This lookup is a
  -- separate statement, because that is up to a tenth faster with many clients.
  perform from leasehold.job_state s where s.claim_id = p_claim_id;
  if found then
    -- If the leases are of another queue, return nothing. A caller that tries several queues must not get a second job.
    return query
    select job_id, queue, type, payload, payload_types, headers, schema_version, priority, fencing_token, attempt, max_attempts,
      lease_seconds, lease_expires_at, lease_remaining_ms, run_deadline_at, run_remaining_ms, created_at, ordering_key, manual_retries,
      note, recovered, origin, has_steps
    from leasehold.claimed_leases(p_claim_id, p_owner, leasehold.lane('leased')) l where l.queue = p_queue;
    if found or exists (select from leasehold.claimed_leases(p_claim_id, p_owner, leasehold.lane('leased'))) then
      return;
    end if;
  end if;
  -- Only now, because a repeat gets its leases also if they have taken the last slot.
  if v_slots <= 0 then
    return;
  end if;

  if q.key_mode is not distinct from 'fair' and leasehold.check_left_tenants(p_queue, p_owner) then
    q.plain_from := null; -- jobs of any priority may have become due since step 1
  end if;

  -- 2. Lock, and 3. write. Locked rows keep their ctids. The clock is read again after the lock, which assigns a
  -- transaction id: floors rely on this order.
  if p_limit > 1 then
    p_limit := least(p_limit, greatest(1, floor(q.lease_seconds / coalesce(p_seconds_per_job, 1))));
  end if;
  if q.plain_from = '-infinity' and p_limit = 1 then
    -- The most frequent case has statements of its own. Without arrays and joins, a job costs 7 % less.
    select s.ctid as tid, s.job_id, s.run_at, s.fencing_token + 1 as token, s.attempt + 1 as attempt, s.manual_retries, s.note,
      s.lease_expiries, s.expires_at, s.is_linked, s.has_steps
    into r
    from leasehold.job_state s
    where s.queue = p_queue and s.lane = leasehold.lane('normal') and s.run_at <= v_now and leasehold.may_take(s, p_recovered)
    order by s.run_at
    limit 1
    for no key update skip locked;
    v_now := clock_timestamp();
    if r.expires_at <= v_now or r.is_linked is true and leasehold.is_cancel_pending() then
      v_needs_care := true;
    elsif found then
      v_until := v_now + q.lease_seconds * interval '1 second';
      v_deadline := v_now + q.timeout_seconds * interval '1 second';
      update leasehold.job_state s
      set lane = leasehold.lane('leased'), run_at = v_until, fencing_token = r.token, attempt = r.attempt, owner = p_owner,
        claim_id = p_claim_id, started_at = v_now, run_deadline_at = v_deadline, lease_seconds = q.lease_seconds,
        worker_id = p_worker_id
      where s.ctid = r.tid;
      insert into leasehold.job_events (job_id, at, since, run_at, fencing_token, attempt, type, actor)
      values (r.job_id, v_now, r.run_at, v_until, r.token, r.attempt, 'claimed', p_owner);
      return query
      select j.id, j.queue, j.type, j.payload, j.payload_types, j.headers, j.schema_version, 'normal', r.token, r.attempt, j.max_attempts,
        q.lease_seconds, v_until, q.lease_seconds * 1000::bigint, v_deadline, q.timeout_seconds * 1000::bigint, j.created_at,
        j.ordering_key, r.manual_retries, r.note, r.lease_expiries > 0, j.origin, r.has_steps is true
      from leasehold.jobs j
      where j.id = r.job_id;
    end if;
  elsif q.plain_from is not null then
    select array_agg(l.tid), array_agg(l.run_at),
      bool_or(l.attempts_left <= 1 or l.expires_at <= clock_timestamp() or l.is_linked is true and leasehold.is_cancel_pending())
    into v_ctids, v_run_ats, v_needs_care
    from (
      select s.*, sum(s.response_bytes) over (rows unbounded preceding) - s.response_bytes as bytes_before
      from (
        select s.ctid as tid, s.run_at, s.response_bytes, s.expires_at, s.is_linked,
          case when s.lease_expiries > 0 then s.max_attempts - s.attempt end as attempts_left
        from leasehold.job_state s
        where s.queue = p_queue and s.lane = leasehold.lane('normal') and s.run_at between q.plain_from and v_now
          and leasehold.may_take(s, p_recovered)
        order by s.run_at
        limit p_limit
        for no key update skip locked
      ) s
    ) l
    where l.bytes_before < leasehold.response_limit();
  elsif q.lease_seconds is null then
    -- Step 1 found no queue. If it exists by now, the next claim reads its settings and takes its jobs.
    perform leasehold.bury_orphans(p_queue, v_now, p_owner);
  end if;
  if v_needs_care or q.plain_from is null and q.lease_seconds is not null then
    select l.ctids, l.run_ats into v_ctids, v_run_ats from leasehold.lock_by_lane(p_queue, p_owner, p_limit, p_recovered) l;
  end if;
  if v_ctids is not null then
    return query
    -- The columns are named, because a call that has waited for a migration goes on with the helpers of the new release.
    select job_id, queue, type, payload, payload_types, headers, schema_version, priority, fencing_token, attempt, max_attempts,
      lease_seconds, lease_expires_at, lease_remaining_ms, run_deadline_at, run_remaining_ms, created_at, ordering_key, manual_retries,
      note, recovered, origin, has_steps
    from leasehold.start_leases(
      v_ctids, v_run_ats, leasehold.lane('leased'), p_owner, p_claim_id, q.lease_seconds, q.timeout_seconds, p_worker_id
    );
    if q.plain_from is distinct from '-infinity' or q.has_floors then
      perform leasehold.lower_lease_floor(p_queue, v_now, q.lease_seconds);
    end if;
  end if;

  -- 4. Refresh the floors if the queue has some, or if this claim has read many dead index entries.
  v_dead_entries := pg_stat_get_xact_tuples_returned('leasehold.job_state_claim'::regclass) - v_entries_before
    - v_entries_per_job * p_limit;
  if q.has_floors or v_dead_entries > leasehold.many_entries() then
    perform leasehold.refresh_old_floors(p_queue, v_dead_entries > leasehold.many_entries(), q.lease_seconds);
  end if;
end
$$;
comment on function leasehold.claim is 'roles: worker; front: by hand';

-- leasehold.claimed_leases: the leases that a claim has given out and that have not ended, for its repeat. Internal.
-- "lane + 0" keeps Postgres from reading every lease in the claim index.
create or replace function leasehold.claimed_leases(p_claim_id uuid, p_owner text, p_lane int)
returns setof leasehold.claimed_job
language sql
as $$
  select j.id, j.queue, j.type, j.payload, j.payload_types, j.headers, j.schema_version, leasehold.lane_priority(s.home_lane),
    s.fencing_token, s.attempt, s.max_attempts, s.lease_seconds, s.run_at,
    floor(extract(epoch from s.run_at - clock_timestamp()) * 1000)::bigint, s.run_deadline_at,
    floor(extract(epoch from s.run_deadline_at - clock_timestamp()) * 1000)::bigint, j.created_at, j.ordering_key, s.manual_retries,
    s.note, s.lease_expiries > 0, j.origin, s.has_steps is true
  from leasehold.job_state s
  join leasehold.jobs j on j.id = s.job_id
  where s.claim_id = p_claim_id and s.owner = p_owner and s.lane + 0 = p_lane and s.run_at > clock_timestamp()
$$;

-- leasehold.start_leases: gives a worker (p_lane leased) or a person (with_person) a lease on each of these rows, and returns
-- the jobs.
-- The caller has locked the rows, so they keep their ctids. Internal: claim and claim_as_person call it.
create or replace function leasehold.start_leases(
  p_ctids tid[],
  p_run_ats timestamptz[],
  p_lane int,
  p_owner text,
  p_claim_id uuid,
  p_lease_seconds int,
  p_run_seconds int,
  p_worker_id uuid default null
)
returns setof leasehold.claimed_job
language plpgsql
as $$
declare
  v_now constant timestamptz := clock_timestamp();
  v_until constant timestamptz := v_now + p_lease_seconds * interval '1 second';
  v_deadline constant timestamptz := v_now + p_run_seconds * interval '1 second';
  v_details constant jsonb := case p_lane when leasehold.lane('with_person')
    then jsonb_build_object('lane', 'human', 'lease_seconds', p_lease_seconds) end;
begin
  return query
  with taken as (
    update leasehold.job_state s
    set lane = p_lane, run_at = v_until, fencing_token = s.fencing_token + 1, attempt = s.attempt + 1, owner = p_owner,
      claim_id = p_claim_id, started_at = v_now, run_deadline_at = v_deadline, lease_seconds = p_lease_seconds,
      worker_id = p_worker_id
    from (select unnest(p_ctids), unnest(p_run_ats)) l (tid, run_at)
    where s.ctid = l.tid
    returning s.job_id, s.fencing_token, s.attempt, s.home_lane, s.manual_retries, s.note, s.lease_expiries, s.has_steps, l.run_at as since
  ),
  logged as (
    insert into leasehold.job_events (job_id, at, since, run_at, fencing_token, attempt, type, actor, details)
    select t.job_id, v_now, t.since, v_until, t.fencing_token, t.attempt, 'claimed', p_owner, v_details from taken t
  )
  select j.id, j.queue, j.type, j.payload, j.payload_types, j.headers, j.schema_version, leasehold.lane_priority(t.home_lane),
    t.fencing_token, t.attempt, j.max_attempts, p_lease_seconds, v_until, p_lease_seconds * 1000::bigint, v_deadline,
    p_run_seconds * 1000::bigint, j.created_at, j.ordering_key, t.manual_retries, t.note, t.lease_expiries > 0, j.origin,
    t.has_steps is true
  from taken t
  join leasehold.jobs j on j.id = t.job_id;
end
$$;
