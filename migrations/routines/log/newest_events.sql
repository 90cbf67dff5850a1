-- leasehold.newest_events: events of jobs since a given time, newest first, at most p_cap. Reads the index of the feed
-- backwards, so the cost depends on the number of recent events, not on the size of the log. If p_cap rows come back,
-- there may be more, and the result covers only the time since its last row. Internal: overview and metrics call it.
create or replace function leasehold.newest_events(p_since timestamptz, p_cap int)
returns setof leasehold.job_events
language plpgsql
stable
rows 1000
set enable_seqscan = off
set jit = off
set enable_bitmapscan = off
as $$
declare
  e leasehold.job_events;
begin
  for e in
    select x.* from leasehold.job_events x order by x.xact_id desc, x.id desc limit p_cap
  loop
    -- Transactions do not end in the order of their ids. So continue after an event that is only a little too old.
    exit when e.at < p_since - interval '30 seconds';
    if e.at >= p_since then
      -- Callers keep all rows in memory, and these two columns can be large.
      e.result := null;
      if e.error is not null then
        e.error := jsonb_build_object('code', e.error -> 'code');
      end if;
      return next e;
    end if;
  end loop;
end
$$;
