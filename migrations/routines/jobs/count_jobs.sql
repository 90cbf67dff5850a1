-- leasehold.count_jobs: counts the jobs that match a filter, by state, as of one moment.
--
--   p_filter  as for leasehold.list_jobs
--   p_only    a JSON array of the queues to count, if the filter has no queue (default: all queues).
--             Each is searched separately, so that the tags of other queues use up no limit
--
-- It examines at most 100,000 jobs in each search, and stops after about a second.
-- Returns a count for each of the nine states, their "total", and "capped", which is true if it
-- stopped early. The real counts may then be higher. Raises LH001.
-- Example: select leasehold.count_jobs('{"tag": "import:17"}');
create or replace function leasehold.count_jobs(p_filter jsonb, p_only jsonb default null) returns jsonb
language plpgsql
stable
security definer
as $$
declare
  v_deadline constant timestamptz := clock_timestamp() + interval '1 second';
  v_most_jobs constant int := 100000;
  v_wanted constant text[] := leasehold.filter_states(p_filter);
  v_counts jsonb := '{"scheduled": 0, "queued": 0, "running": 0, "waiting": 0, "retrying": 0, "escalated": 0, "succeeded": 0,
    "dead": 0, "cancelled": 0}';
  v_total int := 0;
  v_is_capped boolean := false;
  v_filter jsonb;
  v_examined int;
  v_before uuid;
  v_page record;
  c record;
begin
  for v_filter in
    select p_filter where p_only is null or p_only ? (p_filter ->> 'queue')
    union
    select p_filter || jsonb_build_object('queue', q.name) from jsonb_array_elements_text(p_only) q (name) where p_filter ->> 'queue' is null
  loop
    v_examined := 0;
    v_before := null;
    loop
      v_page := leasehold.matching_ids(v_filter, v_before, v_deadline);
      for c in select x.state, x.jobs from leasehold.count_states(v_page.ids) x loop
        -- The state depends on the clock, so it may have changed since the search checked it.
        continue when c.state <> all (v_wanted);
        v_counts := v_counts || jsonb_build_object(c.state, (v_counts ->> c.state)::int + c.jobs);
        v_total := v_total + c.jobs;
      end loop;
      v_examined := v_examined + v_page.examined;
      v_before := v_page.last_id;
      exit when v_before is null or v_examined >= v_most_jobs or clock_timestamp() > v_deadline;
    end loop;
    v_is_capped := v_is_capped or v_before is not null;
  end loop;
  return v_counts || jsonb_build_object('total', v_total, 'capped', v_is_capped);
end
$$;
comment on function leasehold.count_jobs is 'roles: reader';

-- leasehold.matching_ids: returns the next page of the ids that match a filter, newest first. Internal.
--   last_id   the next page's p_before, or null on the last page
--   examined  how many jobs this page may have read
create or replace function leasehold.matching_ids(
  p_filter jsonb, p_before uuid, p_deadline timestamptz, out ids uuid[], out last_id uuid, out examined int
)
language plpgsql
stable
-- Plan each call separately, because the best index depends on which filters are set.
set plan_cache_mode = force_custom_plan
as $$
declare
  v_rows refcursor;
  v_matches boolean;
  v_is_last boolean;
begin
  ids := '{}';
  -- The index of tags answers the most common filter alone, so don't read the jobs' rows for it.
  if p_filter ->> 'tag' is not null and p_filter - 'tag' - 'queue' = '{}' then
    examined := 5000;
    ids := leasehold.candidate_jobs(
      p_filter, '00000000-0000-0000-0000-000000000000', coalesce(p_before, 'ffffffff-ffff-ffff-ffff-ffffffffffff'), examined + 1
    );
    last_id := case when cardinality(ids) > examined then ids[examined] end;
    ids := ids[:examined];
    return;
  end if;
  select s.found_rows, s.scan into v_rows, examined from leasehold.open_search(p_filter, p_before, p_deadline) s;
  loop
    fetch v_rows into last_id, v_matches, v_is_last;
    exit when not found;
    if v_matches then
      ids := array_append(ids, last_id);
    end if;
    exit when v_is_last;
  end loop;
  close v_rows;
end
$$;

-- leasehold.count_states: counts existing jobs by state. A state may have several rows. Internal.
create or replace function leasehold.count_states(p_job_ids uuid[]) returns table (state text, jobs int)
language sql
stable
as $$
  with live as materialized (
    select s.job_id, leasehold.live_state(s) as state from leasehold.job_state s where s.job_id = any (p_job_ids)
  )
  select l.state, count(*)::int from live l group by 1
  union all
  select f.state, count(*)::int
  from (select unnest(p_job_ids) except select l.job_id from live l order by 1) i (id)
  cross join lateral (select e.state from leasehold.finished_jobs e where e.job_id = i.id order by e.event_id desc limit 1) f
  group by 1
$$;
