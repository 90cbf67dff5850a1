-- These functions store and look up a limit's rate and concurrency. The app's code declares values for all of a limit's keys, and
-- individual keys can override them.

-- leasehold.limit_of: returns the rate and concurrency that apply to a limit key, and the state of its token bucket. A limit that
-- no deploy has declared yet gets a concurrency of 1, so that jobs enqueued before that deploy keep waiting instead of all
-- starting at once. Internal.
create or replace function leasehold.limit_of(p_key_id text) returns leasehold.limit_values
language plpgsql
stable
as $$
declare
  l leasehold.limit_values;
begin
  select p_key_id, d.id is not null, o.id is not null, v.units * 1000 / v.per_ms, coalesce(v.burst, least(v.units, v.units * 200 / v.per_ms)),
    -- A cost of 1 always fits, so half a unit per second means one job every two seconds.
    case when v.units is not null then greatest(1, coalesce(v.burst, v.units)) end, coalesce(o.concurrency, d.concurrency, case when d.id is null then 1 end), greatest(v.per_ms / 1000, 10),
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

-- leasehold.declare_limits: stores the limits declared by every running version of every app. If versions disagree, the newest
-- one (by first_seen_at) wins. Internal.
create or replace function leasehold.declare_limits() returns void
language sql
as $$
  insert into leasehold.limits as x (id, units, per_ms, burst, concurrency, has_stale_lists)
  select distinct on (d.key) d.key, l.units, l.per_ms, l.burst, l.concurrency, true
  from leasehold.code_versions v, jsonb_each(v.limits -> 'values') d, jsonb_populate_record(null::leasehold.limits, d.value) l
  where leasehold.has_process(v)
  order by d.key, v.first_seen_at desc
  on conflict (id) do update
  set (units, per_ms, burst, concurrency, has_stale_lists, changed_at)
    = (excluded.units, excluded.per_ms, excluded.burst, excluded.concurrency, true, clock_timestamp())
  where (x.units, x.per_ms, x.burst, x.concurrency) is distinct from (excluded.units, excluded.per_ms, excluded.burst, excluded.concurrency);
$$;

-- leasehold.review_wait_lists: updates the wait lists to match the declared limits. Returns true if the dispatcher needs to check
-- a list. It runs on every tick. Internal.
create or replace function leasehold.review_wait_lists() returns boolean
language plpgsql
as $$
declare
  v_changed text[];
  v_is_settled boolean := true;
begin
  v_changed := array(select x.id from leasehold.limits x where strpos(x.id, ':') = 0 and x.has_stale_lists);
  -- If a limit has changed, wait for the transactions that are advancing wait lists. One of them may have used the old values to
  -- schedule a list's next check (check_at), possibly far too late. Once it has committed, the query below sees that list and
  -- requests a new check. If an app keeps its transaction open too long, we time out and the next call tries again.
  if v_changed <> '{}' then
    v_is_settled := leasehold.wait_for_promotions();
    update leasehold.limits x set has_stale_lists = false where x.id = any (v_changed) and v_is_settled;
  end if;

  -- A deploy may have deleted a limit, or stopped applying it to a job type. Release the jobs and steps that are still waiting
  -- for that limit.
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
          where leasehold.has_process(v) and (v.types ? g.type or g.type = '' and jsonb_path_query_array(v.types, '$.*') ? g.queue)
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

-- leasehold.wait_for_promotions: waits for all transactions that are releasing work from a limit's wait list, and blocks new ones
-- until we commit. It gives up and returns false after 250 ms, because waiting holds up every wait list, and every app process
-- that is starting up. Internal.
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

-- leasehold.declared_limits_lock_id: returns the id of the advisory lock that guards the limits declared in the app's code. A
-- transaction that releases jobs from a limit's wait list takes it in shared mode. A transaction that changes the limits takes it
-- exclusively. Internal.
create or replace function leasehold.declared_limits_lock_id() returns bigint
language sql
immutable
parallel safe
return hashtextextended('leasehold.declared_limits', 0);
