-- leasehold.claim: takes one or more due jobs of a queue, and gives the worker a lease on each.
--
--   p_queue            the name of one queue
--   p_owner            the worker, 1 to 200 characters; every later call for the lease names it
--   p_claim_id         a new UUID for each claim. A repeat returns the same leases, or no row if they are of another queue
--   p_lease_seconds    1 to 3600 (default: the queue's)
--   p_lease_at_most    1 to 3600: the time that the caller has left; no lease is longer
--   p_limit            1 to 100 jobs (default 1); fewer when their payloads fill the answer (leasehold.answer_limit)
--   p_seconds_per_job  1 to 3600 (default 1): run time per job. The lease must be long enough to run all jobs in turn
--
-- Returns the jobs, or no row: nothing is due, the queue is paused or waits after failed pushes, or a limit is reached. note
-- comes from a person who sent the job back. Raises LH001. An error of class 22, 23, 54, P0 or XX comes from the data of one
-- job: call leasehold.set_aside_broken, then claim again.
-- One short transaction finds a job, locks it with skip locked and marks it as leased. Finding and updating are two
-- statements, because a single one could evaluate its limit again and take two rows. An empty claim of a queue without limits
-- writes nothing.
-- Order: the first jobs of the lanes are compared by due_at, less five minutes per priority class. So old work overtakes fresh
-- urgent work. Expired leases are due jobs in lane 0. Only every second claim, on average, takes them first, so that they
-- cannot hold up fresh work. Those without attempts left become dead or escalated, at most eight per claimed job.
-- Each lane is read from its claim floor on (leasehold.refresh_claim_floors). Before the answer "nothing due", the claim
-- checks that no job was committed below the floors.
-- Example: select * from leasehold.claim('emails', 'worker-7', gen_random_uuid());
-- Postgres cannot add a column to the result of a function, so the old function is renamed. Running calls finish in it.
do $$ begin
  if pg_get_function_result(to_regprocedure('leasehold.claim(text, text, uuid, int, int, int, int)')) not like '%, note text)' then
    alter function leasehold.claim(text, text, uuid, int, int, int, int) rename to retired_claim;
  end if;
end $$;
create or replace function leasehold.claim(
  p_queue text,
  p_owner text,
  p_claim_id uuid,
  p_lease_seconds int default null,
  p_lease_at_most int default null,
  p_limit int default 1,
  p_seconds_per_job double precision default null
)
returns table (
  job_id uuid,
  queue text,
  type text,
  payload jsonb,
  headers jsonb,
  schema_version int,
  priority text,
  fencing_token bigint,
  attempt int,
  max_attempts int,
  lease_seconds int,
  lease_expires_at timestamptz,
  lease_remaining_ms bigint,
  run_deadline_at timestamptz,
  run_remaining_ms bigint,
  created_at timestamptz,
  ordering_key text,
  redrives int,
  note text
)
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_generic_plan
set enable_seqscan = off
set jit = off
set enable_bitmapscan = off
as $$
#variable_conflict use_column
declare
  v_none constant timestamptz[] := array_fill('-infinity'::timestamptz, array[5]);
  v_ageing constant interval := interval '5 minutes';
  v_crashed_first boolean := random() < 0.5;
  v_now timestamptz;
  v_settled int := 0;
  v_peek boolean := true;
  v_looked_again boolean := false;
  v_limit int := p_limit;
  v_lane smallint;
  v_rank timestamptz;
  v_lease_seconds int;
  v_problem text;
  -- Due jobs that this call has skipped, and how many of them because their ordering key has reached its rate limit.
  v_busy uuid[] := '{}';
  v_refused int := 0;
  v_taken leasehold.job_state[] := '{}';
  v_more boolean[] := '{}';
  v_bytes int := 0;
  v_taken_due_at timestamptz;
  v_found record;
  -- Per lane, from 0 to 4: the floor, the due time of the first row, and that of the second row.
  f timestamptz[];
  h timestamptz[];
  n timestamptz[];
  v_floors leasehold.claim_floors;
  v_floors_before bigint;
  v_walked bigint;
  q leasehold.queues;
  r leasehold.job_state;
begin
  v_problem := case
    when p_queue is null then 'queue: name the queue to claim from'
    when p_owner is null or char_length(p_owner) not between 1 and 200 then 'owner: give 1 to 200 characters'
    when p_claim_id is null then 'claim_id: give a new UUID for each claim'
    when p_lease_seconds not between 1 and 3600 then 'lease_seconds: must be between 1 and 3600'
    when p_lease_at_most not between 1 and 3600 then 'lease_at_most: must be between 1 and 3600'
    when p_limit is null or p_limit not between 1 and 100 then 'limit: must be between 1 and 100'
    when p_seconds_per_job not between 0.001 and 3600 then 'seconds_per_job: must be between 0.001 and 3600'
  end;
  if v_problem is not null then
    raise exception using errcode = 'LH001', message = v_problem;
  end if;

  -- Two calls with the same claim id run one after the other.
  perform pg_advisory_xact_lock(hashtextextended('leasehold.claim:' || p_claim_id::text, 0));
  v_now := clock_timestamp();

  -- With another condition here, old statistics could make Postgres read every lease in the claim index.
  for r in
    select s.* from leasehold.job_state s where s.claim_id = p_claim_id
  loop
    if r.queue = p_queue and r.owner = p_owner and r.due_at > v_now then
      v_taken := v_taken || r;
      v_more := v_more || leasehold.has_due(p_queue, v_now);
    elsif r.owner = p_owner and r.lane = 0 and r.due_at > v_now then
      -- This claim id has a job in another queue. A caller that tries several queues must not get a second job.
      return;
    end if;
  end loop;

  if cardinality(v_taken) = 0 then
    select * into q from leasehold.queues where name = p_queue;
    if q.name is null then
      -- The queue was deleted. Jobs cannot run without its settings, so they become dead and a person decides.
      perform leasehold.bury_orphans(p_queue, v_now, p_owner);
      return;
    end if;
    if q.paused_at is not null or q.push_resume_at > v_now then
      return;
    end if;
    v_lease_seconds := least(coalesce(p_lease_seconds, q.lease_seconds), q.max_run_seconds, p_lease_at_most);
    v_limit := least(v_limit, greatest(1, floor(v_lease_seconds / coalesce(p_seconds_per_job, 1))));
    if q.concurrency_limit is not null or q.rate_limit is not null then
      v_limit := least(v_limit, leasehold.starts_left(q));
    end if;
    -- Claims of a limited queue wait for each other, so read the clock again.
    v_now := clock_timestamp();
    select u.* into v_floors from leasehold.usable_floors(p_queue, v_now) u;
    f := coalesce(v_floors.floors, v_none);
    v_walked := pg_stat_get_xact_tuples_returned('leasehold.job_state_claim'::regclass);
  else
    v_limit := 0;
  end if;

  while cardinality(v_taken) < v_limit and v_bytes < leasehold.answer_limit() loop
    r := null;
    if v_peek then
      select
        array[l0.head, l1.head, l2.head, l3.head, l4.head],
        array[l0.next, l1.next, l2.next, l3.next, l4.next]
      into h, n
      from (select min(p.due_at), case when count(*) = 2 then max(p.due_at) end from (select s.due_at from leasehold.job_state s
        where s.queue = p_queue and s.lane = 0 and s.due_at >= f[1] and s.due_at <= v_now order by s.due_at limit 2) p) l0 (head, next)
      cross join (select min(p.due_at), case when count(*) = 2 then max(p.due_at) end from (select s.due_at from leasehold.job_state s
        where s.queue = p_queue and s.lane = 1 and s.due_at >= f[2] and s.due_at <= v_now order by s.due_at limit 2) p) l1 (head, next)
      cross join (select min(p.due_at), case when count(*) = 2 then max(p.due_at) end from (select s.due_at from leasehold.job_state s
        where s.queue = p_queue and s.lane = 2 and s.due_at >= f[3] and s.due_at <= v_now order by s.due_at limit 2) p) l2 (head, next)
      cross join (select min(p.due_at), case when count(*) = 2 then max(p.due_at) end from (select s.due_at from leasehold.job_state s
        where s.queue = p_queue and s.lane = 3 and s.due_at >= f[4] and s.due_at <= v_now order by s.due_at limit 2) p) l3 (head, next)
      cross join (select min(p.due_at), case when count(*) = 2 then max(p.due_at) end from (select s.due_at from leasehold.job_state s
        where s.queue = p_queue and s.lane = 4 and s.due_at >= f[5] and s.due_at <= v_now order by s.due_at limit 2) p) l4 (head, next);
      v_peek := false;
    end if;
    loop
      v_lane := null;
      v_rank := 'infinity';
      for i in 1 .. 4 loop
        if h[i + 1] - (4 - i) * v_ageing < v_rank then
          v_lane := i;
          v_rank := h[i + 1] - (4 - i) * v_ageing;
        end if;
      end loop;
      if h[1] is not null and (v_crashed_first or v_lane is null) then
        v_lane := 0;
      end if;
      exit when v_lane is null;

      if v_lane = 0 then
        select * into v_found from leasehold.next_expired_lease(p_queue, p_owner, h[1], v_now, v_busy);
        v_busy := v_found.busy;
        v_settled := v_settled + v_found.settled;
      else
        select s.ctid as place, s as state into v_found
        from leasehold.job_state s
        where s.queue = p_queue and s.lane = v_lane and s.due_at >= h[v_lane + 1] and s.due_at <= v_now
          and s.job_id <> all (v_busy)
        order by s.due_at
        limit 1
        for no key update skip locked;
      end if;
      r := v_found.state;
      v_now := clock_timestamp(); -- after the lock, which assigned a transaction id: floors rely on this order
      exit when r.job_id is not null;
      -- Other claims have locked all due rows of this lane, or no expired lease could be claimed.
      h[v_lane + 1] := null;
    end loop;
    if r.job_id is null then
      if v_settled > 0 and not v_looked_again then
        -- Ending expired leases may have made other jobs due. Look again, but only once.
        v_looked_again := true;
        v_settled := 0;
      elsif cardinality(v_taken) = 0 and exists (
        select 1 from unnest(v_floors.suspects) u (xid) where pg_visible_in_snapshot(u.xid, pg_current_snapshot())
      ) then
        -- Nothing is due above the floors. But a suspect has ended, and may have committed a job below them.
        perform leasehold.refresh_claim_floors(p_queue, true);
        v_floors_before := v_floors.id;
        select u.* into v_floors from leasehold.usable_floors(p_queue, clock_timestamp()) u where u.id > v_floors_before;
        v_floors.suspects := null; -- just checked
        f := coalesce(v_floors.floors, v_none);
      else
        exit;
      end if;
      v_peek := true;
      v_now := clock_timestamp();
      continue;
    end if;

    if q.key_rate_limit is not null and r.ordering_key is not null and not leasehold.take_key_start(q, r, v_now) then
      -- Its ordering key has reached its rate limit.
      exit when v_refused >= 50;
      v_refused := v_refused + 1;
      v_busy := v_busy || r.job_id;
      continue;
    end if;

    v_taken_due_at := r.due_at;
    update leasehold.job_state s
    set lane = 0,
      due_at = v_now + make_interval(secs => v_lease_seconds),
      fencing_token = s.fencing_token + 1,
      attempt = s.attempt + 1,
      owner = p_owner,
      claim_id = p_claim_id,
      started_at = v_now,
      run_deadline_at = v_now + make_interval(secs => q.max_run_seconds),
      lease_seconds = v_lease_seconds,
      lease_expiries = s.lease_expiries + (v_lane = 0)::int,
      step = 0,
      progress = null
    where s.ctid = v_found.place and s.job_id = r.job_id -- the row is locked, so its ctid stays the same
    returning s.* into strict r;
    if q.rate_limit is not null then
      insert into leasehold.rate_starts (queue, at) values (p_queue, v_now);
    end if;

    -- The next due time of this lane; null: no more due jobs. Read it again only if it is not known yet.
    if v_taken_due_at < n[v_lane + 1] or v_taken_due_at = h[v_lane + 1] and n[v_lane + 1] is null then
      h[v_lane + 1] := n[v_lane + 1];
    else
      h[v_lane + 1] := (
        select s.due_at
        from leasehold.job_state s
        where s.queue = p_queue and s.lane = v_lane and s.due_at <= v_now
          -- Expired leases are not taken in the order of their due times.
          and s.due_at >= case when v_lane = 0 then h[1] else v_taken_due_at end
        order by s.due_at
        limit 1
      );
    end if;
    n[v_lane + 1] := '-infinity'; -- unknown
    v_taken := v_taken || r;
    v_more := v_more || (array_remove(h, null) <> '{}');
    v_bytes := v_bytes + case when v_limit > 1 then leasehold.claimed_bytes(r) else 0 end;

    insert into leasehold.job_events (job_id, at, type, actor, fencing_token, details)
    values (r.job_id, v_now, 'claimed', p_owner, r.fencing_token, jsonb_build_object('attempt', r.attempt,
      'lease_seconds', v_lease_seconds, 'waited_ms', floor(extract(epoch from v_now - v_taken_due_at) * 1000)));
  end loop;

  for i in 1 .. cardinality(v_taken) loop
    r := v_taken[i];
    return query
    select j.id, j.queue, j.type, j.payload, j.headers, j.schema_version, leasehold.lane_priority(r.home_lane),
      r.fencing_token, r.attempt, r.max_attempts, r.lease_seconds, r.due_at,
      floor(extract(epoch from r.due_at - v_now) * 1000)::bigint, r.run_deadline_at,
      floor(extract(epoch from r.run_deadline_at - v_now) * 1000)::bigint, j.created_at, r.ordering_key,
      r.redrives, r.note
    from leasehold.jobs j
    where j.id = r.job_id;
  end loop;

  v_walked := pg_stat_get_xact_tuples_returned('leasehold.job_state_claim'::regclass) - v_walked;
  if v_walked > 200 + 4 * v_limit and coalesce(v_floors.at, '-infinity') < v_now - interval '100 milliseconds'
    or v_floors.at not between v_now - interval '500 milliseconds' and v_now
  then
    perform leasehold.refresh_claim_floors(p_queue);
  end if;
end
$$;
