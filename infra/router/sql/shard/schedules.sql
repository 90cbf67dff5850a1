-- When a schedule gets a queue of another shard, it travels through a transactional outbox. One transaction deletes it here
-- and stores it as sent. The router delivers it at least once, and the other shard ignores duplicates. So the schedule never
-- runs in two shards, and a crash cannot lose it.
create table if not exists leasehold_shard.schedule_outbox (
  id uuid primary key default gen_random_uuid(),
  schedule jsonb not null,
  actor text not null
);
create table if not exists leasehold_shard.schedule_inbox (id uuid primary key);

create or replace function leasehold_shard.schedule_queues(p_names text[])
returns table (name text, queue text, declared jsonb, is_sent boolean) language sql stable
security definer set search_path = pg_catalog, pg_temp as $$
  select s.name, s.queue, s.declared, false from leasehold.schedules s where s.name = any (p_names)
  union all
  select o.schedule ->> 'name', null, null, true from leasehold_shard.schedule_outbox o where o.schedule ->> 'name' = any (p_names)
$$;

-- Raises LH001 for a queue that cannot be created.
create or replace function leasehold_shard.ensure_queue(p_queue text)
returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  if leasehold.name_problem('queue', p_queue) is not null then
    raise using errcode = 'LH001', message = leasehold.name_problem('queue', p_queue);
  end if;
  insert into leasehold.queues (name) values (p_queue) on conflict do nothing;
end $$;

-- Changes a schedule as leasehold.put_schedule does, and takes it out of this database.
create or replace function leasehold_shard.send_schedule(p_schedule jsonb, p_next_slot_at timestamptz, p_actor text)
returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  s leasehold.schedules;
begin
  if leasehold.put_schedule(p_schedule - 'queue', p_next_slot_at, p_actor, true) is null then
    return;
  end if;
  delete from leasehold.schedules where name = p_schedule ->> 'name' returning * into s;
  perform leasehold.log_schedule_change(s, null, p_actor, 'Moved to another queue.');
  s.queue := p_schedule ->> 'queue';
  insert into leasehold_shard.schedule_outbox (schedule, actor) values (to_jsonb(s), p_actor);
end $$;

create or replace function leasehold_shard.sent_schedules()
returns table (id uuid, schedule jsonb, actor text) language sql stable
security definer set search_path = pg_catalog, pg_temp as $$
  select o.id, o.schedule, o.actor from leasehold_shard.schedule_outbox o
$$;

create or replace function leasehold_shard.receive_schedule(p_id uuid, p_schedule jsonb, p_actor text)
returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  s leasehold.schedules := jsonb_populate_record(null::leasehold.schedules, p_schedule);
begin
  insert into leasehold_shard.schedule_inbox values (p_id) on conflict do nothing;
  if found then
    -- Keeps a payload that is the JSON value null.
    s.payload := p_schedule -> 'payload';
    insert into leasehold.schedules select s.*;
    perform leasehold.log_schedule_change(null, s, p_actor, 'Moved from another queue.');
  end if;
end $$;

create or replace function leasehold_shard.forget_sent_schedule(p_id uuid)
returns void language sql
security definer set search_path = pg_catalog, pg_temp as $$ delete from leasehold_shard.schedule_outbox o where o.id = p_id $$;

-- leasehold.apply_declarations for the share of this database. p_names are all schedules of the app. One of the others may have
-- just arrived with its moving queue, and must not be deleted as if the code had dropped it.
create or replace function leasehold_shard.declare_share(p_app text, p_names text[], p_schedules jsonb, p_queues jsonb)
returns table (changed boolean, not_applied text[]) language sql
security definer set search_path = pg_catalog, pg_temp as $$
  select pg_advisory_xact_lock(hashtextextended('leasehold.apply_declarations', 0));
  select d.changed, d.not_applied
  from leasehold.apply_declarations(p_app, (
    select coalesce(jsonb_object_agg(s.name, s.declared), '{}') || p_schedules
    from leasehold.schedules s
    where s.name = any (p_names) and s.declared_by = p_app
  ), p_queues) d
$$;
