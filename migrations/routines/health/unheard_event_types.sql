-- leasehold.unheard_event_types: returns the types of event that could start, wake or cancel
-- jobs, but that a producer has only appended to the outbox. It reads the newest 10,000
-- events. A type drops out a day after its producer has switched to publishing.
-- Example: select * from leasehold.unheard_event_types();
create or replace function leasehold.unheard_event_types() returns table (type text)
language sql
stable
security definer
as $$
  select t.type
  from (
    select e.type
    from (
      select o.type, o.created_at, leasehold.is_only_appended(o) as is_unheard
      from leasehold.outbox_events o
      order by o.xact_id desc, o.position desc
      limit 10000
    ) e
    group by e.type
    having max(e.created_at) filter (where e.is_unheard) >= least(max(e.created_at), statement_timestamp() - interval '1 day')
  ) t
  where exists (select from leasehold.listeners l where l.event_type = t.type) or leasehold.is_keyed_event(t.type)
  order by 1
$$;
comment on function leasehold.unheard_event_types is 'roles: reader';
