-- These functions provide the data for the backlog chart. No event is logged when a job becomes due, so we sample the waiting
-- jobs whenever stats are aggregated.
-- Gaps between samples are filled in from the jobs' wait times. For example, a job that has waited ten minutes counts toward each
-- of the last ten minutes. This can undercount, because it misses jobs that have already started. Repeating the previous sample
-- would be worse. The chart would show a backlog that had already drained, for as long as the database was asleep.

-- leasehold.read_backlog: returns the backlog over a time range. The parameters are the same as for leasehold.read_stats.
-- Returns {"count", "oldest_at"} for the current backlog, plus a "series" with one value per time bucket: the sum of each queue's
-- peak backlog. Buckets shorter than a minute get the value for the whole minute, without the jobs that didn't exist yet.
-- Example: select leasehold.read_backlog(60, date_trunc('hour', now()), 60, null);
create or replace function leasehold.read_backlog(p_step_seconds int, p_from timestamptz, p_steps int, p_queues jsonb) returns jsonb
language sql
stable
security definer
as $$
  with waiting as materialized (select * from leasehold.count_backlog(p_queues)),
  seen as materialized (
    select b.at, max(b.jobs) as jobs
    from (
      select s.* from leasehold.backlog_stats s
      where s.step_seconds = greatest(p_step_seconds, 60) and s.at > p_from - interval '1 minute' and (p_queues is null or p_queues ? s.queue)
      union all
      select s.* from waiting w, leasehold.backlog_steps(w.queue, w.since, w.jobs, greatest(p_step_seconds, 60)) s
    ) b
    group by b.at, b.queue
  ),
  summed as materialized (select s.at, sum(s.jobs) as jobs from seen s group by 1),
  added as materialized (
    select date_bin(make_interval(secs => p_step_seconds), j.created_at, p_from) as at, count(*) as jobs, (
      select date_bin(make_interval(secs => p_step_seconds), e.at, p_from)
      from leasehold.job_events e where e.job_id = j.id and e.type = 'claimed' order by e.id limit 1
    ) as started_at
    from (
      select x.id, x.queue, x.created_at from leasehold.jobs x
      where p_step_seconds < 60 and x.id >= leasehold.min_job_id(p_from - interval '1 minute') and exists (select from seen)
      order by x.id desc
      limit 10000
    ) j
    where p_queues is null or p_queues ? j.queue
    group by 1, 3
  )
  select jsonb_build_object(
    'count', (select coalesce(sum(n), 0) from waiting w, unnest(w.jobs) n),
    'oldest_at', (select leasehold.iso(min(t)) from waiting w, unnest(w.since) t),
    'series', array(
      -- We don't know when in its minute a sample was taken. Under steady traffic, later jobs have
      -- only replaced earlier ones, so don't go below the previous sample plus the jobs that were
      -- added since and hadn't started.
      select least(coalesce(s.jobs, 0), greatest(coalesce(s.jobs, 0) - a.later, coalesce(p.jobs, 0) + a.so_far))
      from generate_series(0, p_steps - 1) i
      cross join lateral (select p_from + make_interval(secs => i * p_step_seconds)) b (at)
      cross join lateral date_bin('1 minute', b.at, 'epoch') m (at)
      left join summed s on s.at = m.at
      left join summed p on p.at = m.at - interval '1 minute'
      cross join lateral (
        select coalesce(sum(x.jobs) filter (where x.at > b.at), 0) as later,
          coalesce(sum(x.jobs) filter (where x.at <= b.at and (x.started_at <= b.at) is not true), 0) as so_far
        from added x
        where x.at >= m.at and x.at < m.at + interval '1 minute'
      ) a
      order by i
    )
  )
$$;
comment on function leasehold.read_backlog is 'roles: reader';

-- leasehold.sample_backlog: stores a sample of the backlog for each bucket size in p_steps. It writes nothing if there is no
-- backlog, or if the current minute already has a sample. The caller must have locked the cursor. Internal.
create or replace function leasehold.sample_backlog(p_steps int[]) returns void
language plpgsql
as $$
begin
  if exists (select from leasehold.backlog_stats b where b.step_seconds = 60 and b.at > statement_timestamp() - interval '1 minute') then
    return;
  end if;
  insert into leasehold.backlog_stats
  select s.* from leasehold.count_backlog(null) w, unnest(p_steps) step, leasehold.backlog_steps(w.queue, w.since, w.jobs, step) s
  where s.jobs > coalesce((select b.jobs from leasehold.backlog_stats b where (b.step_seconds, b.at, b.queue) = (step, s.at, s.queue)), 0)
  on conflict (step_seconds, at, queue) do update set jobs = excluded.jobs;
end
$$;

-- leasehold.count_backlog: counts each queue's waiting work: jobs that are due but not running, and jobs or steps that are
-- blocked by a shared limit. Counting stops at 10,000 per queue, and 100,000 in total.
-- The work is grouped by the minute in which it started waiting. "since" and "jobs" are parallel arrays with each group's
-- earliest time and its count. Internal.
create or replace function leasehold.count_backlog(p_queues jsonb) returns table (queue text, since timestamptz[], jobs int[])
language sql
stable
as $$
  with flows as materialized (
    select f.queue, array_agg(f.id) as ids, array_agg(f.min_place) as min_places
    from (select distinct on (x.id) x.id, x.queue, x.min_place from leasehold.limit_flows x order by x.id limit 10000) f
    group by 1
  ),
  waiting as (
    select q.name, w.since
    from leasehold.live_queues() q (name)
    cross join lateral (
      select s.run_at
      from unnest(
        leasehold.lanes('leased', 'urgent', 'high', 'normal', 'low', 'parked'),
        (select t.watermarks from leasehold.trusted_watermarks(q.name, statement_timestamp()) t)
      ) l (lane, watermark)
      cross join lateral (
        select x.run_at from leasehold.job_state x
        where x.queue = q.name and x.lane = l.lane and x.run_at between coalesce(l.watermark, '-infinity') and statement_timestamp()
        order by x.run_at
        limit 10000
      ) s
      union all
      select t.since
      from flows f, unnest(f.ids, f.min_places) u (id, min_place), lateral (
        select x.since from leasehold.tickets x where x.flow_id = u.id and x.due_at is null and x.place >= u.min_place order by x.place limit 10000
      ) t
      where f.queue = q.name
      limit 10000
    ) w (since)
    where p_queues is null or p_queues ? q.name
    limit 100000
  )
  select m.name, array_agg(m.since), array_agg(m.jobs)
  from (select w.name, min(w.since) as since, count(*)::int as jobs from waiting w group by w.name, date_bin('1 minute', w.since, 'epoch')) m
  group by 1
$$;

-- leasehold.backlog_steps: takes one queue's waiting jobs from leasehold.count_backlog, and returns how many of them were already
-- waiting in each of the last 84 time buckets. No chart shows more buckets than that. Internal.
create or replace function leasehold.backlog_steps(p_queue text, p_since timestamptz[], p_jobs int[], p_step_seconds int)
returns setof leasehold.backlog_stats
language sql
stable
as $$
  select p_step_seconds, s.at, p_queue, (sum(sum(s.jobs)) over (order by s.at))::int
  from make_interval(secs => p_step_seconds) step, lateral (
    with joined as (
      select date_bin(step, greatest(w.since, statement_timestamp() - 83 * step), 'epoch') as at, w.jobs from unnest(p_since, p_jobs) w (since, jobs)
    )
    table joined union all select generate_series((select min(j.at) from joined j), statement_timestamp(), step), 0
  ) s
  group by s.at
$$;
