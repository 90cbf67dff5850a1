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
-- claim_floors.sql keeps claims fast while vacuum cannot clean the index. A healthy database never needs it.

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
--   p_recovered        which recovered jobs the caller can take: none, not_last (not on their last attempt) or any (default)
--
-- A job is recovered if a lease of it has expired since its last step. It may be the job that kills its process, so a recovered
-- job on its last attempt must not share a process with another recovered job. One claim never returns such a pair. A worker
-- that claims while it has jobs passes none while it has a recovered job on its last attempt, and not_last while it has others.
--
-- Returns the jobs, or no row: nothing is due, the queue is paused, or a limit is reached. note
-- comes from a person who sent the job back. Raises LH001. An error of class 22, 23, 54, P0 or XX comes from the data of one
-- job: call leasehold.quarantine_broken, then claim again.
-- It reads, locks with skip locked, and writes. Locking and writing are two statements, because a single one could evaluate
-- its limit again and take too many rows. Usually only jobs of normal priority are due, and
-- the claim takes the oldest. leasehold.lock_by_lane chooses in all other cases.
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
  p_recovered text default null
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
  end;
  -- The caller can take a recovered job that has this many attempts left. No job has more than 100.
  v_needed constant int := case p_recovered when 'none' then 101 when 'not_last' then 2 else 0 end;
  -- Whether one of the oldest jobs is recovered and on its last attempt, or may have expired.
  v_needs_care boolean;
  v_now timestamptz;
  v_until timestamptz;
  v_deadline timestamptz;
  v_walked bigint;
  v_floors_at timestamptz;
  v_unused text;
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
  v_now := clock_timestamp();
  v_walked := pg_stat_get_xact_tuples_returned('leasehold.job_state_claim'::regclass);

  -- 1. Read.
  select
    least(coalesce(p_lease_seconds, x.lease_seconds), x.timeout_seconds, p_lease_at_most) as lease_seconds,
    x.timeout_seconds,
    x.has_floors,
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

  -- With another condition beside the claim id, old statistics could make Postgres read every lease. This lookup is a
  -- separate statement, because that is up to a tenth faster with many clients.
  perform from leasehold.job_state s where s.claim_id = p_claim_id;
  if found then
    -- If the leases are of another queue, return nothing. A caller that tries several queues must not get a second job.
    return query select * from leasehold.claimed_leases(p_claim_id, p_owner, leasehold.lane('leased')) l where l.queue = p_queue;
    if found or exists (select from leasehold.claimed_leases(p_claim_id, p_owner, leasehold.lane('leased'))) then
      return;
    end if;
  end if;

  -- 2. Lock, and 3. write. Locked rows keep their ctids. The clock is read again after the lock, which assigns a
  -- transaction id: floors rely on this order.
  if p_limit > 1 then
    p_limit := least(p_limit, greatest(1, floor(q.lease_seconds / coalesce(p_seconds_per_job, 1))));
  end if;
  if q.plain_from = '-infinity' and p_limit = 1 then
    -- The most frequent case has statements of its own. Without arrays and joins, a job costs 7 % less.
    select s.ctid as tid, s.job_id, s.run_at, s.fencing_token + 1 as token, s.attempt + 1 as attempt, s.manual_retries, s.note,
      s.lease_expiries, s.expires_at
    into r
    from leasehold.job_state s
    where s.queue = p_queue and s.lane = leasehold.lane('normal') and s.run_at <= v_now
      and (s.lease_expiries = 0 or s.max_attempts - s.attempt >= v_needed)
    order by s.run_at
    limit 1
    for no key update skip locked;
    v_now := clock_timestamp();
    if r.expires_at <= v_now then
      v_needs_care := true;
    elsif found then
      v_until := v_now + q.lease_seconds * interval '1 second';
      v_deadline := v_now + q.timeout_seconds * interval '1 second';
      update leasehold.job_state s
      set lane = leasehold.lane('leased'), run_at = v_until, fencing_token = r.token, attempt = r.attempt, owner = p_owner,
        claim_id = p_claim_id, started_at = v_now, run_deadline_at = v_deadline, lease_seconds = q.lease_seconds
      where s.ctid = r.tid;
      insert into leasehold.job_events (job_id, at, since, run_at, fencing_token, attempt, type, actor)
      values (r.job_id, v_now, r.run_at, v_until, r.token, r.attempt, 'claimed', p_owner);
      return query
      select j.id, j.queue, j.type, j.payload, j.payload_types, j.headers, j.schema_version, 'normal', r.token, r.attempt, j.max_attempts,
        q.lease_seconds, v_until, q.lease_seconds * 1000::bigint, v_deadline, q.timeout_seconds * 1000::bigint, j.created_at,
        j.ordering_key, r.manual_retries, r.note, r.lease_expiries > 0
      from leasehold.jobs j
      where j.id = r.job_id;
    end if;
  elsif q.plain_from is not null then
    select array_agg(l.tid), array_agg(l.run_at), bool_or(l.attempts_left <= 1 or l.expires_at <= clock_timestamp())
    into v_ctids, v_run_ats, v_needs_care
    from (
      select s.*, sum(s.response_bytes) over (rows unbounded preceding) - s.response_bytes as bytes_before
      from (
        select s.ctid as tid, s.run_at, s.response_bytes, s.expires_at,
          case when s.lease_expiries > 0 then s.max_attempts - s.attempt end as attempts_left
        from leasehold.job_state s
        where s.queue = p_queue and s.lane = leasehold.lane('normal') and s.run_at between q.plain_from and v_now
          and (s.lease_expiries = 0 or s.max_attempts - s.attempt >= v_needed)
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
    select l.ctids, l.run_ats into v_ctids, v_run_ats from leasehold.lock_by_lane(p_queue, p_owner, p_limit, v_needed) l;
  end if;
  if v_ctids is not null then
    return query
    select * from leasehold.start_leases(
      v_ctids, v_run_ats, leasehold.lane('leased'), p_owner, p_claim_id, q.lease_seconds, q.timeout_seconds
    );
    if q.plain_from is distinct from '-infinity' or q.has_floors then
      -- If the new leases end before the lease floor, copy the newest row with a lower one: see leasehold.running_leases.
      v_until := v_now + q.lease_seconds * interval '1 second';
      insert into leasehold.claim_floors
        (queue, at, floors, next_xid, suspects, full_at, full_entries, lease_seconds, lease_floor, early_leases)
      select n.queue, n.at, n.floors, n.next_xid, n.suspects, n.full_at, n.full_entries, least(n.lease_seconds, q.lease_seconds),
        v_until, n.early_leases
      from (select f.* from leasehold.claim_floors f where f.queue = p_queue order by f.id desc limit 1) n
      where n.lease_floor > v_until;
    end if;
  end if;

  -- 4. Refresh the floors if the queue has some, or if this claim has read many dead index entries.
  v_walked := pg_stat_get_xact_tuples_returned('leasehold.job_state_claim'::regclass) - v_walked - 4 * p_limit;
  if q.has_floors or v_walked > 200 then
    v_now := clock_timestamp();
    v_floors_at := (select u.at from leasehold.usable_floors(p_queue, v_now) u);
    if v_floors_at is null
      or v_walked > 200 and v_floors_at < v_now - interval '100 milliseconds'
      or v_floors_at not between v_now - interval '500 milliseconds' and v_now
    then
      perform leasehold.refresh_claim_floors(p_queue, false, q.lease_seconds);
    end if;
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
    s.note, s.lease_expiries > 0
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
  p_run_seconds int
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
      claim_id = p_claim_id, started_at = v_now, run_deadline_at = v_deadline, lease_seconds = p_lease_seconds
    from (select unnest(p_ctids), unnest(p_run_ats)) l (tid, run_at)
    where s.ctid = l.tid
    returning s.job_id, s.fencing_token, s.attempt, s.home_lane, s.manual_retries, s.note, s.lease_expiries, l.run_at as since
  ),
  logged as (
    insert into leasehold.job_events (job_id, at, since, run_at, fencing_token, attempt, type, actor, details)
    select t.job_id, v_now, t.since, v_until, t.fencing_token, t.attempt, 'claimed', p_owner, v_details from taken t
  )
  select j.id, j.queue, j.type, j.payload, j.payload_types, j.headers, j.schema_version, leasehold.lane_priority(t.home_lane),
    t.fencing_token, t.attempt, j.max_attempts, p_lease_seconds, v_until, p_lease_seconds * 1000::bigint, v_deadline,
    p_run_seconds * 1000::bigint, j.created_at, j.ordering_key, t.manual_retries, t.note, t.lease_expiries > 0
  from taken t
  join leasehold.jobs j on j.id = t.job_id;
end
$$;

-- leasehold.lock_by_lane: chooses and locks the jobs of a claim, if the queue has more than plain work: other priorities,
-- recovered jobs, limits or a pause. Returns where their rows are and since when they are due, or nulls. The
-- caller must claim all of them, because their starts count towards rate limits. Internal: claim calls it.
--
--   p_needed  a recovered job needs this many attempts left: 0, 2, or 101 for none. Each one that is taken raises the number
--
-- Expired leases are due jobs in the lane "leased". Only every second claim, on average, takes them before fresh jobs of their
-- priority, so that they cannot hold those up. Some cannot be claimed: the job is dead, escalated, cancelled, waits for a
-- retry, or is quarantined. The claim ends at most eight of these per job. Leases whose ordering key another transaction has
-- locked do not count, so that they cannot hide the jobs behind them. The search ends after 300 jobs.
-- Jobs that are too late (leasehold.is_late) end here: up to 1,000 per claim, or 100 with ordering keys, which need locks.
-- Each lane is read from its claim floor on (leasehold.refresh_claim_floors). Before the result "nothing due", this function
-- checks that no job was committed below the floors.
create or replace function leasehold.lock_by_lane(
  p_queue text,
  p_actor text,
  p_limit int,
  p_needed int,
  out ctids tid[],
  out run_ats timestamptz[]
)
language plpgsql
as $$
declare
  v_none constant timestamptz[] := '{-infinity,-infinity,-infinity,-infinity,-infinity}';
  v_expired_first constant boolean := random() < 0.5;
  v_now timestamptz := clock_timestamp();
  v_floors leasehold.claim_floors;
  v_from timestamptz[];
  v_next record;
  v_found record;
  v_ctid tid;
  v_verdict text;
  v_taken uuid[] := '{}';
  -- Jobs that this call has taken or skipped.
  v_seen uuid[] := '{}';
  v_bytes int := 0;
  -- A job that resumes after a wait does not count towards rate limits again.
  v_starts int := 0;
  v_rejected int := 0;
  v_reaped int := 0;
  v_late int := 0;
  v_first_expiry timestamptz;
  v_chooses boolean := true;
  v_met_leases boolean := false;
  v_searched_again boolean := false;
  q leasehold.queues;
  r leasehold.job_state;
begin
  select * into q from leasehold.queues where name = p_queue;
  if not found or q.paused_at is not null then
    return;
  elsif q.concurrency is not null or q.rate_limit_jobs is not null then
    p_limit := least(p_limit, leasehold.starts_left(q));
    v_now := clock_timestamp(); -- claims of a limited queue wait for each other
  end if;
  if q.has_floors then
    select u.* into v_floors from leasehold.usable_floors(p_queue, v_now) u;
  end if;
  v_from := coalesce(v_floors.floors, v_none);

  while cardinality(v_taken) < p_limit and v_bytes < leasehold.response_limit() and v_rejected <= 50 and v_late < 1000 loop
    if v_chooses then
      v_next := leasehold.choose_lane(p_queue, v_now, v_from);
      v_chooses := false;
    end if;
    r := null;
    if v_next.has_expired and p_needed <= 2 and v_reaped < 8 * (cardinality(v_taken) + 1) and cardinality(v_seen) < 300 then
      r := leasehold.next_expired_lease(p_queue, v_from[1], v_now, v_seen, p_needed = 2, v_next.lane, v_next.since, v_expired_first);
      v_next.has_expired := r.job_id is not null;
    end if;

    if r.job_id is not null then
      v_met_leases := true;
      v_verdict := leasehold.reap_or_quarantine(r, p_actor);
      if v_verdict = 'busy' then
        v_seen := v_seen || r.job_id;
      elsif v_verdict <> 'claim' then
        v_reaped := v_reaped + 1;
      end if;
      continue when v_verdict <> 'claim';
      r.lease_expiries := 1;
      r.waits_for := null; -- a start after a crash is no resume
    elsif v_next.lane is null then
      if v_reaped > 0 and not v_searched_again then
        -- Ending expired leases may have made other jobs due. Search again, but only once.
        v_searched_again := true;
      elsif v_taken = '{}' and exists (
        select 1 from unnest(v_floors.suspects) u (xid) where pg_visible_in_snapshot(u.xid, leasehold.log_snapshot())
      ) then
        -- Nothing is due above the floors. But a suspect has ended, and may have committed a job below them.
        perform leasehold.refresh_claim_floors(p_queue, true);
        select u.* into v_floors from leasehold.usable_floors(p_queue, clock_timestamp()) u where u.id > v_floors.id;
        v_floors.suspects := null; -- just checked
      else
        exit;
      end if;
      v_from := coalesce(v_floors.floors, v_none);
      v_now := clock_timestamp();
      v_chooses := true;
      continue;
    else
      select s.ctid as tid, s as state into v_found
      from leasehold.job_state s
      where s.queue = p_queue and s.lane = v_next.lane and s.run_at >= v_next.since and s.run_at <= v_next.until
        and s.job_id <> all (v_seen) and (s.lease_expiries = 0 or s.max_attempts - s.attempt >= p_needed)
      order by s.run_at
      limit 1
      for no key update skip locked;
      if not found then
        v_from[v_next.lane + 1] := v_next.until + interval '1 microsecond';
        v_chooses := true;
        continue;
      end if;
      r := v_found.state;
      v_ctid := v_found.tid;
      v_next.since := r.run_at;
    end if;

    if r.expires_at is not null and leasehold.is_late(r, clock_timestamp()) then
      v_late := v_late + case when r.ordering_key is null then 1 else 10 end;
      if not leasehold.expire(r) then
        v_seen := v_seen || r.job_id;
      elsif r.ordering_key is not null then
        -- The next job of the key is due now.
        v_now := clock_timestamp();
        v_chooses := true;
      end if;
      continue;
    end if;
    v_seen := v_seen || r.job_id;
    if q.key_rate_limit_jobs is not null and r.waits_for is null and not leasehold.take_key_start(q, r, clock_timestamp()) then
      v_rejected := v_rejected + 1;
      continue;
    end if;
    if r.lease_expiries > 0 then
      p_needed := case when r.max_attempts - r.attempt > 1 then 2 else 101 end;
    end if;
    v_taken := v_taken || r.job_id;
    v_first_expiry := least(v_first_expiry, r.expires_at);
    v_starts := v_starts + (r.waits_for is null)::int;
    v_bytes := v_bytes + r.response_bytes;
    ctids := ctids || v_ctid;
    run_ats := run_ats || r.run_at;
  end loop;

  if v_met_leases and ctids is not null then
    -- Ending a lease has moved its row, and maybe that of the job that replaces it.
    ctids := array(select (select s.ctid from leasehold.job_state s where s.job_id = t.id) from unnest(v_taken) t (id));
  end if;
  if v_first_expiry <= clock_timestamp() then
    -- Ending another job may have waited for a lock. Leave the jobs that have become late meanwhile to the next claim.
    select array_agg(l.tid), array_agg(l.run_at) into ctids, run_ats
    from unnest(ctids, run_ats, v_taken) l (tid, run_at, id)
    where not (select leasehold.is_late(s, clock_timestamp()) from leasehold.job_state s where s.job_id = l.id);
  end if;
  if q.rate_limit_jobs is not null then
    insert into leasehold.rate_starts (queue, at) select p_queue, clock_timestamp() from generate_series(1, v_starts);
  end if;
end
$$;

-- leasehold.starts_left: how many jobs of a queue may start now under its concurrency and rate limits; null: no limit.
-- For a queue with a limit it takes a lock, so that two claims cannot both take the last slot. It counts running jobs
-- and recent starts, only up to the limit. A queue without limits costs nothing. Internal.
-- Raises LH001 at other isolation levels than read committed, whose count would miss the claims that it has waited for.
create or replace function leasehold.starts_left(q leasehold.queues)
returns int
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_now timestamptz;
  v_left int;
  v_floors leasehold.claim_floors;
begin
  if q.concurrency is null and q.rate_limit_jobs is null then
    return null;
  end if;
  if current_setting('transaction_isolation') <> 'read committed' then
    raise exception using errcode = 'LH001', message = 'queue: a claim from a queue with a limit needs the isolation level read committed';
  end if;
  perform pg_advisory_xact_lock(leasehold.key_lock_id('limits', q.name, ''));
  v_now := clock_timestamp();
  if q.concurrency is not null then
    if q.has_floors then
      select f.* into v_floors from leasehold.usable_floors(q.name, v_now) f;
    end if;
    select q.concurrency - count(*)
    into v_left
    from (
      select 1
      from leasehold.running_leases(q.name, v_now, v_floors) s
      where s.claim_id is not null -- without one, the job was quarantined and does not run
      limit q.concurrency
    ) live;
  end if;
  if q.rate_limit_jobs is not null then
    select least(v_left, q.rate_limit_jobs - count(*))
    into v_left
    from (
      select 1
      from leasehold.rate_starts s
      where s.queue = q.name and s.key = '' and s.at > v_now - make_interval(secs => q.rate_limit_per_ms / 1000.0)
      limit q.rate_limit_jobs
    ) recent;
  end if;
  return v_left;
end
$$;

-- leasehold.choose_lane: the lane whose pending jobs go first, or null. Its jobs from "since" to "until" go before those of all
-- other lanes. has_expired says whether a lease has expired. Internal: lock_by_lane calls it.
-- Each priority class is worth five minutes of waiting, so old work overtakes fresh urgent work.
--
--   p_from  where to start in each lane, like the claim floors
create or replace function leasehold.choose_lane(
  p_queue text,
  p_now timestamptz,
  p_from timestamptz[],
  out lane smallint,
  out since timestamptz,
  out until timestamptz,
  out has_expired boolean
)
language plpgsql
as $$
declare
  v_ageing constant interval := interval '5 minutes';
  v_best timestamptz := 'infinity';
  v_second timestamptz := 'infinity';
  v_rank timestamptz;
  v_heads constant timestamptz[] := array[
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('leased') and s.run_at >= p_from[1] and s.run_at <= p_now
        order by s.run_at limit 1),
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('urgent') and s.run_at >= p_from[2] and s.run_at <= p_now
        order by s.run_at limit 1),
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('high') and s.run_at >= p_from[3] and s.run_at <= p_now
        order by s.run_at limit 1),
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('normal') and s.run_at >= p_from[4] and s.run_at <= p_now
        order by s.run_at limit 1),
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('low') and s.run_at >= p_from[5] and s.run_at <= p_now order by s.run_at limit 1)
  ];
begin
  for i in leasehold.lane('urgent') .. leasehold.lane('low') loop
    v_rank := v_heads[i + 1] - (leasehold.lane('low') - i) * v_ageing;
    if v_rank < v_best then
      v_second := v_best;
      v_best := v_rank;
      lane := i;
    elsif v_rank < v_second then
      v_second := v_rank;
    end if;
  end loop;
  until := least(p_now, v_second + (leasehold.lane('low') - lane) * v_ageing);
  has_expired := v_heads[1] is not null;
  since := v_heads[lane + 1];
end
$$;

-- leasehold.next_expired_lease: locks and returns the next expired lease, or null if the pending jobs go first.
-- Internal: lock_by_lane calls it, and only when a lease has expired.
-- Expired leases keep their priority. Among themselves, each class is worth five minutes of waiting, as for pending jobs.
-- They go before pending jobs of a lower class, and overtake those of a higher class after five minutes per class.
--
--   p_from           no lease of the queue ended before this time
--   p_seen           jobs to skip
--   p_skips_last     whether to skip jobs that have exactly one attempt left
--   p_lane, p_since  the next pending job; null: there is none
--   p_expired_first  whether expired leases of its class go before it
--
-- Leases of normal priority are not in job_state_lease_priority. The search for them steps over expired leases of low priority.
create or replace function leasehold.next_expired_lease(
  p_queue text,
  p_from timestamptz,
  p_now timestamptz,
  p_seen uuid[],
  p_skips_last boolean,
  p_lane smallint,
  p_since timestamptz,
  p_expired_first boolean
)
returns leasehold.job_state
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_ageing constant interval := interval '5 minutes';
  -- Per class: the leases that ended until then go before the pending job.
  v_until timestamptz[] := array_fill(p_now, array[4]);
  v_other record;
  r leasehold.job_state;
begin
  for i in coalesce(p_lane + p_expired_first::int, leasehold.lane('low') + 1) .. leasehold.lane('low') loop
    v_until[i] := case when i = p_lane then '-infinity' else p_since - (i - p_lane) * v_ageing end;
  end loop;
  -- The other classes in the order of their ranks. Before each of them, and after the last, come the normal leases.
  for v_other in
    select c.lane, head.run_at + (c.lane - leasehold.lane('normal')) * v_ageing as rank
    from unnest(leasehold.lanes('urgent', 'high', 'low')) c (lane)
    cross join lateral (
      select s.run_at
      from leasehold.job_state s
      where s.queue = p_queue and s.lane + 0 = leasehold.lane('leased') and s.home_lane <> leasehold.lane('normal') and s.home_lane = c.lane
        and s.run_at between p_from and v_until[c.lane]
      order by s.run_at
      limit 1
    ) head
    union all
    select null, 'infinity'
    order by rank
  loop
    select s.* into r
    from leasehold.job_state s
    where s.queue = p_queue and s.lane = leasehold.lane('leased') and s.home_lane = leasehold.lane('normal')
      and s.run_at between p_from and least(v_until[3], v_other.rank)
      and s.job_id <> all (p_seen) and not (p_skips_last and s.attempt + 1 = s.max_attempts)
    order by s.run_at
    limit 1
    for no key update skip locked;
    exit when found or v_other.lane is null;
    select s.* into r
    from leasehold.job_state s
    where s.queue = p_queue and s.lane + 0 = leasehold.lane('leased') and s.home_lane <> leasehold.lane('normal')
      and s.home_lane = v_other.lane
      and s.run_at between p_from and v_until[v_other.lane]
      and s.job_id <> all (p_seen) and not (p_skips_last and s.attempt + 1 = s.max_attempts)
    order by s.run_at
    limit 1
    for no key update skip locked;
    exit when found;
  end loop;
  return r;
end
$$;

-- leasehold.take_key_start: checks the rate limit of the job's ordering key before the job starts. The caller has
-- locked the row. Internal: lock_by_lane calls it.
-- Returns true when the job may start, and records the start. Returns false when the limit is reached, and moves the
-- job to the time when the key may start again. Two claims cannot both take the last start: if another claim is
-- checking the same key, this one returns false and leaves the job as it is.
create or replace function leasehold.take_key_start(q leasehold.queues, r leasehold.job_state, p_now timestamptz)
returns boolean
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_start timestamptz := p_now;
  v_free boolean;
begin
  if q.key_rate_limit_jobs is null or r.ordering_key is null then
    return true;
  end if;
  -- Try the lock instead of waiting for it: a claim of many jobs may already have the locks of other keys, and could
  -- deadlock.
  v_free := pg_try_advisory_xact_lock(leasehold.key_lock_id('key_starts', r.queue, r.ordering_key));
  if v_free then
    v_start := leasehold.key_start_at(q, r.ordering_key, p_now);
  end if;
  if v_start > p_now then
    update leasehold.job_state s set run_at = greatest(v_start, clock_timestamp()) where s.job_id = r.job_id;
  end if;
  if v_start > p_now or not v_free then
    return false;
  end if;
  insert into leasehold.rate_starts (queue, key, at) values (r.queue, r.ordering_key, p_now);
  return true;
end
$$;
