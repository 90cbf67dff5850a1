-- leasehold.missing_listeners: returns the listeners with deliveries in a queue whose code isn't
-- running. A function counts as running for a minute longer than no_worker waits, so the result
-- includes code that is about to count as stopped. Internal.
--   is_app_running  true if other code of the listener's app has checked in since, or if a person
--                   has removed the listener. Otherwise the whole app is down
create or replace function leasehold.missing_listeners(p_queue text, p_cap int)
returns table (type text, since timestamptz, begins_at timestamptz, deliveries bigint, is_app_running boolean)
language plpgsql
stable
as $$
declare
  v_soon constant timestamptz := statement_timestamp() + interval '1 minute';
begin
  if not starts_with(p_queue, 'leasehold.delivery.')
    or (
      select bool_and(leasehold.listener_runs_until(l.event_type, l.job_type) > v_soon)
      from leasehold.listeners l where leasehold.delivery_queue(l.queue) = p_queue
    )
  then
    return;
  end if;
  return query
  select d.type, d.since, greatest(d.since + interval '2 minutes', d.until), d.deliveries, d.deliveries = 0 or (
    select exists (select from leasehold.code_versions n where n.app = v.app and n.seen_at > v.seen_at)
    from leasehold.code_versions v
    where leasehold.has_type(v, d.type)
    order by v.seen_at desc
    limit 1
  ) is not false or leasehold.type_runs_until(d.type) > v_soon
  from (
    select e.type, min(e.since) as since, sum(e.deliveries)::bigint as deliveries, max(u.until) as until
    from (
      select j.origin #>> '{listener,type}' as type, j.origin #>> '{event,type}' as event, min(j.created_at) as since,
        count(*) filter (where not leasehold.is_being_cancelled(s::leasehold.job_state)) as deliveries
      from (select x.* from leasehold.job_state x where x.queue = p_queue limit p_cap + 1) s
      cross join lateral leasehold.job_by_id(s.job_id) j
      group by 1, 2
    ) e
    -- Once a listener has ended, any code with its job type takes the deliveries that are left.
    cross join lateral (select case
      when exists (select from leasehold.listeners l where l.event_type = e.event collate "C" and l.job_type = e.type collate "C")
      then leasehold.listener_runs_until(e.event, e.type) else leasehold.type_runs_until(e.type)
    end) u (until)
    where u.until <= v_soon
    group by e.type
  ) d;
end
$$;
