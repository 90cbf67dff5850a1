-- leasehold.list_changes: what people changed, newest first: queues, schedules and actions on jobs.
--
--   p_filter  a JSON object, any of: since, queue, queues (a list: only changes of these), actor
--   p_limit   1 to 200
--   p_cursor  the cursor of the last row of the previous page, or null
--
-- Each call reads at most 20,000 rows. If it stops there, that row has is_last, and no change unless it matches: continue
-- with its cursor. Raises LH001.
-- Example: select change from leasehold.list_changes('{"actor": "maria"}', 50, null);
create or replace function leasehold.list_changes(p_filter jsonb, p_limit int, p_cursor text)
returns table (at timestamptz, id bigint, cursor text, change jsonb, is_last boolean)
language plpgsql
stable
security definer
set search_path = pg_catalog, pg_temp
set jit = off
as $$
declare
  v_scan constant int := 20000;
  v_queue text := p_filter ->> 'queue';
  v_queues jsonb := p_filter -> 'queues';
  v_actor text := p_filter ->> 'actor';
  v_since timestamptz := coalesce(p_filter ->> 'since', '-infinity');
  v_at timestamptz := 'infinity';
  v_id bigint := 0;
begin
  if p_limit is null or p_limit not between 1 and 200 then
    raise exception using errcode = 'LH001', message = 'limit: must be between 1 and 200';
  elsif p_cursor !~ '^[0-9]{1,16}_[0-9]{1,18}$' then
    raise exception using errcode = 'LH001', message = 'cursor: must be the next_cursor of an earlier answer';
  elsif p_cursor is not null then
    v_at := timestamptz 'epoch' + split_part(p_cursor, '_', 1)::bigint * interval '1 microsecond';
    v_id := split_part(p_cursor, '_', 2);
  end if;
  return query
  select
    e.at,
    e.id,
    c.place,
    case when e.matches then
      '{"schedule": null, "count": null, "job_id": null, "job_type": null, "reason": null, "fields": []}'
        || coalesce(e.details, '{}')
        || jsonb_build_object('id', c.place, 'at', leasehold.iso(e.at), 'type', e.type, 'actor', e.actor, 'queue', e.queue)
    end,
    e.seen = v_scan
  from (
    select
      x.*,
      row_number() over (order by x.at desc, x.id desc) as seen,
      x.type <> 'push_rested'
        and (v_queue is null or x.queue = v_queue)
        and (v_queues is null or v_queues ? x.queue)
        and (v_actor is null or x.actor = v_actor) as matches
    from leasehold.queue_events x
    where (x.at, x.id) < (v_at, v_id) and x.at >= v_since
    order by x.at desc, x.id desc
    limit v_scan
  ) e
  cross join lateral (select format('%s_%s', (extract(epoch from e.at) * 1000000)::bigint, e.id)) c (place)
  where e.matches or e.seen = v_scan
  order by e.at desc, e.id desc
  limit p_limit;
end
$$;
