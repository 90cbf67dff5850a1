-- leasehold.stuck_relay: finds outbox events that are quarantined, or unpublished after 4 minutes, and the error that holds them up.
-- It reads at most p_cap + 1 events per shard and lane. Internal.
--
-- The problem depends on how long events have waited, and not on whether the latest attempts failed. So it starts once when a
-- receiver goes down, and lasts until the backlog is gone, however unevenly the receiver recovers.
create or replace function leasehold.stuck_relay(p_cap int) returns setof leasehold.finding
language plpgsql
stable
as $$
declare
  v_grace constant interval := '4 minutes';
  v_count bigint;
  v_since timestamptz;
  v_critical_at timestamptz;
  v_error jsonb;
  v_quarantined_at constant timestamptz := (select min(h.quarantined_at) from leasehold.outbox_holds h);
begin
  -- A quarantined event only blocks its own aggregate, so that aggregate's events don't make the problem critical. Nor do they
  -- between a replay, which resets the attempts, and the next attempt.
  select count(*), min(e.due_since), v_grace + min(e.due_since) filter (where l.lane = leasehold.lane('publishable') or (
    select h.quarantined_at is null and (h.attempt > 0 or h.last_error is null) from leasehold.outbox_holds h
    where h.aggregate_type = e.aggregate_type and h.aggregate_id = e.aggregate_id
  ))
  into v_count, v_since, v_critical_at
  from leasehold.outbox_shards s
  cross join lateral (values (leasehold.lane('publishable'), s.watermark), (leasehold.lane('held'), 0)) l (lane, watermark)
  cross join lateral (
    select p.due_since, p.aggregate_type, p.aggregate_id from leasehold.outbox_pending p
    where p.shard = s.shard and p.lane = l.lane and p.position >= l.watermark
    order by p.position
    limit p_cap + 1
  ) e;
  if v_count = 0 then
    return;
  end if;

  -- If events are overdue, name the error of an event that is being retried, so that an old quarantined event can't hide the
  -- cause of an outage. Otherwise such failures are only passing, and the problem is the quarantine.
  if v_critical_at <= statement_timestamp() then
    select h.last_error into v_error
    from leasehold.outbox_shards s
    cross join lateral (
      select x.last_error, x.attempt, x.last_failed_at from leasehold.outbox_holds x
      where x.shard = s.shard and x.run_at is not null
      order by x.run_at desc
      limit 50
    ) h
    where h.last_error is not null
    -- Prefer an event that has failed repeatedly, because a single failure may have nothing to do with the problem.
    order by h.attempt > 2 desc, h.last_failed_at desc
    limit 1;
  end if;
  v_error := coalesce(v_error, (
    select h.last_error from leasehold.outbox_holds h where h.quarantined_at is not null order by h.quarantined_at desc limit 1
  ));

  -- If ten aggregates are quarantined, the fault is probably not in single events.
  if exists (select from leasehold.outbox_holds h where h.quarantined_at is not null offset 9) then
    v_critical_at := v_since + v_grace;
  end if;
  return query select 'stuck_relay', null::text, v_since, least(v_since + v_grace, v_quarantined_at), v_count,
    jsonb_build_object('critical_at', v_critical_at, 'cause', case when v_quarantined_at is not null then 'quarantine' end,
      'error_code', v_error ->> 'code', 'error_message', left(v_error ->> 'message', 200));
end
$$;
