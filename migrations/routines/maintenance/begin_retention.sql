-- leasehold.begin_retention: stores how long the calling app wants events to be kept, and returns
-- true if it should run the retention now (see leasehold.begin_maintenance).
--
-- Only one of a schema's apps runs each hour's retention, so leasehold.retain_outbox applies the
-- longest periods that any of them has asked for. A request ends a week after it was last made.
--
--   p_every_seconds  as for leasehold.begin_maintenance
--   p_payload_days, p_event_days, p_inbox_days  as for leasehold.retain_outbox, but never null
--
-- Raises LH001. Example: select leasehold.begin_retention(3600, 30, 90, 90);
create or replace function leasehold.begin_retention(p_every_seconds int, p_payload_days int, p_event_days int, p_inbox_days int)
returns boolean
language plpgsql
security definer
as $$
declare
  v_now constant timestamptz := clock_timestamp();
  v_name constant text := concat_ws(' ', p_payload_days, p_event_days, p_inbox_days);
begin
  if not exists (select from leasehold.maintenance m where m.kind = 'keep' and m.name = v_name and m.at > v_now - interval '1 hour') then
    -- Apps that start together would otherwise lock each other's rows in opposite orders.
    perform pg_advisory_xact_lock(hashtextextended('leasehold.begin_retention', 0));
    -- If no app has been running, the first one to start must not end the others' requests.
    update leasehold.maintenance m set at = v_now
    where m.kind = 'keep' and (select max(k.at) from leasehold.maintenance k where k.kind = 'keep') < v_now - interval '2 days';
    delete from leasehold.maintenance m where m.kind = 'keep' and m.at < v_now - interval '7 days';
    insert into leasehold.maintenance (kind, name, at, payload_days, event_days, inbox_days)
    values ('keep', v_name, v_now, p_payload_days, p_event_days, p_inbox_days)
    on conflict (kind, name) do update set at = excluded.at;
  end if;
  return leasehold.begin_maintenance('retention', p_every_seconds);
end
$$;
comment on function leasehold.begin_retention is 'roles: service; internal';
