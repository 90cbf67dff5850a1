-- Owners: a job type of a queue, and the name of a schedule, belong to the live app that has declared it first.
--
-- No row names the owner. leasehold.resolve_declarations finds it in code_versions at each tick of a later app, which then neither
-- runs the type, nor writes its schedules and settings. So an owner that was taken for gone gets everything back when it returns.
-- Apps without a name count as one. This prevents accidents, and is no defence: each app states its own name.

-- leasehold.declared_since: since when the app has declared each type and schedule of this version, in Unix seconds. A version
-- inherits that from those that it follows, so a deploy changes no owner. Internal.
create or replace function leasehold.declared_since(p_app text, p_types jsonb, p_schedules jsonb) returns jsonb
language sql
-- It joins the types of all versions, which have no index.
set enable_hashjoin = on
as $$
  with inherited as (
    select s.key, min(s.value::numeric) as since
    from leasehold.code_versions v, jsonb_each(v.since) s
    where v.app = p_app and (v.processes <> '{}' or v.seen_at = (select max(x.seen_at) from leasehold.code_versions x where x.app = p_app))
    group by s.key
  )
  -- A newcomer is last, even if the clock has not advanced.
  select coalesce(jsonb_object_agg(k.key, coalesce(i.since, (
    select greatest(extract(epoch from clock_timestamp()), max(s.value::numeric) + 0.000001) from leasehold.code_versions v, jsonb_each(v.since) s
  ))), '{}')
  from leasehold.owned_names(p_types, p_schedules) k
  left join inherited i using (key)
$$;

-- leasehold.owned_names: what a version wants to own. A type in another queue is other work, because no claim finds both. Internal.
create or replace function leasehold.owned_names(p_types jsonb, p_schedules jsonb) returns table (key text, kind text, name text, queue text)
language sql
immutable
as $$
  select 'type ' || t.value || ' ' || t.key, 'type', t.key, t.value from jsonb_each_text(p_types) t
  union all
  select 'schedule ' || s.key, 'schedule', s.key, s.value ->> 'queue' from jsonb_each(p_schedules) s
$$;

-- leasehold.find_conflicts: what other apps own of this version, as [{"kind", "name", "queue", "owner", "is_function", "since",
-- "alert_at", "until"}]. The list is empty if all earlier apps are gone, and null if there was none. Internal.
create or replace function leasehold.find_conflicts(v leasehold.code_versions, p_schedules jsonb) returns jsonb
language sql
as $$
  with others as materialized (
    select o.app, o.since, o.seen_at, o.idle_seconds, o.seen_at = max(o.seen_at) over (partition by o.app) as is_last,
      o.types = v.types as has_same_types, p.*
    from leasehold.code_versions o
    cross join lateral (select to_timestamp(max(x.value::numeric)) as until, bool_or(x.key like '% ') as is_function from jsonb_each(o.processes) x) p
    where o.app <> v.app and o.seen_at > v.seen_at - interval '90 days'
  ),
  owners as (
    select distinct on (k.key) k.kind, k.name, k.queue, o.app as owner, o.is_function, ours.since, held.until,
      ours.since + case when o.has_same_types then interval '4 minutes' else '0' end as alert_at
    from leasehold.owned_names(v.types, p_schedules) k
    join others o on o.since -> k.key < v.since -> k.key
    cross join to_timestamp((v.since -> k.key)::numeric) ours (since)
    -- If the owner has called for longer than a deploy overlaps, these are two apps. Until then, the same types suggest a rename.
    cross join lateral (select o.seen_at > ours.since + interval '3 minutes') apps (are_two)
    cross join lateral (
      select greatest(o.until, case
        when not o.is_last then null
        -- An idle function makes no query, so only a sweep that stays away shows that it is gone.
        when o.is_function and (apps.are_two or not o.has_same_types)
          then greatest(o.seen_at, ours.since) + coalesce(o.idle_seconds * interval '1 second', '90 days')
        -- It may be restarting, or be a process that promises no next tick.
        when o.is_function or apps.are_two or o.until is not null and not o.has_same_types then o.seen_at
      end + interval '3 minutes')
    ) held (until)
    order by k.key, held.until > v.seen_at desc nulls last, o.since -> k.key, held.until desc
  )
  select coalesce(jsonb_agg(o order by o.kind desc, o.name) filter (where o.until > v.seen_at), '[]') from owners o having count(*) > 0
$$;

-- leasehold.withheld: what a version with these conflicts must leave alone, as "type <name>", "schedule <name>", and
-- "queue <name>" if it may run none of its types there. Null without conflicts. Internal.
create or replace function leasehold.withheld(p_conflicts jsonb, p_types jsonb) returns jsonb
language sql
immutable
strict
as $$
  with names (name) as (select c.kind || ' ' || c.name from jsonb_to_recordset(p_conflicts) c (kind text, name text))
  select to_jsonb(array(
    table names
    union all
    select 'queue ' || t.value from jsonb_each_text(p_types) t group by t.value having bool_and('type ' || t.key in (table names))
  ))
$$;

-- leasehold.leave_to_owners: the declarations without those of leasehold.withheld. Internal.
create or replace function leasehold.leave_to_owners(p_withheld jsonb, inout schedules jsonb, inout queues jsonb)
language sql
immutable
as $$
  select
    schedules - array(select s.key from jsonb_each(schedules) s where p_withheld ?| array['schedule ' || s.key, 'type ' || (s.value ->> 'type')]),
    (
      select coalesce(jsonb_object_agg(q.key, q.value - array(
        select k from jsonb_object_keys(q.value) k where p_withheld ? ('type ' || substring(k from ':(.*)'))
      )), '{}')
      from jsonb_each(queues) q
      where p_withheld ? ('queue ' || q.key) is not true
    )
$$;

-- leasehold.deploy_warnings: the lines for the log of a process with this version, as [[event, fields]]. Internal.
--   p_only_added  {type: queue} for its definitions without a handler
--   p_is_new      a process has started or ended. Only then are all schedules read
create or replace function leasehold.deploy_warnings(v leasehold.code_versions, p_only_added jsonb, p_is_new boolean) returns jsonb
language sql
as $$
  select jsonb_agg(jsonb_build_array(w.event, w.fields))
  from (
    select 'app_conflict', jsonb_build_object(c.kind, c.name, 'queue', c.queue, 'owner', c.owner, 'advice', format(
      '%s owns this %s, so this app does not run it. Rename the %2$s, or remove it from one app. If this app has replaced that one, '
        || 'run as the user of migrate: select leasehold.rename_app(%L, %L)',
      case c.owner when '' then 'An app without a name' else format('The app "%s"', c.owner) end, c.kind, c.owner, v.app
    ))
    from jsonb_to_recordset(v.conflicts) c (kind text, name text, queue text, owner text)
    union all
    select 'handler_missing', jsonb_build_object('queue', t.value, 'types', string_agg(distinct t.key, ', '), 'advice',
      'This process claims jobs of these types and must decline them, which delays them. Add their handlers, or give them their own queue.')
    from (select o.types from leasehold.code_versions o where o.processes <> '{}' union all select p_only_added) known, jsonb_each_text(known.types) t
    where not v.types ? t.key and t.value in (select x.value from jsonb_each_text(v.types) x)
      and leasehold.withheld(v.conflicts, v.types) ? ('queue ' || t.value) is not true
    group by t.value
    union all
    -- Older versions of the code don't count, because they are about to go. A schedule in the code gets its new version by itself.
    select 'schedule_version_unsupported', jsonb_build_object('type', s.type, 'schema_version', s.version, 'count', count(*),
      'schedules', array_to_string((array_agg(s.name order by s.name))[:20], ', '), 'advice',
      'No current code runs the jobs of these schedules. Add their version to schemaVersions, or set them again with a new payload.')
    from (select x.name, x.type, coalesce(x.options ->> 'schema_version', '1')::jsonb as version from leasehold.schedules x
      where p_is_new and x.declared is null and v.types ->> x.type = x.queue) s
    group by s.type, s.version
    having not exists (
      select from leasehold.code_versions o
      where o.processes <> '{}' and o.types ? s.type and coalesce(o.schema_versions -> s.type, '[1]') @> s.version
        and case when o.app = v.app then o.first_seen_at >= v.first_seen_at
          else v.conflicts @> jsonb_build_array(jsonb_build_object('name', s.type, 'owner', o.app)) end
    )
  ) w (event, fields)
$$;

-- leasehold.rename_app: makes the versions of one app past versions of another, which takes over at its next tick. An app without
-- a name is ''. Only the user of migrate may call it. Raises LH001 for an unknown app.
-- Example: select leasehold.rename_app('shop', 'store');
create or replace function leasehold.rename_app(p_from text, p_to text) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
  perform pg_advisory_xact_lock(hashtextextended('leasehold.apply_declarations', 0));
  if not exists (select from leasehold.code_versions v where v.app = p_from and p_from <> p_to) then
    raise exception using errcode = 'LH001', message = 'from: name the owner from the log line app_conflict, and then the app that has replaced it';
  end if;
  delete from leasehold.code_versions v where v.app = p_from and v.hash in (select n.hash from leasehold.code_versions n where n.app = p_to);
  update leasehold.code_versions v set app = p_to, processes = '{}' where v.app = p_from;
  update leasehold.schedules s set declared_by = nullif(p_to, '') where s.declared_by = p_from;
end
$$;
