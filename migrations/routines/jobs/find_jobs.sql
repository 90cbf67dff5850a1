-- leasehold.find_jobs: returns the ids of a page of jobs, newest first. It selects the jobs of
-- leasehold.list_jobs, and those of an action.
--
--   p_filter  as for leasehold.list_jobs. With dead_reason, died_from or died_until, only dead jobs match
--   p_limit   1 to 10,000
--   p_before  the previous page's next_cursor, or null for the first page
--   p_only    a JSON array of the queues to search (default: all queues)
--   p_errors  for how many of the first jobs to look up the last error
--
-- A short page may still have a next_cursor, so keep paging until it is null.
-- Returns {"ids", "errors", "next_cursor"}. An error has "id", "fingerprint" and "message". Raises LH001.
-- Example: select leasehold.find_jobs('{"state": "queued"}', 1000, null);
create or replace function leasehold.find_jobs(
  p_filter jsonb,
  p_limit int,
  p_before uuid,
  p_only jsonb default null,
  p_errors int default 0
)
returns jsonb
language plpgsql
stable
security definer
-- Plan each call separately, because the best index depends on which filters are set.
set plan_cache_mode = force_custom_plan
as $$
declare
  v_ids uuid[] := '{}';
  v_last uuid;
  v_matches boolean;
  v_is_last boolean;
  v_rows refcursor;
begin
  perform leasehold.check_range('limit', p_limit, 1, 10000);
  select s.found_rows into v_rows from leasehold.open_search(p_filter, p_before, clock_timestamp() + interval '100 ms') s;
  loop
    fetch v_rows into v_last, v_matches, v_is_last;
    exit when not found;
    if v_matches then
      v_ids := array_append(v_ids, v_last);
    end if;
    exit when v_is_last or cardinality(v_ids) >= p_limit;
  end loop;
  close v_rows;
  if p_only is not null then
    v_ids := array(select j.id from leasehold.jobs j where j.id = any (v_ids) and p_only ? j.queue order by j.id desc);
  end if;
  if coalesce(p_filter ->> 'dead_reason', p_filter ->> 'died_from', p_filter ->> 'died_until') is not null then
    v_ids := array(
      select s.job_id from leasehold.job_state s
      where s.job_id = any (v_ids) and s.lane + 0 = leasehold.lane('dead')
        and s.stop_reason = coalesce(p_filter ->> 'dead_reason', s.stop_reason)
        and s.stopped_at >= coalesce((p_filter ->> 'died_from')::timestamptz, '-infinity')
        and s.stopped_at < coalesce((p_filter ->> 'died_until')::timestamptz, 'infinity')
      order by s.job_id desc
    );
  end if;
  return jsonb_build_object('ids', v_ids, 'next_cursor', v_last, 'errors', array(
    select e.error - 'code' || jsonb_build_object('id', s.job_id)
    from leasehold.job_state s, leasehold.last_error(s) e (error)
    where s.job_id = any (v_ids[:p_errors]) and e.error is not null
    order by s.job_id desc
  ));
end
$$;
comment on function leasehold.find_jobs is 'roles: reader; internal';
