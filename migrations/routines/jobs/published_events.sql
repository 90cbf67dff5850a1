-- Each published event leaves a *receipt*, so that its id finds it, also if nobody heard it. A
-- receipt has no payload and no key. What the event did is read from the rows that it wrote:
--   listeners  their jobs and deliveries have ids that follow from the event's
--   woke       a wait that takes an event keeps a signal with the event's id
--   cancelled  a cancel records only the topic, so we credit an event only if no other one fits

-- leasehold.store_receipts: stores a receipt for each event of a call. The call is idempotent.
-- Internal.
--   p_deliveries, p_jobs  as for leasehold.publish_deliveries
--   p_keyed               an object for each event, which has "topic" if the event has a key
create or replace function leasehold.store_receipts(p_deliveries jsonb, p_jobs jsonb, p_actor text, p_keyed jsonb) returns void
language plpgsql
as $$
declare
  v_count int;
begin
  insert into leasehold.published_events (id, has_key, type, actor, listeners, tags)
  select (x.event ->> 'id')::uuid, (p_keyed -> (e.place::int - 1) ? 'topic') is true, x.event ->> 'type', p_actor,
    array(
      select l.job_type from leasehold.listeners l
      where l.event_type = x.event ->> 'type' collate "C" and not p_deliveries -> 'listed' -> l.event_type ? l.job_type
      union all
      select jsonb_array_elements_text(p_deliveries -> 'listed' -> (x.event ->> 'type'))
    ),
    -- The first tag is event:<id>.
    case when x.tags -> 1 is not null then array(select jsonb_array_elements_text(x.tags - ('event:' || (x.event ->> 'id')))) end
  from jsonb_array_elements(p_deliveries -> 'events') with ordinality e (entry, place),
    lateral (
      select coalesce(e.entry #> '{job,origin,event}', p_jobs -> (e.entry ->> 'at')::int #> '{origin,event}', p_jobs #> '{0,for_all,origin,event}'),
        coalesce(e.entry #> '{job,tags}', p_jobs -> (e.entry ->> 'at')::int -> 'tags', p_jobs #> '{0,for_all,tags}')
      offset 0
    ) x (event, tags)
  -- Two calls with the same events lock them in the same order.
  order by 1
  on conflict do nothing;
  get diagnostics v_count = row_count;
  if v_count < jsonb_array_length(p_deliveries -> 'events') then
    perform leasehold.wait_for_standby_at_commit();
  end if;
end
$$;

-- leasehold.get_published_event: returns an event with the jobs that it reached, or null.
--
-- Returns {"id", "type", "published_at", "published_by", "tags", "has_key", "key", "listeners",
-- "woke", "cancelled"}. "key" is null once the keyed event has been deleted, or if it is too long.
-- A listener is {"type", "job_id", "outcome"}, where the outcome is one of:
--   started  it has a job
--   pending  its delivery has yet to become a job. job_id is the delivery's
--   no_job   a key merged its job into another, its delivery was dropped, or its job was deleted
-- "woke" and "cancelled" have up to 100 {"job_id", "type"} each.
-- Example: select leasehold.get_published_event('…');
create or replace function leasehold.get_published_event(p_id uuid) returns jsonb
language plpgsql
stable
security definer
as $$
begin
  return (select leasehold.describe_receipt(p) from leasehold.published_events p where p.id = p_id);
end
$$;
comment on function leasehold.get_published_event is 'roles: reader';

-- leasehold.list_published_events: returns a page of events, newest first.
--
--   p_filter  {"type", "key", "tag"}, each optional. A key needs its type, and finds an event only
--             while its keyed event is stored
--   p_limit   1 to 200
--   p_cursor  the previous page's next_cursor, or null for the first page
--
-- A call examines a few thousand events at most, so a short page may still have a next_cursor.
-- Returns {"events", "next_cursor"}, with events as from leasehold.get_published_event. Raises
-- LH001.
-- Example: select leasehold.list_published_events('{"type": "order.paid"}', 50);
create or replace function leasehold.list_published_events(p_filter jsonb, p_limit int, p_cursor text default null) returns jsonb
language plpgsql
stable
security definer
-- Allow bitmap scans, because they are the only way to use a GIN index.
set enable_bitmapscan = on
-- Plan each call separately, because the best index depends on which filters are set.
set plan_cache_mode = force_custom_plan
as $$
declare
  v_most constant int := 2000;
  v_type constant text collate "C" := p_filter ->> 'type';
  v_topic constant text collate "C" := leasehold.short_topic(v_type || '=' || (p_filter ->> 'key'));
  v_tag constant text := p_filter ->> 'tag';
  -- A cursor is the last event's time in microseconds since 1970, and its id.
  v_at timestamptz := 'infinity';
  v_id uuid := 'ffffffff-ffff-ffff-ffff-ffffffffffff';
  v_ids uuid[] := '{}';
  v_tagged leasehold.published_events[];
  v_seen int := 0;
  v_has_more boolean := false;
  v_rows refcursor;
  r record;
begin
  perform leasehold.check_range('limit', p_limit, 1, 200);
  perform leasehold.reject_if(coalesce(leasehold.unknown_name(p_filter, '{type,key,tag}'), case
    when p_filter ->> 'key' is not null and v_type is null then 'key: must be given together with "type"'
    when p_cursor !~ '^[0-9]{1,16}_[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' then 'cursor: must be the next_cursor of an earlier response'
  end));
  if p_cursor is not null then
    v_at := timestamptz 'epoch' + split_part(p_cursor, '_', 1)::bigint * interval '1 microsecond';
    v_id := split_part(p_cursor, '_', 2);
  end if;

  if v_topic is not null then
    open v_rows for
      select k.at, k.id, exists (
        select from leasehold.published_events p where p.id = k.id and (v_tag is null or v_tag = any (p.tags))
      ) as matches
      from leasehold.keyed_events k
      where k.topic = v_topic and k.at <= v_at and (k.at, k.id) < (v_at, v_id)
      order by k.at desc, k.id desc
      limit v_most + 1;
  else
    open v_rows for
      select p.at, p.id, v_tag is null or v_tag = any (p.tags) as matches
      from leasehold.published_events p
      where (v_type is null or p.type = v_type) and (p.at, p.id) < (v_at, v_id)
      order by p.at desc, p.id desc
      limit v_most + 1;
  end if;
  loop
    fetch v_rows into r;
    exit when not found;
    v_has_more := v_seen = v_most or cardinality(v_ids) = p_limit;
    exit when v_has_more;
    v_seen := v_seen + 1;
    v_at := r.at;
    v_id := r.id;
    v_ids := case when r.matches then v_ids || r.id else v_ids end;
  end loop;
  close v_rows;

  -- The tag is rare among the newest events. If it is rare altogether, its index has the rest.
  if v_has_more and cardinality(v_ids) < p_limit and v_topic is null then
    v_tagged := array(
      with tagged as materialized (select p from leasehold.published_events p where p.tags @> array[v_tag])
      select t.p from tagged t limit v_most + 1
    );
    if cardinality(v_tagged) <= v_most then
      v_has_more := false;
      for r in
        select p.at, p.id from unnest(v_tagged) p
        where (v_type is null or p.type = v_type) and (p.at, p.id) < (v_at, v_id)
        order by p.at desc, p.id desc
      loop
        v_has_more := cardinality(v_ids) = p_limit;
        exit when v_has_more;
        v_at := r.at;
        v_id := r.id;
        v_ids := v_ids || r.id;
      end loop;
    end if;
  end if;
  return jsonb_build_object(
    'events', array(select leasehold.get_published_event(i) from unnest(v_ids) i),
    'next_cursor', case when v_has_more then (extract(epoch from v_at) * 1000000)::bigint || '_' || v_id end
  );
end
$$;
comment on function leasehold.list_published_events is 'roles: reader';

-- leasehold.describe_receipt: builds the result of leasehold.get_published_event. Internal.
create or replace function leasehold.describe_receipt(p leasehold.published_events) returns jsonb
language plpgsql
stable
-- A page calls this for each event, and its own setting would plan each of those calls.
set plan_cache_mode = force_generic_plan
as $$
declare
  k constant leasehold.keyed_events := (select x from leasehold.keyed_events x where x.id = p.id);
begin
  return jsonb_build_object(
    'id', p.id, 'type', p.type, 'published_at', leasehold.iso(p.at), 'published_by', p.actor, 'tags', coalesce(p.tags, '{}'),
    'has_key', p.has_key,
    -- A longer topic may end in a hash (see leasehold.short_topic).
    'key', case when char_length(k.topic) < 100 then substr(k.topic, char_length(p.type) + 2) end,
    'listeners', array(
      select jsonb_build_object('type', l.type, 'job_id', coalesce(f.job_id, f.delivery_id), 'outcome',
        case when f.job_id is not null then 'started' when f.delivery_id is not null then 'pending' else 'no_job' end)
      from (
        select unnest(p.listeners) collate "C"
        union
        -- A repeated publish may have reached a listener that was deployed in between.
        select j.type
        from (select g.job_id from leasehold.job_tags g where g.tag = 'event:' || p.id limit 200) t, leasehold.job_by_id(t.job_id) j
        where j.id = leasehold.listener_job_id(p.id, j.type)
      ) l (type), lateral (
        select (select j.id from leasehold.jobs j where j.id = leasehold.listener_job_id(p.id, l.type)),
          (select s.job_id from leasehold.job_state s where s.job_id = leasehold.listener_job_id(p.id, 'leasehold.delivery ' || l.type))
        offset 0
      ) f (job_id, delivery_id)
      order by l.type
    ),
    'woke', array(
      select jsonb_build_object('job_id', j.id, 'type', j.type)
      from (select x.job_id, x.taken, x.is_event from leasehold.signals x where x.id = p.id limit 1000) g, leasehold.job_by_id(g.job_id) j
      where g.taken and g.is_event and j.id is not null
      order by j.id
      limit 100
    ),
    'cancelled', case when k.id is null then '{}' else leasehold.cancelled_by_event(k) end
  );
end
$$;

-- leasehold.cancelled_by_event: returns up to 100 jobs that this event has certainly cancelled,
-- because no other one came on its topic between their start and their end. Internal.
create or replace function leasehold.cancelled_by_event(k leasehold.keyed_events) returns jsonb[]
language plpgsql
stable
-- Allow bitmap scans, because they are the only way to use a GIN index.
set enable_bitmapscan = on
as $$
begin
  return array(
    select jsonb_build_object('job_id', j.id, 'type', j.type)
    from (
      select x.id, x.type, x.created_at from leasehold.jobs x where x.cancel_on @> array[k.topic collate "default"] limit 1000
    ) j, leasehold.job_end(j.id) f
    where f.state = 'cancelled' and f.reason = 'event ' || k.topic collate "default"
      and k.at between j.created_at and f.finished_at and j.id <> all (k.spared_ids)
      and (
        select true from leasehold.keyed_events o
        where o.topic = k.topic and o.at between j.created_at and f.finished_at and o.id <> k.id and j.id <> all (o.spared_ids)
        limit 1
      ) is null
    order by j.id
    limit 100
  );
end
$$;
