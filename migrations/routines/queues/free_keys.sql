-- leasehold.free_keys: releases jobs that no longer need to wait behind their ordering key, after a change of
-- key_concurrency or key_after_death. Each call does one bounded step.
--
--   p_queue  the queue
--   p_limit  at most this many ordering keys, 1 to 1,000
--   p_actor  recorded in the log
--
-- Returns how many jobs were released, and one word:
--   more  call it again; the queue remembers the last key
--   busy  a transaction has locked some of the keys. Call it again later, and it goes through all keys once more
--   done
-- Example: select * from leasehold.free_keys('emails', 200, 'drain');
create or replace function leasehold.free_keys(p_queue text, p_limit int, p_actor text)
returns table (freed int, state text)
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_generic_plan
set enable_seqscan = off
set jit = off
set enable_bitmapscan = off
as $$
declare
  v_freed int := 0;
  v_limit int := least(greatest(p_limit, 1), 1000);
  v_key text;
  v_again boolean;
begin
  -- Lock the row, so that a change of the settings waits for this step and then starts a new round.
  select q.free_keys_after, q.free_keys_again
  into v_key, v_again
  from leasehold.queues q
  where q.name = p_queue
  for no key update skip locked;
  if v_key is null then
    return query
    select
      0,
      case
        when exists (select 1 from leasehold.queues q where q.name = p_queue and q.free_keys_after is not null) then 'busy'
        else 'done'
      end;
    return;
  end if;
  -- Only one call at a time may hold many keys: see leasehold.lock_keys.
  if v_limit > 50 and not pg_try_advisory_xact_lock(leasehold.key_lock_id('many_keys', '', '')) then
    v_limit := 50;
  end if;
  while v_limit > 0 loop
    v_key := (
      select s.ordering_key
      from leasehold.job_state s
      where s.queue = p_queue and s.ordering_key > v_key
      order by s.ordering_key
      limit 1
    );
    exit when v_key is null;
    if pg_try_advisory_xact_lock(leasehold.key_lock_id('ordering', p_queue, v_key)) then
      v_freed := v_freed + leasehold.unpark(p_queue, v_key, p_actor);
    else
      v_again := true;
    end if;
    v_limit := v_limit - 1;
  end loop;
  update leasehold.queues q
  set free_keys_after = case when v_key is null and v_again then '' else v_key end,
    free_keys_again = v_again and v_key is not null
  where q.name = p_queue;
  return query select v_freed, case when v_key is not null then 'more' when v_again then 'busy' else 'done' end;
end
$$;
comment on function leasehold.free_keys is 'roles: service; front: queue';
