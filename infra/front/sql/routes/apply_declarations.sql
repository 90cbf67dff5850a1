-- Gives each database its share. If one is down, the others still get theirs, and then the call fails, so that it is repeated.
declare
  v_names constant text[] := array(select jsonb_object_keys(p_schedules));
  v_found constant record := leasehold_front.find_schedules(v_names);
  -- The queue of each schedule. Unlike the declared one, it includes changes that people have made.
  v_queues jsonb := '{}';
  v_rows leasehold_proxy.declare_share[] := '{}';
  v_database text;
  s record;
begin
  for s in select p.key as name, p.value as new, v_found.schedules -> p.key as old from jsonb_each(p_schedules) p loop
    -- It may exist in the database that is down.
    continue when s.old is null and v_found.left_out <> '{}';
    v_database := leasehold_front.database_of(s.new ->> 'queue');
    if s.old -> 'declared' not in ('null', s.new) and leasehold_front.database_of(s.old ->> 'queue') <> v_database then
      s.old := leasehold.put_schedule(
        s.new || jsonb_build_object('name', s.name), clock_timestamp(), left('code' || coalesce(':' || p_app, ''), 200)
      );
    end if;
    v_queues := v_queues || jsonb_build_object(s.name, coalesce(s.old, s.new) -> 'queue');
  end loop;

  for v_database in select d.name from leasehold_front.databases d where d.name <> all (v_found.left_out) order by d.name loop
    v_rows := v_rows || leasehold_one.declare_share(
      v_database,
      p_app,
      v_names,
      p_schedules - array(
        select n from unnest(v_names) n where not v_queues ? n or leasehold_front.database_of(v_queues ->> n) <> v_database
      ),
      p_queues - array(select n from jsonb_object_keys(p_queues) n where leasehold_front.database_of(n) <> v_database)
    );
  end loop;
  perform leasehold_front.raise_unavailable(v_found.left_out[1]);
  return query
    select bool_or(r.changed), array(select n from unnest(v_rows) x, unnest(x.not_applied) n order by n collate "C") from unnest(v_rows) r;
exception when sqlstate 'LH0M1' then
  raise serialization_failure using message = sqlerrm;
end;
