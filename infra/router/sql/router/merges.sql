-- In this file, p_responses is a JSON object with the response of each database by name. Null means that it was left out.

create or replace function leasehold_router.left_out(p_responses jsonb)
returns jsonb language sql immutable as $$
  select jsonb_strip_nulls(jsonb_build_object('databases_left_out', jsonb_agg(a.key order by a.key)))
  from jsonb_each(p_responses) a
  where a.value = 'null'
$$;

-- The items of one list in all responses. During a move, only those from the current database of the queue count.
create or replace function leasehold_router.items(p_responses jsonb, p_list text)
returns setof jsonb language sql stable as $$
  select i
  from jsonb_each(p_responses) a, jsonb_array_elements(nullif(a.value -> p_list, 'null')) i
  where leasehold_router.database_of(coalesce(i ->> 'queue', i ->> 'name')) = a.key
$$;

-- Merges pages that start at the same cursor. p_key is the field of an item that serves as its cursor.
-- A database with a next cursor has not read beyond it, so the merged page must end at the nearest of these cursors.
create or replace function leasehold_router.merge_pages(
  p_responses jsonb, p_list text, p_key text, p_limit int, p_descending boolean default false, p_cursor text default 'next_cursor'
)
returns jsonb language plpgsql stable as $$
declare
  v_end text;
  v_items jsonb[];
begin
  select case when p_descending then max(c.key) else min(c.key) end into v_end
  from (select (a.value ->> p_cursor) collate "C" from jsonb_each(p_responses) a) c (key);
  v_items := array(
    select r.item
    from (select i, (i ->> p_key) collate "C" from leasehold_router.items(p_responses, p_list) i) r (item, key)
    where v_end is null or case when p_descending then r.key >= v_end else r.key <= v_end end
    order by case when p_descending then r.key end desc, r.key
    limit p_limit
  );
  return jsonb_build_object(p_list, v_items, p_cursor, coalesce(v_items[p_limit] ->> p_key, v_end))
    || leasehold_router.left_out(p_responses);
end $$;

-- A page of dead jobs, or of jobs that need a person.
create or replace function leasehold_router.list_stopped(p_dead boolean, p_limit int, p_after text, p_only jsonb)
returns jsonb language sql as $$
  select m.page || jsonb_build_object('jobs', array(select j - 'cursor' from jsonb_array_elements(m.page -> 'jobs') j))
  from (
    select leasehold_router.merge_pages(jsonb_object_agg(a.database, a.response), 'jobs', 'cursor', p_limit)
    from leasehold_all.stopped_page(p_dead, p_limit, p_after, p_only) a
  ) m (page)
$$;

create or replace function leasehold_router.merge_dashboards(p_responses jsonb, p_limit int)
returns jsonb language sql stable as $$
  select leasehold_router.merge_pages(p_responses, 'jobs', 'id', p_limit, true, 'next_before') || jsonb_build_object(
    'at', b.at,
    'capped', b.capped,
    -- Only the first page has capped, counts and queues.
    'counts', case when b.capped is not null then (
      select coalesce(jsonb_object_agg(s.state, s.jobs), '{}')
      from (
        select c.key, sum(c.value::int) from jsonb_each(p_responses) a, jsonb_each(a.value -> 'counts') c group by c.key
      ) s (state, jobs)
    ) end,
    'queues', case when b.capped is not null then
      array(select q from leasehold_router.items(p_responses, 'queues') q order by (q ->> 'name') collate "C" limit 200)
    end
  )
  from (select min(a.value ->> 'at'), bool_or((a.value ->> 'capped')::boolean) from jsonb_each(p_responses) a) b (at, capped)
$$;

create or replace function leasehold_router.merge_problems(p_responses jsonb)
returns jsonb language sql stable as $$
  select leasehold_router.left_out(p_responses) || jsonb_build_object(
    'at', max(a.value ->> 'at'),
    'check_at', min(a.value ->> 'check_at'),
    'problems', leasehold.worst_first(array(
      select p
      from jsonb_each(p_responses) d, jsonb_array_elements(d.value -> 'problems') p
      where d.key = case when p ->> 'queue' is null then 'home' else leasehold_router.database_of(p ->> 'queue') end
    ))
  )
  from jsonb_each(p_responses) a
$$;

create or replace function leasehold_router.merge_overviews(p_responses jsonb, p_limit int)
returns jsonb language plpgsql stable as $$
declare
  v_queues constant jsonb[] := array(
    select q from leasehold_router.items(p_responses, 'queues') q
    order by
      least(q ->> 'oldest_due_at', q ->> 'oldest_expired_at'), least(q ->> 'oldest_escalated_at', q ->> 'oldest_dead_at'),
      (q ->> 'name') collate "C"
  );
begin
  return leasehold_router.merge_problems(p_responses) || (
    select jsonb_build_object(
      'live_database', 'home',
      'queues', v_queues[:p_limit],
      'left_out', sum((a.value ->> 'left_out')::int) + greatest(cardinality(v_queues) - p_limit, 0)
    )
    from jsonb_each(p_responses) a
  );
end $$;

create or replace function leasehold_router.merge_metrics(p_responses jsonb)
returns jsonb language sql stable as $$
  select leasehold_router.merge_problems(p_responses) || jsonb_build_object(
    'counted_up_to', min((m ->> 'counted_up_to')::int),
    'queues', array(select q from leasehold_router.items(p_responses, 'queues') q order by (q ->> 'name') collate "C"),
    'left_out', sum((m ->> 'left_out')::int),
    'recent', leasehold_router.merge_recent(p_responses),
    'lost', array(select l from leasehold_router.items(p_responses, 'lost') l order by (l ->> 'queue') collate "C", l ->> 'kind'),
    -- The connections are those of the fullest server, because a sum would hide it from the alert.
    'database', (array_agg(m -> 'database' order by (m #>> '{database,connections}')::real / (m #>> '{database,max_connections}')::int desc))[1]
      || jsonb_build_object(
        'lock_waits', sum((m #>> '{database,lock_waits}')::bigint),
        'dead_rows', sum((m #>> '{database,dead_rows}')::bigint),
        'live_rows', sum((m #>> '{database,live_rows}')::bigint)
      ),
    'outbox', jsonb_build_object(
      'oldest_unpublished_at', min(m #>> '{outbox,oldest_unpublished_at}'),
      'oldest_quarantined_at', min(m #>> '{outbox,oldest_quarantined_at}')
    ),
    'last_tick_at', max(m ->> 'last_tick_at'),
    'read_ms', sum((m ->> 'read_ms')::numeric)
  )
  from jsonb_each(p_responses) a (database, m)
  where m <> 'null'
$$;

-- A busy database counts its transitions over a shorter time than a quiet one. Rates are counts divided by one common time,
-- so each count is scaled to the longest time.
create or replace function leasehold_router.merge_recent(p_responses jsonb)
returns jsonb language sql stable as $$
  with spans as (
    select
      a.database, m #> '{recent,queues}' as queues, (m ->> 'at')::timestamptz as at,
      greatest(extract(epoch from (m ->> 'at')::timestamptz - (m #>> '{recent,from}')::timestamptz), 0.001) as seconds
    from jsonb_each(p_responses) a (database, m)
    where m <> 'null'
  )
  select jsonb_build_object('from', leasehold.iso(longest.at - make_interval(secs => longest.seconds)), 'queues', (
    select coalesce(jsonb_object_agg(q.key, q.value || jsonb_build_object(
      'transitions', (
        select jsonb_object_agg(t.key, round(t.value::int * longest.seconds / s.seconds)) from jsonb_each(q.value -> 'transitions') t
      ),
      'retries', array(
        select r || jsonb_build_object('count', round((r ->> 'count')::int * longest.seconds / s.seconds))
        from jsonb_array_elements(q.value -> 'retries') r
      )
    )), '{}')
    from spans s, jsonb_each(s.queues) q
    where leasehold_router.database_of(q.key) = s.database
  ))
  from (select max(s.at), max(s.seconds) from spans s) longest (at, seconds)
$$;
