-- leasehold.board_at: the board as it was at a given time, from the event log: jobs in pages, newest first, and which
-- queues were paused.
--
--   p_at      a time in the past
--   p_filter  a JSON object, any of: queue, queues (a list: only these), state at that time (pending, running,
--             succeeded, dead, escalated, cancelled)
--   p_limit   1 to 200
--   p_before  "next_before" of the previous page, or null
--
-- Each call reads at most 2,000 jobs, and skips up to 100,000 that were added after p_at. So a page may be short and
-- still have a "next_before": continue until it is null.
-- Jobs that retention has deleted since are missing.
-- Returns {"at", "jobs": [...], "next_before": id or null, "counts": {state: number among the jobs read}, "capped":
-- whether there were more jobs to read, "queues": [...]}. Only the first page has the last three; later pages have
-- null. Raises LH001.
-- Example: select leasehold.board_at(now() - interval '1 hour', '{"queue": "emails"}', 50, null);
create or replace function leasehold.board_at(p_at timestamptz, p_filter jsonb, p_limit int, p_before uuid)
returns jsonb
language plpgsql
stable
security definer
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_generic_plan
set enable_seqscan = off
set jit = off
set enable_bitmapscan = off
as $$
declare
  v_scan constant int := 2000;
  v_skip constant int := 100000;
  v_queue constant text := p_filter ->> 'queue';
  v_queues constant jsonb := p_filter -> 'queues';
  v_state constant text := p_filter ->> 'state';
  -- The time in an id may be up to a day later than the creation of the job.
  v_high uuid := least(p_before, leasehold.job_id_floor(p_at + interval '1 day'));
  v_jobs jsonb[] := '{}';
  v_counts jsonb := '{}';
  v_seen int := 0;
  v_last uuid;
  v_cut uuid;
  v_document jsonb;
  j leasehold.jobs;
begin
  if p_limit is null or p_limit not between 1 and 200 then
    raise exception using errcode = 'LH001', message = 'limit: must be between 1 and 200';
  end if;
  if p_at is null or p_at > clock_timestamp() then
    raise exception using errcode = 'LH001', message = 'at: must be a time in the past';
  end if;
  if v_state not in ('pending', 'running', 'succeeded', 'dead', 'escalated', 'cancelled') then
    raise exception using
      errcode = 'LH001',
      message = 'state: must be pending, running, succeeded, dead, escalated or cancelled';
  end if;
  -- Start just above the newest job that existed at that time.
  select coalesce(n.above, v_high) into v_high
  from (
    select x.created_at, lag(x.id) over w as above, lead(x.id) over w as below, row_number() over w as place
    from leasehold.jobs x
    where x.id < v_high
    window w as (order by x.id desc rows unbounded preceding)
  ) n
  where n.created_at <= p_at or n.place > v_skip or n.below is null
  limit 1;
  for j in
    select * from leasehold.jobs x where x.id < v_high order by x.id desc limit v_scan
  loop
    v_seen := v_seen + 1;
    v_last := j.id;
    continue when j.created_at > p_at
      or v_queue is not null and j.queue <> v_queue
      or v_queues is not null and not v_queues ? j.queue;
    -- Most jobs had succeeded. If such a job is only counted, it needs no document.
    v_document := null;
    if cardinality(v_jobs) >= p_limit or v_state <> 'succeeded' then
      select '{"state": "succeeded"}'::jsonb into v_document
      from leasehold.job_events e
      where e.job_id = j.id and e.next_state = 'succeeded' and e.at <= p_at;
    end if;
    v_document := coalesce(v_document, leasehold.past_job_document(j, p_at));
    continue when v_document is null;
    if p_before is null then
      v_counts := v_counts || jsonb_build_object(
        v_document ->> 'state', coalesce((v_counts ->> (v_document ->> 'state'))::int, 0) + 1
      );
    end if;
    continue when v_state is not null and v_document ->> 'state' <> v_state;
    if cardinality(v_jobs) < p_limit then
      v_jobs := v_jobs || v_document;
      v_cut := j.id;
    end if;
    -- The first page continues, to count the jobs.
    exit when cardinality(v_jobs) >= p_limit and p_before is not null;
  end loop;
  return jsonb_build_object(
    'at', leasehold.iso(p_at),
    'jobs', to_jsonb(v_jobs),
    'next_before', case
      when cardinality(v_jobs) >= p_limit then v_cut
      when v_seen = v_scan then v_last
    end,
    'counts', case when p_before is null then v_counts end,
    'capped', case when p_before is null then v_seen = v_scan end,
    'queues', case when p_before is null then leasehold.past_queues(p_at, v_queue, v_queues) end
  );
end
$$;
