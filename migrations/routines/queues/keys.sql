-- Ordering keys and dedup keys. Each key has an advisory lock. Lock keys before rows, and in the order of their ids.
-- A routine that has locked a row already may only try the lock of a key.

-- leasehold.unpark: releases the next jobs of an ordering key, as many as may be in progress at the same time. Releases
-- none while a dead job blocks the key. Returns how many were released. The caller has locked the key. Internal.
-- Raises LH001 unless the isolation level is read committed. At other levels, a transaction does not see which jobs
-- have ended since it began. So it could leave a job waiting forever.
create or replace function leasehold.unpark(p_queue text, p_key text, p_actor text)
returns int
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_open int;
  v_gone int := 0;
  q leasehold.queues;
  r leasehold.job_state;
begin
  if current_setting('transaction_isolation') <> 'read committed' then
    raise exception using
      errcode = 'LH001',
      message = 'ordering_key: adding or ending a job with an ordering key needs the isolation level read committed',
      hint = 'At other levels, the transaction does not see which jobs of the key have ended since it began.';
  end if;
  select * into q from leasehold.queues where name = p_queue;
  if q.key_after_death is distinct from 'continue'
    and exists (select 1 from leasehold.job_state s where s.queue = p_queue and s.ordering_key = p_key
      and s.lane between leasehold.lane('with_person') and leasehold.lane('dead'))
  then
    return 0;
  end if;
  select count(*)
  into v_open
  from leasehold.job_state s
  where s.queue = p_queue and s.ordering_key = p_key and s.lane <= leasehold.lane('low');
  while v_open + v_gone < coalesce(q.key_concurrency, 1) loop
    select s.*
    into r
    from leasehold.job_state s
    where s.queue = p_queue and s.ordering_key = p_key and s.lane = leasehold.lane('parked')
    order by s.key_seq
    limit 1;
    exit when r.job_id is null;
    update leasehold.job_state s
    set lane = s.home_lane,
      run_at = leasehold.key_start_at(q, p_key, greatest(s.run_at, clock_timestamp()))
    where s.job_id = r.job_id;
    insert into leasehold.job_events (job_id, type, actor, fencing_token)
    values (r.job_id, 'unparked', p_actor, r.fencing_token);
    v_gone := v_gone + 1;
  end loop;
  return v_gone;
end
$$;

-- leasehold.key_start_at: when a job of an ordering key may start: at p_earliest, or later if the key has reached its
-- rate limit. It counts the starts that claims have recorded, and reserves nothing. So each claim checks the limit
-- again. Otherwise jobs that became due while no worker was there would all start at once. Internal.
create or replace function leasehold.key_start_at(q leasehold.queues, p_key text, p_earliest timestamptz)
returns timestamptz
language plpgsql
stable
set search_path = pg_catalog, pg_temp
as $$
declare
  v_limiting timestamptz;
begin
  if q.key_rate_limit_jobs is null then
    return p_earliest;
  end if;
  -- The oldest of the last key_rate_limit_jobs starts. When it leaves the interval, the next job may start.
  select s.at
  into v_limiting
  from leasehold.rate_starts s
  where s.queue = q.name and s.key = p_key
  order by s.at desc
  offset q.key_rate_limit_jobs - 1
  limit 1;
  return greatest(p_earliest, v_limiting + make_interval(secs => q.key_rate_limit_per_ms / 1000.0));
end
$$;

-- leasehold.lock_job_keys: locks the ordering keys and dedup keys of these jobs, always in the same order. Call it
-- before locking any of their rows. Internal.
create or replace function leasehold.lock_job_keys(p_job_ids uuid[])
returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
  perform leasehold.lock_keys(
    array_agg(leasehold.key_lock_id('ordering', j.queue, j.ordering_key)) filter (where j.ordering_key is not null)
      || array_agg(leasehold.key_lock_id('dedup', j.queue, j.dedup_key)) filter (where j.dedup_key is not null)
  )
  from leasehold.jobs j
  where j.id = any (p_job_ids);
end
$$;

-- leasehold.lock_keys: takes advisory locks by their ids (leasehold.key_lock_id), always in the same order. Call it
-- before locking any row. Returns the number of keys. Internal.
-- All sessions of the server share room for a few thousand locks. So calls that need more than fifty run one after
-- another. Otherwise a few large batches could use up that room, and unrelated statements would fail.
create or replace function leasehold.lock_keys(p_ids bigint[])
returns int
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_many constant int := 50;
  v_ids bigint[] := array(select distinct k.id from unnest(p_ids) k (id) where k.id is not null order by 1);
  v_id bigint;
begin
  if cardinality(v_ids) > v_many then
    perform pg_advisory_xact_lock(leasehold.key_lock_id('many_keys', '', ''));
  end if;
  foreach v_id in array v_ids loop
    perform pg_advisory_xact_lock(v_id);
  end loop;
  return cardinality(v_ids);
end
$$;

-- leasehold.key_lock_id: the id of the advisory lock for one key of one queue. It includes the length of the queue's
-- name, so that ("a", "bc") and ("ab", "c") have different locks.
-- Take these locks in the order of their ids, and before any row lock. Internal.
create or replace function leasehold.key_lock_id(p_kind text, p_queue text, p_key text) returns bigint
language sql
immutable
parallel safe
return hashtextextended(format('leasehold.%s:%s:%s%s', p_kind, length(p_queue), p_queue, p_key), 0);
