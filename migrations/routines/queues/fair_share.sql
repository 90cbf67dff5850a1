-- Fair scheduling: in a queue with key_mode = fair, each ordering key is a tenant, and has key_concurrency places.
--
-- Only a job with a place is in a lane from which claims take jobs. All others are parked. So a tenant never has more jobs
-- ahead of another tenant than it has places, even if 100,000 fall due together. Claims need not know who has a place.
--
-- The places go to the jobs that are due first. A place that no due job needs is lent to the job that falls due next, so no timer
-- has to hand it out. That job goes back to the lane "parked" as soon as another one can start earlier. So a job that is delayed,
-- sleeps, backs off or waits holds up nobody.
--
-- The history has no rows for these moves, because a job that sleeps may be moved for each other job of its tenant.

-- leasehold.share_places: gives the places of a tenant to its jobs that can start first. Returns how many jobs have got one, or
-- null if other transactions have locked jobs that should have moved. It skips these jobs, and those that wait for the job that
-- they replace. The caller has locked the key. Internal: unpark calls it.
--
--   p_free  how many places no job has; negative after key_concurrency was lowered
create or replace function leasehold.share_places(q leasehold.queues, p_key text, p_free int) returns int
language plpgsql
as $$
declare
  v_max_locked constant int := 100;
  v_locked uuid[] := '{}';
  v_placed int := 0;
  v_next record;
  v_borrower leasehold.job_state;
begin
  while cardinality(v_locked) < v_max_locked loop
    v_next := leasehold.next_parked(q.name, p_key, v_locked);
    exit when v_next.start_at is null;

    if p_free <= 0 then
      v_borrower := leasehold.last_borrower(q.name, p_key, v_next.start_at, v_locked);
      exit when v_borrower.job_id is null;
      if leasehold.try_move(v_borrower, leasehold.lane('parked'), v_borrower.run_at) then
        p_free := p_free + 1;
      else
        v_locked := v_locked || v_borrower.job_id;
      end if;
    end if;
    continue when p_free <= 0;

    if leasehold.try_move(v_next.job, (v_next.job).home_lane, v_next.start_at) then
      p_free := p_free - 1;
      v_placed := v_placed + 1;
    else
      v_locked := v_locked || (v_next.job).job_id;
    end if;
  end loop;
  return case when v_locked = '{}' then v_placed end;
end
$$;

-- leasehold.next_parked: the parked job of a tenant that can start first, and when; or nulls. It skips the jobs in p_skipped.
-- That time is now or later, so the job goes behind all jobs of other tenants that are due already. Internal.
create or replace function leasehold.next_parked(
  p_queue text,
  p_key text,
  p_skipped uuid[],
  out job leasehold.job_state,
  out start_at timestamptz
)
language plpgsql
as $$
begin
  select s.* into job
  from leasehold.job_state s
  where s.queue = p_queue and s.ordering_key = p_key and s.lane + 0 = leasehold.lane('parked') and s.after_job_id is null
    and s.job_id <> all (p_skipped)
  order by s.run_at
  limit 1;
  start_at := case when found then greatest(job.run_at, clock_timestamp()) end;
end
$$;

-- leasehold.last_borrower: the job that is due last, among those that hold one of this tenant's places and are due after p_start, or
-- null. It skips the jobs in p_skipped. Internal.
-- "offset 0" keeps Postgres from reading all delayed jobs of the queue in the claim index.
create or replace function leasehold.last_borrower(p_queue text, p_key text, p_start timestamptz, p_skipped uuid[])
returns leasehold.job_state
language plpgsql
as $$
declare
  r leasehold.job_state;
begin
  select placed.* into r
  from (
    select s.*
    from leasehold.job_state s
    where s.queue = p_queue and s.ordering_key = p_key and s.lane between leasehold.lane('urgent') and leasehold.lane('low')
    offset 0
  ) placed
  where placed.run_at > p_start and placed.job_id <> all (p_skipped)
  order by placed.run_at desc
  limit 1;
  return r;
end
$$;

-- leasehold.share_places_at_commit: the due time of a job has changed, so it may get or lose a place. Does nothing for a job
-- without an ordering key, or in strict order. Internal.
create or replace function leasehold.share_places_at_commit(p_queue text, p_key text) returns void
language plpgsql
as $$
begin
  if p_key is not null and leasehold.is_fair(p_queue) then
    perform leasehold.check_key_at_commit('ordering', p_queue, p_key, 'leasehold');
  end if;
end
$$;

-- leasehold.check_deferred_tenants: checks the tenants that producers have left to the next claim.
-- A commit holds the lock of a key until it is on disk. If the producers of a tenant waited for it, they would commit one by one.
-- So a claim waits instead, once for them all. A key that it cannot check goes to the dispatcher, and delays no later claim. Internal.
create or replace function leasehold.check_deferred_tenants(p_queue text, p_actor text) returns void
language plpgsql
as $$
declare
  v_max_rows constant int := 1000;
  v_ids bigint[];
  v_keys text[];
begin
  -- Include the keys that another claim is checking. It may give places to more jobs than it takes, and this claim must see them.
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

-- leasehold.claims_check_tenants: whether producers may leave a key of this queue to the next claim. They may not if the queue has
-- limits, because a claim would then hold the key while it waits for further locks. Internal.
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

-- leasehold.waits_for_key: whether a parked job waits for other jobs of its key. With fair share, one that is not due waits only
-- for its time. Internal.
create or replace function leasehold.waits_for_key(r leasehold.job_state) returns boolean
language sql
stable
as $$
  select r.run_at <= clock_timestamp() or not leasehold.is_fair(r.queue)
$$;

-- leasehold.is_fair: whether the ordering keys of a queue are tenants. Internal.
create or replace function leasehold.is_fair(p_queue text) returns boolean
language plpgsql
stable
as $$
begin
  return exists (select from leasehold.queues q where q.name = p_queue and q.key_mode = 'fair');
end
$$;
