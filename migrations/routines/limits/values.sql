-- What a limit allows. The code declares values for all keys of a limit, and a single key can override them.

-- leasehold.limit_of: the values and the bucket of a key. Until a limit is declared, its list lets one job through at a time, so
-- that a backlog from before the first deploy stays in it. Internal.
create or replace function leasehold.limit_of(p_key_id text) returns leasehold.limit_values
language plpgsql
stable
as $$
declare
  l leasehold.limit_values;
begin
  select p_key_id, d.id is not null, o.id is not null, v.units * 1000 / v.per_ms, coalesce(v.burst, least(v.units, v.units * 200 / v.per_ms)),
    coalesce(v.burst, v.units), coalesce(o.concurrency, d.concurrency, case when d.id is null then 1 end), greatest(v.per_ms / 1000, 10),
    k.debt, k.used_at, k.paused_until
  into l
  from (values (1)) one
  left join leasehold.limits d on d.id = split_part(p_key_id, ':', 1)
  left join leasehold.limits o on o.id = p_key_id
  left join leasehold.limit_keys k on k.id = p_key_id
  cross join lateral (
    select coalesce(o.units, d.units), coalesce(o.per_ms, d.per_ms), case when o.units is null then d.burst else o.burst end
  ) v (units, per_ms, burst);
  return l;
end
$$;

-- leasehold.declare_limits: stores the limits that the running versions of all apps declare. If they disagree, the version that the
-- database saw later wins. Internal.
create or replace function leasehold.declare_limits() returns void
language sql
as $$
  insert into leasehold.limits as x (id, units, per_ms, burst, concurrency, has_stale_lists)
  select distinct on (d.key) d.key, l.units, l.per_ms, l.burst, l.concurrency, true
  from leasehold.code_versions v, jsonb_each(v.limits -> 'values') d, jsonb_populate_record(null::leasehold.limits, d.value) l
  where v.processes <> '{}'
  order by d.key, v.first_seen_at desc
  on conflict (id) do update
  set (units, per_ms, burst, concurrency, has_stale_lists) = (excluded.units, excluded.per_ms, excluded.burst, excluded.concurrency, true)
  where (x.units, x.per_ms, x.burst, x.concurrency) is distinct from (excluded.units, excluded.per_ms, excluded.burst, excluded.concurrency);
$$;

-- leasehold.review_wait_lists: updates the wait lists to match the declared limits. Returns whether a list needs the dispatcher.
-- Internal: resolve_declarations calls it at each tick.
create or replace function leasehold.review_wait_lists() returns boolean
language plpgsql
as $$
declare
  v_changed text[];
  v_is_settled boolean := true;
begin
  v_changed := array(select x.id from leasehold.limits x where strpos(x.id, ':') = 0 and x.has_stale_lists);
  -- A promotion that has read the old values may be about to commit a distant check_at. Wait for it, so that its key is seen below.
  -- If it is part of an app's transaction that stays open, the next call looks at the lists again.
  if v_changed <> '{}' then
    v_is_settled := leasehold.wait_for_promotions();
    update leasehold.limits x set has_stale_lists = false where x.id = any (v_changed) and v_is_settled;
  end if;

  -- A deploy has removed the limit, either from one type or altogether. Its backlog need not wait any longer.
  with unlimited as (
    update leasehold.limit_flows f set is_unlimited = true, stalled_by = null
    where f.ctid = any (array(
      select x.ctid from leasehold.limit_flows x
      where not x.is_unlimited and (x.queue, coalesce(x.type, ''), split_part(x.key_id, ':', 1)) in (
        select g.*
        from (select distinct y.queue, coalesce(y.type, '') as type, split_part(y.key_id, ':', 1) as name from leasehold.limit_flows y offset 0) g
        where (
          select every((v.limits -> 'values' ? g.name and (g.type = '' or v.limits -> 'types' ? g.type)) is not true)
          from leasehold.code_versions v
          where v.processes <> '{}' and (v.types ? g.type or g.type = '' and jsonb_path_query_array(v.types, '$.*') ? g.queue)
        )
      )
      for update skip locked
    ))
    returning f.key_id
  )
  insert into leasehold.limit_checks (key_id, flow_id)
  select k.id, null::bigint from unnest(v_changed) c (id) join leasehold.limit_keys k on k.id >= c.id || ':' and k.id < c.id || ';'
  where k.check_at is not null
  union
  select u.key_id, null from unlimited u
  union
  select f.key_id, f.flow_id from leasehold.flows_to_resume(null) f;
  return found or not v_is_settled;
end
$$;

-- leasehold.wait_for_promotions: waits for running promotions to end, and blocks new ones until the commit. Returns false if that
-- takes more than a moment, because no list moves meanwhile, and no process can start. Internal.
create or replace function leasehold.wait_for_promotions() returns boolean
language plpgsql
set lock_timeout = '250ms'
as $$
begin
  perform pg_advisory_xact_lock(leasehold.declared_limits_lock_id());
  return true;
exception
  when lock_not_available then return false;
end
$$;

-- leasehold.declared_limits_lock_id: the advisory lock that a change of declared values takes, and that promotions share. Internal.
create or replace function leasehold.declared_limits_lock_id() returns bigint
language sql
immutable
parallel safe
return hashtextextended('leasehold.declared_limits', 0);
