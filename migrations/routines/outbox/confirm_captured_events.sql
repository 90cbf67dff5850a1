-- With change data capture, another program reads outbox_events from a replication slot. Nothing tells us which events it has
-- read, only a position in the write-ahead log: the slot's confirmed_flush_lsn. An event's commit position isn't known when it is
-- appended, so we take a snapshot, and then read the log's current position. All events in the snapshot committed before it.
--
-- It isn't enough that the slot passes this position. A slot that is dropped and created again starts at the end of the log, and
-- nothing in the catalogue tells it from the old one. So the slot must also pass a position that we read after that. A new slot
-- only does so once its reader streams, and by then a reader that follows the guide has sent the older events from the table.
--
-- Each time the slot passes outbox_slot.lsn, the snapshots therefore move up one step: seen, passed, confirmed.

-- leasehold.confirm_captured_events: marks the events that a slot's reader has confirmed as published, up to 1,000 per shard and lane.
-- It then leases the free shards until its next look, so that outbox_next_due doesn't wake a relay sooner. Waiting costs an event
-- no attempts.
--
--   p_slot         the name of a logical replication slot of this database
--   p_environment  as for leasehold.claim
--
-- Returns how many events were marked, and whether others are still waiting.
-- Example: select * from leasehold.confirm_captured_events('leasehold_outbox');
create or replace function leasehold.confirm_captured_events(p_slot text, p_environment text default null)
returns table (published int, waiting boolean)
language plpgsql
security definer
as $$
declare
  v_page constant int := 1000;
  v_now constant timestamptz := clock_timestamp();
  v_slot record;
  c leasehold.outbox_slot;
begin
  perform leasehold.reject_if(case when p_slot is null or p_slot !~ '^[a-z0-9_]{1,63}$' then 'slot: must be the name of a replication slot' end);
  perform leasehold.check_environment(p_environment, true) where p_environment is not null;
  -- This upsert serialises concurrent callers.
  insert into leasehold.outbox_slot as o (name, checked_at, moved_at) values (p_slot, v_now, v_now)
  on conflict (name) do update set checked_at = v_now
  returning o.* into c;

  select r.confirmed_flush_lsn as lsn into v_slot from pg_catalog.pg_replication_slots r
  where r.slot_name = p_slot and r.database = current_database() and r.wal_status is distinct from 'lost';
  if not found then
    c.lost_at := coalesce(c.lost_at, v_now);
    select null, null, null into c.seen, c.passed, c.lsn;
  -- After a restore into another cluster, the stored position may be ahead of the log, and then means nothing.
  elsif c.lsn is null or c.lsn > pg_current_wal_insert_lsn() then
    select leasehold.log_snapshot(), null, pg_current_wal_insert_lsn() into c.seen, c.passed, c.lsn;
  elsif v_slot.lsn > c.lsn then
    c.lost_at := case when c.passed is null then c.lost_at end;
    select leasehold.log_snapshot(), c.seen, coalesce(c.passed, c.confirmed), pg_current_wal_insert_lsn(), v_now
    into c.seen, c.passed, c.confirmed, c.lsn, c.moved_at;
  end if;
  update leasehold.outbox_slot o
  set seen = c.seen, passed = c.passed, confirmed = c.confirmed, lsn = c.lsn, moved_at = c.moved_at, lost_at = c.lost_at
  where o.name = p_slot;

  -- Events in the held lane failed with an earlier target. The reader gets them like any others.
  with shards as materialized (
    select h.shard from leasehold.outbox_shards h where h.leased_until <= v_now for no key update skip locked
  ),
  captured as materialized (
    select p.shard, p.lane, p.position
    from shards s, unnest(leasehold.lanes('publishable', 'held')) l (lane),
      lateral (select x.* from leasehold.outbox_pending x where x.shard = s.shard and x.lane = l.lane order by x.position limit v_page) p
    where pg_visible_in_snapshot((select e.xact_id from leasehold.outbox_events e where e.id = p.event_id), c.confirmed)
  ),
  gone as (
    delete from leasehold.outbox_pending q using captured d
    where (q.shard, q.lane, q.position) = (d.shard, d.lane, d.position)
    returning q.event_id
  ),
  ended as (
    update leasehold.outbox_holds o set run_at = null, quarantined_at = null, sending_token = null from gone g where o.event_id = g.event_id
  ),
  marked as (
    insert into leasehold.outbox_published (event_id, outcome, at, attempts, by)
    select g.event_id, 'published', v_now, 1, 'slot:' || p_slot from gone g
    on conflict (event_id) do nothing
  ),
  -- Look again at once after a full page. Otherwise wait 2 to 60 seconds: the longer the slot has stood still, the longer.
  leased as (
    update leasehold.outbox_shards h
    set owner = 'slot:' || p_slot, claim_id = null, fencing_token = h.fencing_token + 1, claimed_at = v_now,
      leased_until = v_now + case
        when (select count(*) from gone) >= v_page then interval '0'
        else least(greatest((v_now - c.moved_at) / 10, '2 seconds'), '60 seconds')
      end
    from shards s where h.shard = s.shard
  )
  select count(*) into published from gone;
  delete from leasehold.outbox_holds o where not exists (
    select from leasehold.outbox_pending p
    where p.aggregate_type = o.aggregate_type and p.aggregate_id = o.aggregate_id and p.lane = leasehold.lane('held')
  ) and o.run_at is null and o.quarantined_at is null;
  waiting := exists (select from leasehold.outbox_pending);
  return next;
end
$$;
comment on function leasehold.confirm_captured_events is 'roles: service';
