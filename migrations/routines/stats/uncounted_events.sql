-- leasehold.uncounted_events: the first p_limit events that leasehold.stats does not include yet, from transactions
-- below p_before. The planner inlines it, so it runs with the settings of its caller. Internal.
create or replace function leasehold.uncounted_events(p_before xid8, p_limit int)
returns table (
  xact_id xid8, id bigint, job_id uuid, at timestamptz, since timestamptz, type text, next_state text, details jsonb, error jsonb
)
language sql
stable
as $$
  select e.xact_id, e.id, e.job_id, e.at, e.since, e.type, e.next_state, e.details, e.error
  from leasehold.job_events e
  where (e.xact_id, e.id) > ((select c.xact_id from leasehold.stats_cursor c), (select c.event_id from leasehold.stats_cursor c))
    and e.xact_id < p_before
  order by e.xact_id, e.id
  limit p_limit
$$;
