-- These functions implement fair scheduling. In a queue with key_mode = fair, each ordering key is a tenant, and each tenant has
-- key_concurrency slots (called "places" in the code).
--
-- A job can be claimed only if it holds one of its tenant's slots. All other jobs are in the "parked" lane, where claims don't
-- look, so claims don't need to know about slots. Even if 100,000 of a tenant's jobs become due together, at most key_concurrency
-- of them are ahead of another tenant's job.
--
-- Slots go to the jobs that are due first. A spare slot is lent in advance to the job that will be due next, so that we don't
-- need a timer to assign it. The borrower is parked again as soon as another job can start earlier. So a job that is delayed,
-- sleeping, backing off or waiting never blocks other jobs.
--
-- These moves aren't recorded in the history, because a sleeping job may be moved every time its tenant runs another job.

-- leasehold.share_places: assigns a tenant's slots to the jobs that can start first. It skips locked jobs, and jobs that are
-- waiting for the job they replace. Returns the number of jobs that got a slot, or null if it couldn't move a job because of a
-- lock. The caller must have locked the key. Internal: called by unpark.
--
--   p_free  the number of free slots, which can be negative after key_concurrency is lowered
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

-- leasehold.next_parked: finds the next job that should get one of a tenant's slots, ignoring the jobs in p_skipped. Returns the
-- job and its start time, or nulls. The start time is never in the past, so the job lines up behind other tenants' jobs that are
-- already due. Internal.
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

-- leasehold.last_borrower: finds a job that holds one of the tenant's slots but isn't due until after p_start, ignoring the jobs
-- in p_skipped. Returns the one with the latest due time, or null. "offset 0" keeps Postgres from scanning all of the queue's
-- delayed jobs in the claim index. Internal.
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

-- leasehold.share_places_at_commit: arranges for a tenant's slots to be reassigned at commit time. Call it when a job's due time
-- changes, because the job may gain or lose a slot. It is a no-op unless the job has an ordering key and its queue uses fair
-- share. Internal.
create or replace function leasehold.share_places_at_commit(p_queue text, p_key text) returns void
language plpgsql
as $$
begin
  if p_key is not null and leasehold.is_fair(p_queue) then
    perform leasehold.check_key_at_commit('ordering', p_queue, p_key, 'leasehold');
  end if;
end
$$;

-- leasehold.check_deferred_tenants: assigns tenants' slots to their jobs, where producers left that work to the next claim.
-- Assigning slots takes the tenant's lock, which is held until the commit is on disk. If every producer waited for that lock,
-- they would commit one at a time, so one claim waits on behalf of them all. If the claim can't process a tenant either, it
-- leaves the tenant to the dispatcher, so that later claims aren't delayed. Internal.
create or replace function leasehold.check_deferred_tenants(p_queue text, p_actor text) returns void
language plpgsql
as $$
declare
  v_max_rows constant int := 1000;
  v_ids bigint[];
  v_keys text[];
begin
  -- Don't skip tenants that another claim is processing. That claim may unpark more jobs than it takes, and this claim needs to
  -- see the leftover jobs.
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

-- leasehold.claims_check_tenants: returns true if this queue's producers may defer slot assignment to the next claim. That isn't
-- allowed in a queue with limits, because the claim would hold the tenant's lock while waiting for other locks. Internal.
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

-- leasehold.waits_for_key: returns true if a parked job is waiting for other jobs with the same key. That is always the case,
-- except that a fair-share queue also parks jobs that simply aren't due yet. Internal.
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
