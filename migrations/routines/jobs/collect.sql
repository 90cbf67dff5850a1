-- Batches that fill. A new job with "collect" is an item, which is appended to the payload of a waiting job: its batch.
--
-- The first item adds the batch, with its own id, options and headers, due after wait_seconds. The item that fills it makes it due
-- at once. A batch takes items until its first claim, so every attempt sees the same list. In all else it is an ordinary job, whose
-- origin is {"collected": true}.
--
-- Items share a batch only if they are of one group: they have the same key, and agree in the options of leasehold.collect_group.
-- collected_items keeps what belongs to the item alone: its id, which makes the call idempotent, its unique key and its tags.
--
-- Only the lock on the batch's row in job_state must be right: a claim skips that row until the producer has committed, and a
-- producer that cannot have the lock adds another batch. The rest serves to fill batches well. Producers take turns, by a lock on
-- a slot of their group, and append to the newest batch of that slot. Usually all use slot 0. If an open transaction keeps it, the
-- others move on to the next one, unless their batches must run in order.

-- leasehold.collect_problem: the rule that a new item breaks, or null. Internal.
create or replace function leasehold.collect_problem(p_job jsonb) returns text
language plpgsql
stable
as $$
declare
  n constant leasehold.new_job := jsonb_populate_record(null::leasehold.new_job, p_job);
begin
  return case
    when to_regnamespace('leasehold_shard') is not null then 'collect: does not work behind a shard router; use runBatch'
    when (n.collect @? 'strict $.size ? (@ >= 1 && @ <= 1000 && @ == @.floor())') is not true then 'collect.size: must be an integer between 1 and 1000'
    when (n.collect @? 'strict $.wait_seconds ? (@ >= 0.001 && @ <= 316224000)') is not true then 'collect.wait: must be between 1 ms and 10 years'
    when coalesce(n.dedup_key, n.debounce_key) is not null
      then 'collect: keeps every item, so an item has no dedup key and no debounce; to drop repeats, give it a unique key'
    when n.delay_ms > 0 or n.run_at is not null
      then 'collect: its wait says when the batch runs, so an item has no delay and no time; let a delayed job add the item'
  end;
end
$$;

-- leasehold.collect_group: the group of an item. A hash, so that the key, which may name a user, is not stored. Internal.
create or replace function leasehold.collect_group(p_job jsonb) returns bytea
language plpgsql
stable
as $$
declare
  n constant leasehold.new_job := jsonb_populate_record(null::leasehold.new_job, p_job);
begin
  -- Attempts and the like are not part of it, because leasehold.with_declared sets them only for a while after a deploy.
  return sha256(convert_to(jsonb_build_array(n.queue, n.type, n.collect ->> 'key', coalesce(n.schema_version, 1),
    coalesce(n.priority, 'normal'), n.ordering_key, n.cancel_on, n.expires_in_seconds)::text, 'UTF8'));
end
$$;

-- leasehold.collect_items: stores the items among these valid jobs. The caller has locked their ids and unique keys, and the groups
-- that are in order. Returns the jobs, each item with a nonce, by which leasehold.batch_of_item tells that it is new. Internal.
create or replace function leasehold.collect_items(p_jobs jsonb, p_now timestamptz, p_actor text, p_key_seq bigint) returns jsonb
language plpgsql
as $$
declare
  g record;
begin
  select jsonb_agg(i.job || jsonb_build_object('nonce', coalesce((i.job ->> 'nonce')::int, (random() * 2e9)::int)) order by i.ord)
  into p_jobs
  from jsonb_array_elements(p_jobs) with ordinality i (job, ord);
  for g in
    select leasehold.collect_group(i.job) as id, array_agg(i.ord::int - 1 order by i.ord) as indexes
    from jsonb_array_elements(p_jobs) with ordinality i (job, ord)
    where i.job ->> 'collect' is not null
    group by 1
    order by 1
  loop
    perform leasehold.fill_batches(g.id, p_jobs, g.indexes, p_now, p_actor, p_key_seq);
  end loop;
  return p_jobs;
end
$$;

-- leasehold.fill_batches: stores the items of one group, which are at p_indexes of p_jobs. It writes each batch once. Internal.
create or replace function leasehold.fill_batches(p_group bytea, p_jobs jsonb, p_indexes int[], p_now timestamptz, p_actor text, p_key_seq bigint)
returns void
language plpgsql
as $$
declare
  -- Each append writes the whole payload again, so a batch is full well below the limit for payloads.
  v_full_bytes constant int := 262144;
  v_most_bytes constant int := 1048576;
  v_collect constant jsonb := p_jobs -> p_indexes[1] -> 'collect';
  v_size constant int := v_collect -> 'size';
  v_slot constant int := case when v_collect -> 'in_order' = 'true' then 0 else leasehold.take_collect_slot(p_group, p_now) end;
  v_seq constant bigint := nextval('leasehold.ordering_key_seq');
  r leasehold.job_state := leasehold.lock_open_batch(p_group, v_slot);
  v_next int := 1;
  v_first int;
  v_id uuid;
  v_count int;
  v_bytes int;
  v_item_bytes int;
  v_items jsonb[];
  v_types jsonb;
  v_is_full boolean;
  n leasehold.new_job;
begin
  while v_next <= cardinality(p_indexes) loop
    select r.job_id, null, '{}', '{}', count(*), coalesce(sum(c.bytes), 0) into v_id, v_first, v_items, v_types, v_count, v_bytes
    from leasehold.collected_items c
    where c.job_id = r.job_id;
    loop
      v_is_full := v_count >= v_size or v_bytes >= v_full_bytes;
      exit when v_is_full or v_next > cardinality(p_indexes);
      n := jsonb_populate_record(null::leasehold.new_job, p_jobs -> p_indexes[v_next]);
      -- With room for its comma, and for its index in the type annotations.
      v_item_bytes := octet_length(concat(n.payload, n.payload_types)) + 10;
      exit when v_count > 0 and v_bytes + v_item_bytes > v_most_bytes;
      -- Before a deploy gave the type its "collect", the same item may have become a job of its own.
      insert into leasehold.collected_items (id, job_id, seq, slot, position, bytes, nonce, group_id, queue, type, unique_key, tags, event_id)
      select n.id, coalesce(v_id, n.id), v_seq + v_next - 1, v_slot, v_count, v_item_bytes, n.nonce, p_group, n.queue, n.type, n.unique_key,
        nullif(array(select jsonb_array_elements_text(n.tags)), '{}'), n.origin #>> '{event,id}'
      where not exists (select from leasehold.jobs j where j.id = n.id)
        and not exists (select from leasehold.unique_key_holders(n.queue, n.type, n.unique_key, n.app))
      on conflict do nothing;
      if found then
        v_id := coalesce(v_id, n.id);
        v_first := coalesce(v_first, p_indexes[v_next]);
        v_items := array_append(v_items, n.payload);
        if n.payload_types is not null then
          v_types := v_types || jsonb_build_object(v_count, n.payload_types);
        end if;
        v_count := v_count + 1;
        v_bytes := v_bytes + v_item_bytes;
      end if;
      v_next := v_next + 1;
    end loop;

    if v_first is not null and r.job_id is null then
      perform leasehold.store_jobs(jsonb_build_array((p_jobs -> v_first) - '{unique_key,tags}'::text[] || jsonb_build_object(
        'payload', v_items,
        'payload_types', nullif(v_types, '{}'),
        'origin', '{"collected": true}'::jsonb,
        'run_at', case when not v_is_full then p_now + (v_collect -> 'wait_seconds')::float8 * interval '1 second' end
      )), array[n.queue], p_now, p_actor, p_key_seq + v_first, v_first);
    elsif v_first is not null then
      update leasehold.jobs j
      set payload = j.payload || to_jsonb(v_items), payload_types = nullif(coalesce(j.payload_types, '{}') || v_types, '{}'),
        build = coalesce(n.build, j.build), run_at = least(j.run_at, case when v_is_full then p_now end)
      where j.id = v_id;
      update leasehold.job_state s
      set response_bytes = s.response_bytes + leasehold.response_bytes(to_jsonb(v_items)) + leasehold.response_bytes(v_types)
      where s.job_id = v_id;
      if v_is_full and r.run_at > clock_timestamp() then
        perform leasehold.edit_pending(r, p_now, null, p_actor);
      end if;
    end if;
    r := null;
  end loop;
end
$$;

-- leasehold.take_collect_slot: locks a slot of a group until the commit, and returns it. It waits for the producer before it until
-- half a second after p_now, because otherwise any two concurrent items would make two batches. Internal.
create or replace function leasehold.take_collect_slot(p_group bytea, p_now timestamptz) returns int
language plpgsql
-- This restores the caller's value at the end.
set lock_timeout = '500ms'
as $$
declare
  v_name constant text := encode(p_group, 'hex');
  v_taken constant int := coalesce(nullif(current_setting('leasehold.collect_slots', true), ''), '0');
  v_slot int := 0;
begin
  -- Advisory locks take room in the server's memory, so a transaction with many groups does without.
  perform set_config('leasehold.collect_slots', (v_taken + 1)::text, true);
  if v_taken >= 50 or pg_try_advisory_xact_lock(hashtextextended(v_name, 0)) then
    return 0;
  end if;
  for i in 1 .. (select coalesce(max(c.slot), 0) from leasehold.collected_items c where c.group_id = p_group) loop
    continue when (leasehold.open_batch(p_group, i)).job_id is null;
    if pg_try_advisory_xact_lock(hashtextextended(v_name, i)) then
      return i;
    end if;
    v_slot := i;
  end loop;
  loop
    begin
      perform set_config('lock_timeout', greatest(50, 500 - extract(epoch from clock_timestamp() - p_now) * 1000)::int::text, true);
      perform pg_advisory_xact_lock(hashtextextended(v_name, v_slot));
      return v_slot;
    exception
      when lock_not_available or deadlock_detected then v_slot := v_slot + 1;
    end;
  end loop;
end
$$;

-- leasehold.open_batch: the newest batch of a slot, if it has never been claimed and is still going to run. Internal.
create or replace function leasehold.open_batch(p_group bytea, p_slot int) returns leasehold.job_state
language plpgsql
as $$
declare
  c leasehold.collected_items;
  r leasehold.job_state;
begin
  select x.* into c from leasehold.collected_items x where x.group_id = p_group and x.slot = p_slot order by x.seq desc limit 1;
  select s.* into r from leasehold.job_state s where s.job_id = c.job_id;
  if r.fencing_token > 0 or r.stop_reason is not null or leasehold.is_being_cancelled(r)
    -- An item that joined an overdue batch would expire before its time.
    or r.expires_at is not null and least(r.run_at, r.expires_at) <= clock_timestamp()
  then
    return null;
  end if;
  return r;
end
$$;

-- leasehold.lock_open_batch: locks leasehold.open_batch, or returns null. It never waits, and keeps no lock on a running job. Internal.
create or replace function leasehold.lock_open_batch(p_group bytea, p_slot int) returns leasehold.job_state
language plpgsql
as $$
declare
  r leasehold.job_state := leasehold.open_batch(p_group, p_slot);
begin
  if r.job_id is null then
    return null;
  -- No claim is near, so spare the subtransaction: see leasehold.lock_if_waiting.
  elsif r.run_at > clock_timestamp() + interval '1 second' and current_setting('transaction_isolation') = 'read committed' then
    select s.* into r from leasehold.job_state s where s.job_id = r.job_id and s.fencing_token = 0 for no key update skip locked;
    return r;
  end if;
  begin
    -- Postgres keeps the lock on a row that a claim has just changed, although it no longer matches. The error releases it.
    select s.* into strict r from leasehold.job_state s where s.job_id = r.job_id and s.fencing_token = 0 for no key update skip locked;
    return r;
  exception
    -- At repeatable read, the batch may have changed since the snapshot. That must not fail the app's transaction.
    when no_data_found or serialization_failure then return null;
  end;
end
$$;

-- leasehold.batch_of_item: the row of leasehold.enqueue_batch for an item, after leasehold.collect_items. Null if a job of its own
-- has its id or its unique key. Internal.
create or replace function leasehold.batch_of_item(n leasehold.new_job, p_index int) returns leasehold.enqueued_job
language plpgsql
as $$
declare
  c leasehold.collected_items;
  e leasehold.enqueued_job;
begin
  select x.* into c from leasehold.collected_items x where x.id = n.id;
  if not found then
    select x.* into c
    from leasehold.unique_key_holders(n.queue, n.type, n.unique_key, n.app) h
    join leasehold.collected_items x on x.id = h.item_id;
  elsif c.nonce <> n.nonce and (c.queue, c.type, leasehold.with_defaults((select j.payload -> c.position from leasehold.jobs j where j.id = c.job_id), n.defaults))
    is distinct from (n.queue, n.type, coalesce(n.payload, 'null'))
  then
    raise exception using
      errcode = 'LH002',
      message = format('jobs[%s].id: this id already belongs to a job with another queue, type or payload', p_index);
  end if;
  -- The producer compares the two times to see whether the batch is due, so the second is the present.
  select j.id, case when c.id <> n.id then 'duplicate' when c.nonce = n.nonce then 'created' else 'exists' end, j.queue, j.type,
    leasehold.lane_priority(j.home_lane), j.max_attempts, coalesce(s.run_at, j.run_at), clock_timestamp()
  into e
  from leasehold.jobs j
  left join leasehold.job_state s on s.job_id = j.id and s.fencing_token = 0
  where j.id = c.job_id;
  return e;
end
$$;

-- leasehold.erase_items: the part of leasehold.delete_jobs for the items with a tag. What happens depends on their batch:
--   it was never claimed   they are taken out, and counted in "erased". A batch without items is cancelled
--   it has finished        it gets the tag, so that the caller deletes it, because its steps, logs and result may quote them
--   it is dead             the same, if it has no other items. Those have yet to be done, so otherwise it is kept as "shared"
--   it has begun           it is kept as "not_ended", because a replay needs the same list
-- "traces" is for leasehold.erase_traces. Internal.
create or replace function leasehold.erase_items(
  p_tag text, p_only jsonb, p_internal jsonb, p_actor text, out erased int, out kept jsonb, out traces jsonb
)
language plpgsql
as $$
declare
  v_is_shared boolean;
  v_id uuid;
  b record;
  r leasehold.job_state;
begin
  select 0, '{}', '[]' into erased, kept, traces;
  for b in
    select c.job_id, c.queue, jsonb_agg(jsonb_build_object('queue', c.queue, 'kind', 'started_by', 'value', c.event_id)) as traces
    from leasehold.collected_items c
    where c.tags @> array[p_tag] and (p_only is null or p_only ? c.queue)
    group by 1, 2
    order by 1
  loop
    if p_internal is not null and (p_internal ? b.queue or leasehold.is_internal_queue(b.queue)) then
      kept := kept || jsonb_build_object(b.job_id, 'internal');
      continue;
    end if;
    select s.* into r from leasehold.job_state s where s.job_id = b.job_id;
    r := leasehold.lock_if_waiting(r, false);
    v_is_shared := exists (select from leasehold.collected_items c where c.job_id = b.job_id and (p_tag = any (c.tags)) is not true);
    if r.fencing_token = 0 and r.stop_reason is null then
      erased := erased + leasehold.remove_items(b.job_id, p_tag);
      if not v_is_shared then
        -- The caller counts the job.
        erased := erased - 1;
        perform leasehold.end_cancelled(r, p_actor, 'deleted');
      end if;
    elsif r.job_id is not null and (v_is_shared or r.lane <> leasehold.lane('dead')) then
      kept := kept || jsonb_build_object(b.job_id, case r.lane when leasehold.lane('dead') then 'shared' else 'not_ended' end);
      continue;
    end if;
    traces := traces || b.traces;
    -- A batch that this one is a rerun of has the items too.
    v_id := b.job_id;
    while v_id is not null loop
      if v_id is distinct from r.job_id or not v_is_shared then
        with tagged as (
          update leasehold.jobs j set tags = j.tags || p_tag where j.id = v_id and (p_tag = any (j.tags)) is not true returning j.queue
        )
        insert into leasehold.job_tags (tag, job_id, queue) select p_tag, v_id, t.queue from tagged t;
      end if;
      v_id := (select e.details ->> 'rerun_of' from leasehold.job_events e where e.job_id = v_id order by e.id limit 1);
    end loop;
  end loop;
end
$$;

-- leasehold.remove_items: takes the items with a tag out of a locked batch, and returns how many they were. Internal.
create or replace function leasehold.remove_items(p_job_id uuid, p_tag text) returns int
language plpgsql
as $$
declare
  v_count int;
begin
  delete from leasehold.collected_items c where c.job_id = p_job_id and p_tag = any (c.tags);
  get diagnostics v_count = row_count;
  with rest as (
    select c.id, c.position as was, row_number() over (order by c.position) - 1 as position from leasehold.collected_items c where c.job_id = p_job_id
  ),
  moved as (update leasehold.collected_items c set position = t.position from rest t where c.id = t.id)
  update leasehold.jobs j
  set (payload, payload_types, headers) = (
    select coalesce(jsonb_agg(j.payload -> t.was order by t.was), '[]'),
      jsonb_object_agg(t.position, j.payload_types -> t.was::text) filter (where j.payload_types ? t.was::text),
      case when min(t.was) = 0 then j.headers else '{}' end
    from rest t
  )
  where j.id = p_job_id;
  -- By this write, a producer at repeatable read notices the change.
  update leasehold.job_state s set response_bytes = s.response_bytes where s.job_id = p_job_id;
  -- A stored response may show the old payload. Nothing else has a copy yet.
  perform leasehold.erase_copies(array[p_job_id]);
  return v_count;
end
$$;
