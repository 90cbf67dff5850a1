-- leasehold.note_problems: returns the problems that have begun or ended since its last call, so
-- that the caller can log them. Each change goes to one caller. A busy app has many ticks, so it
-- then looks only every 50 seconds, which lets a cron that fires each minute through every time.
--
--   p_idle_seconds  while nothing happens and no problem is open, look only if the last successful
--                   tick was noted this long ago
--
-- Alerts have their own table. Otherwise an app without onAlert would use up the alerts of an app
-- that shares its schema.
-- Example: select * from leasehold.note_problems(300);
create or replace function leasehold.note_problems(p_idle_seconds int default 0)
returns table (has_ended boolean, kind text, severity text, queue text, count int, since timestamptz)
language plpgsql
security definer
as $$
declare
  v_noted_at timestamptz;
  v_ticked_at timestamptz;
  v_active_at constant timestamptz := (select e.at from leasehold.job_events e order by e.xact_id desc, e.id desc limit 1);
begin
  select max(m.at) filter (where m.name = 'problems'), max(m.at) filter (where m.name = 'tick') into v_noted_at, v_ticked_at
  from leasehold.maintenance m
  where m.kind = 'run' and m.name in ('problems', 'tick');
  -- The tick of an idle app writes nothing, so only activity is a reason to note this run.
  if v_active_at > coalesce(v_noted_at, '-infinity') then
    if v_noted_at > clock_timestamp() - interval '50 seconds' then
      return;
    end if;
    insert into leasehold.maintenance (kind, name, at) values ('run', 'problems', clock_timestamp())
    on conflict on constraint maintenance_pkey do update set at = excluded.at;
  elsif v_ticked_at > clock_timestamp() - make_interval(secs => p_idle_seconds)
    and not exists (select from leasehold.maintenance m where m.kind = 'problem')
  then
    return;
  end if;
  return query
  with seen as materialized (
    select jsonb_build_array(p.kind, p.severity, p.queue)::text as name, p.*
    from jsonb_to_recordset(leasehold.problems() -> 'problems') p (kind text, severity text, queue text, count int, since timestamptz)
  ),
  begun as (
    insert into leasehold.maintenance as m (kind, name, at)
    select 'problem', s.name, s.since from seen s
    on conflict do nothing
    returning m.name
  ),
  ended as (
    delete from leasehold.maintenance m
    where m.kind = 'problem' and m.name not in (select s.name from seen s)
    returning m.name::jsonb ->> 0 as kind, m.name::jsonb ->> 1 as severity, m.name::jsonb ->> 2 as queue, m.at
  )
  select false, s.kind, s.severity, s.queue, s.count, s.since from seen s where s.name in (select b.name from begun b)
  union all
  -- A problem that has only changed its severity hasn't ended.
  select true, e.kind, e.severity, e.queue, null, e.at from ended e
  where (e.kind, coalesce(e.queue, '')) not in (select s.kind, coalesce(s.queue, '') from seen s);
end
$$;
comment on function leasehold.note_problems is 'roles: service';
