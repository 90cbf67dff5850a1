-- These functions implement fair scheduling. In a queue with key_mode = fair, each ordering key is a tenant, and each tenant has
-- key_concurrency slots (called "places" in the code).
--
-- A job can be claimed only if it holds one of its tenant's slots. The tenant's other jobs are "parked", which hides them from
-- claims, so the claim query doesn't need to know about slots. Even if 100,000 of a tenant's jobs become due together, at most
-- key_concurrency of them are ahead of another tenant's job.
--
-- Among a tenant's due jobs, priorities take turns as in a claim (leases/priorities.sql), and then the job that was due first gets
-- the slot. A job that has a slot and is due keeps it, because a flood of higher priorities would otherwise take it back each time.
-- If a slot is spare, a job can borrow it before it is due, so that we don't need a timer to assign it later. The job gives the slot
-- back as soon as another job can start earlier. So a job that is delayed, sleeping, backing off or waiting never blocks other jobs.
-- The exception is a webhook that its endpoint has refused with a 429 and a time. It keeps its slot until then, which pauses the
-- endpoint.
--
-- Gaining or losing a slot isn't recorded in the history, because it can happen to a sleeping job every time its tenant runs
-- another job.

-- leasehold.share_places: gives each tenant's concurrency slots to its jobs that can start first. It skips locked jobs, and any
-- replacement job whose predecessor hasn't ended yet. Returns how many jobs got a slot, and the tenant of each locked job that it
-- had to skip. The caller must hold the locks on the tenants' keys. Internal.
--
--   p_free  each tenant's number of free slots, which can be negative after key_concurrency is lowered
create or replace function leasehold.share_places(p_queue text, p_keys text[], p_free int[], out placed int, out busy_keys text[])
language plpgsql
-- The caller has disabled sorting, which the statements here need.
set enable_sort = on
set enable_incremental_sort = on
as $$
declare
  v_max_locked constant int := 100;
  v_locked uuid[] := '{}';
  -- The positions in p_keys of the tenants that had a job to move in the last round. Null in the first round.
  v_tenants int[];
  v_jobs leasehold.job_state[];
  v_lanes int[];
  v_run_ats timestamptz[];
  v_has_borrower boolean;
  v_now timestamptz;
  v_head_start interval;
begin
  placed := 0;
  busy_keys := '{}';
  -- In each round, a tenant either fills its free slots, or takes one slot back for its next job.
  loop
    v_now := clock_timestamp();
    v_head_start := leasehold.head_start(leasehold.drawn_turn(random()));
    select array_agg(k.nth), array_agg(case when k.free > 0 then n.job else b.job end),
      array_agg(case when k.free > 0 then (n.job).home_lane else leasehold.lane('parked') end),
      array_agg(case when k.free > 0 then n.start_at else b.run_at end), count(b.run_at) > 0
    into v_tenants, v_jobs, v_lanes, v_run_ats, v_has_borrower
    from unnest(p_keys, p_free) with ordinality k (key, free, nth)
    cross join lateral leasehold.next_parked(p_queue, k.key, v_locked, greatest(k.free, 1), v_now, v_head_start) n
    left join lateral (select x.* from leasehold.last_borrower(p_queue, k.key, n.start_at, v_locked) x where n.is_first offset 0) b on true
    where (k.nth = any (v_tenants)) is not false and cardinality(array_positions(busy_keys, k.key)) < v_max_locked
      and (k.free > 0 or b.run_at is not null);
    exit when v_tenants is null;

    v_locked := v_locked || leasehold.try_moves(v_jobs, v_lanes, v_run_ats);
    for i in 1 .. cardinality(v_tenants) loop
      if v_jobs[i].job_id = any (v_locked) then
        busy_keys := busy_keys || p_keys[v_tenants[i]];
      elsif v_lanes[i] = leasehold.lane('parked') then
        p_free[v_tenants[i]] := p_free[v_tenants[i]] + 1;
      else
        p_free[v_tenants[i]] := p_free[v_tenants[i]] - 1;
        placed := placed + 1;
      end if;
    end loop;
    -- If no job would give up its slot for a tenant's first job, none would for a later one.
    exit when not v_has_borrower and v_locked = '{}';
  end loop;
end
$$;

-- leasehold.next_parked: returns the p_limit jobs that are next in line for a tenant's concurrency slots, and their start times. It
-- ignores the jobs in p_skipped. An overdue job gets the current time as its start time, which puts it behind other tenants' due
-- jobs. Those times are a microsecond apart, so that the jobs keep their order. The planner inlines it. Internal.
create or replace function leasehold.next_parked(
  p_queue text, p_key text, p_skipped uuid[], p_limit int, p_now timestamptz, p_head_start interval
)
returns table (job leasehold.job_state, start_at timestamptz, is_first boolean)
language sql
stable
as $$
  select n.job, greatest(n.run_at, first_value(n.read_at) over () + (row_number() over () - 1) * interval '1 microsecond'), row_number() over () = 1
  from (
    select s.job, s.run_at, clock_timestamp() as read_at
    from unnest(leasehold.lanes('urgent', 'high', 'normal', 'low')) l (lane)
    cross join lateral (
      select x as job, x.run_at from leasehold.job_state x
      where x.queue = p_queue and x.ordering_key = p_key and x.lane + 0 = leasehold.lane('parked') and x.after_job_id is null
        and x.home_lane = l.lane and x.job_id <> all (p_skipped)
      order by x.run_at
      limit p_limit
    ) s
    order by greatest(s.run_at, p_now), s.run_at + l.lane * p_head_start
    limit p_limit
  ) n
$$;

-- leasehold.last_borrower: finds a job that should give up its concurrency slot, because another job of the same tenant can start
-- earlier, at p_start. Of the jobs that hold a slot and aren't in p_skipped, it picks the one that is due last. Returns no row if
-- none is due after p_start. "offset 0" keeps Postgres from scanning all of the queue's delayed jobs in the claim index. The
-- planner inlines it. Internal.
create or replace function leasehold.last_borrower(p_queue text, p_key text, p_start timestamptz, p_skipped uuid[])
returns table (job leasehold.job_state, run_at timestamptz)
language sql
stable
as $$
  select placed.job, placed.run_at
  from (
    select s as job, s.job_id, s.run_at
    from leasehold.job_state s
    where s.queue = p_queue and s.ordering_key = p_key and s.lane between leasehold.lane('urgent') and leasehold.lane('low')
      and (s.error ?& '{endpoint,is_refusal}') is not true
    offset 0
  ) placed
  where placed.run_at > p_start and placed.job_id <> all (p_skipped)
  order by placed.run_at desc
  limit 1
$$;

-- leasehold.share_places_at_commit: reassigns a tenant's concurrency slots when this transaction commits. Call it after changing
-- a job's due time, because slots go to the jobs that are due first. It is a no-op if p_key (the tenant) is null or the queue
-- doesn't use fair scheduling. Internal.
create or replace function leasehold.share_places_at_commit(p_queue text, p_key text) returns void
language plpgsql
as $$
begin
  if p_key is not null and leasehold.is_fair(p_queue) then
    perform leasehold.check_key_at_commit('ordering', p_queue, p_key, 'leasehold');
  end if;
end
$$;

-- leasehold.check_deferred_tenants: called during a claim, to give tenants' free concurrency slots to their waiting jobs.
-- A producer normally does this when it adds jobs. But if the tenant is locked, the producer leaves it to the next claim. The
-- lock is held until a commit is on disk, so waiting for it would make producers commit one at a time.
-- If the claim can't process a tenant either, it leaves the tenant to the dispatcher, so that later claims aren't delayed.
-- Internal.
create or replace function leasehold.check_deferred_tenants(p_queue text, p_actor text) returns void
language plpgsql
as $$
declare
  v_max_rows constant int := 1000;
  v_ids bigint[];
  v_keys text[];
begin
  -- Include tenants that another claim is already processing. That claim may give slots to more jobs than it takes, and our claim
  -- must be able to take the remaining jobs.
  select array_agg(l.id), array_agg(l.key) into v_ids, v_keys
  from (
    select c.id, c.key from leasehold.keys_to_check c where c.xact_id = '0' and c.claim_follows and c.queue = p_queue
    order by c.id
    limit v_max_rows
  ) l;
  if v_keys is null then
    return;
  end if;
  delete from leasehold.keys_to_check c
  where c.ctid = any (array(
    select x.ctid from leasehold.keys_to_check x where x.xact_id = '0' and x.queue = p_queue and x.id = any (v_ids) for update skip locked
  ));
  perform leasehold.check_key_at_commit('ordering', p_queue, k.key, p_actor) from (select distinct unnest(v_keys)) k (key);
  perform leasehold.check_keys(true);
end
$$;

-- leasehold.claims_check_tenants: returns true if a producer may skip assigning a tenant's slots, and leave that to the next
-- claim. This is allowed in fair-share queues with no concurrency or rate limit. With a limit, the claim would hold the tenant's
-- lock while waiting for other locks. Internal.
create or replace function leasehold.claims_check_tenants(p_queue text) returns boolean
language plpgsql
stable
as $$
begin
  return exists (
    select from leasehold.queues q
    where q.name = p_queue and q.key_mode = 'fair' and num_nonnulls(q.concurrency, q.rate_limit_units) = 0
  );
end
$$;

-- leasehold.waits_for_key: returns true if a parked job is waiting behind other jobs with the same key. That is nearly always so.
-- The exception is a job in a fair-share queue that simply isn't due yet. Internal.
create or replace function leasehold.waits_for_key(r leasehold.job_state) returns boolean
language sql
stable
as $$
  select r.run_at <= clock_timestamp() or not leasehold.is_fair(r.queue)
$$;

-- leasehold.is_fair: returns true if a queue uses fair share, which treats its ordering keys as tenants. Internal.
create or replace function leasehold.is_fair(p_queue text) returns boolean
language plpgsql
stable
as $$
begin
  return exists (select from leasehold.queues q where q.name = p_queue and q.key_mode = 'fair');
end
$$;
