-- Delivers the schedules that have left one database for another (see shard/schedules.sql). A delivery that fails stays for
-- the next call. Its error is raised only for the schedules in p_needed.
create or replace function leasehold_router.deliver_schedules(p_needed text[] default '{}')
returns void language plpgsql as $$
declare
  s record;
begin
  for s in select a.database, (a.response).* from leasehold_all.sent_schedules() a where not a.is_left_out loop
    continue when not pg_try_advisory_xact_lock(hashtext('leasehold_router.schedule'), hashtext(s.schedule ->> 'name'));
    begin
      perform leasehold_router.reject_if_hanging(leasehold_router.database_of(s.schedule ->> 'queue'));
      perform leasehold_queue.receive_schedule(s.schedule ->> 'queue', s.id, s.schedule, s.actor);
      perform leasehold_one.forget_sent_schedule(s.database, s.id);
    exception when others then
      if s.schedule ->> 'name' = any (p_needed) then
        raise;
      end if;
      raise log 'leasehold: schedule "%" is not delivered yet: %', s.schedule ->> 'name', sqlerrm;
    end;
  end loop;
end $$;

-- Locks these names until the end of the call, and finds their schedules.
-- "schedules" has the queue and the declaration by name. "left_out" are the databases that may have more.
create or replace function leasehold_router.find_schedules(p_names text[], out schedules jsonb, out left_out text[])
language plpgsql as $$
declare
  v_is_under_way boolean;
begin
  -- Ask once without locks. A call that gets stuck in a hanging database would keep them, and stop schedules elsewhere.
  perform from leasehold_all.schedule_queues('{}');
  perform pg_advisory_xact_lock(hashtext('leasehold_router.schedule'), hashtext(n)) from unnest(p_names) n order by n;
  loop
    select
      coalesce(
        jsonb_object_agg((a.response).name, a.response)
          filter (where not (a.response).is_sent and leasehold_router.database_of((a.response).queue) = a.database),
        '{}'
      ),
      coalesce(array_agg(a.database) filter (where a.is_left_out), '{}'),
      bool_or((a.response).is_sent)
    into schedules, left_out, v_is_under_way
    from leasehold_all.schedule_queues(p_names) a;
    exit when v_is_under_way is not true;
    perform leasehold_router.deliver_schedules(p_names);
  end loop;
end $$;

-- Null for an unknown schedule, but only if every database has responded.
create or replace function leasehold_router.queue_of_schedule(p_name text)
returns text language plpgsql as $$
declare
  v_found constant record := leasehold_router.find_schedules(array[p_name]);
begin
  perform leasehold_router.raise_unavailable(v_found.left_out[1]) where not v_found.schedules ? p_name;
  perform leasehold_router.reject_marked_transaction(v_found.schedules -> p_name ->> 'queue') where v_found.schedules ? p_name;
  return v_found.schedules -> p_name ->> 'queue';
end $$;
