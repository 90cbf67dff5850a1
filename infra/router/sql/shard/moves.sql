-- The two steps of leasehold_router.end_killed_move in a database. A move holds the lock that they try, in each of its
-- sessions (MOVE_LOCK in move/session.ts). Once it is free, no statement of the move can still commit here.

-- For the target: whether the move has committed. Null while a move is connected.
create or replace function leasehold_shard.has_arrived(p_queues text[])
returns boolean language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  if not pg_try_advisory_xact_lock_shared(1279807794, 0) then
    return null;
  end if;
  return exists (select from leasehold_guard.queues q where q.name = any (p_queues) and q.state = 'here');
end $$;

-- For the source. If the queues have not arrived, they accept writes again. Otherwise they stay frozen, so that a call
-- with the old placement tries again.
create or replace function leasehold_shard.release_queues(p_queues text[], p_has_arrived boolean)
returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  v_released text[];
begin
  if not pg_try_advisory_xact_lock_shared(1279807794, 0) then
    return;
  end if;
  with released as (
    update leasehold_guard.queues q set state = 'here' where q.name = any (p_queues) and q.state in ('copying', 'frozen') returning q.name
  )
  select array_agg(r.name) into v_released from released r;
  if p_has_arrived then
    -- The target wakes these parents and continues these cancels. Here they would fail those calls for all other queues.
    delete from leasehold.parents_to_wake w using leasehold.jobs j where j.id = w.parent_id and j.queue = any (v_released);
    delete from leasehold.jobs_to_cancel c using leasehold.jobs j where j.id = c.job_id and j.queue = any (v_released);
    perform leasehold_guard.set_state(v_released, 'frozen');
  end if;
end $$;
