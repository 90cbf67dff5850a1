-- Backlogs: whether jobs that have been due for 4 minutes are no problem, a warning or critical. For problems.sql.

-- leasehold.is_draining: whether a backlog is a batch that needs nobody: in the last 3 minutes, at least twice as many jobs have got
-- done as have joined it. That excuses 6 hours, so that a trickle does not hide it for ever. Internal.
create or replace function leasehold.is_draining(f leasehold.finding, p_stats leasehold.stats[]) returns boolean
language sql
stable
as $$
  select f.since > statement_timestamp() - interval '6 hours' and count(*) < 1000 and 2 * count(*) <= (
    select coalesce(sum(s.done + s.waited), 0) from unnest(p_stats) s
    where s.queue = f.queue and s.step_kind = '' and s.at > statement_timestamp() - interval '3 minutes'
  )
  -- Not from the stats, which count a delayed job when it is added.
  from unnest(leasehold.lanes('urgent', 'high', 'normal', 'low')) l (lane)
  cross join lateral (
    select from leasehold.job_state x
    where x.queue = f.queue and x.lane = l.lane and x.run_at between statement_timestamp() - interval '3 minutes' and statement_timestamp()
    order by x.run_at desc
    limit 1000
  ) joined
$$;

-- leasehold.keeps_growing: whether a queue is 30 minutes behind, and more jobs came than ended in each third of that time. Internal.
create or replace function leasehold.keeps_growing(f leasehold.finding, p_stats leasehold.stats[]) returns boolean
language sql
stable
as $$
  select count(*) = 3
  from (
    select from unnest(p_stats) s
    where f.since <= statement_timestamp() - interval '30 minutes'
      and s.queue = f.queue and s.step_kind = '' and s.at > statement_timestamp() - interval '30 minutes'
    group by date_bin('10 minutes', s.at, statement_timestamp())
    having sum(s.added) > sum(s.done + s.dead + s.expired)
  ) thirds
$$;

-- leasehold.starves_type: whether a type that got work done in most minutes has had none done for 4, while its jobs keep coming
-- and are due. A low priority or an sla says that they may wait. Internal.
create or replace function leasehold.starves_type(p_queue text, p_stats leasehold.stats[]) returns boolean
language sql
stable
as $$
  with stopped as materialized (
    select m.type
    from (
      select s.type, s.at, s.added, s.done + s.waited as good, max(s.at) filter (where s.done + s.waited > 0) over (partition by s.type) as last_at
      from unnest(p_stats) s
      where s.queue = p_queue and s.step_kind = ''
    ) m
    where m.last_at <= statement_timestamp() - interval '4 minutes'
    group by m.type
    having count(distinct m.at) filter (where m.good > 0 and m.at > m.last_at - interval '5 minutes') >= 3
      and count(distinct m.at) filter (where m.added > 0 and m.at > m.last_at) >= 3
  )
  select exists (table stopped) and exists (
    select from leasehold.longest_waiting(p_queue, 200) w
    where w.type in (table stopped) and w.run_at <= statement_timestamp() and w.lane = any (leasehold.lanes('urgent', 'high', 'normal'))
      and leasehold.sla((select leasehold.slas()) -> p_queue, w.type) is null
  )
$$;

-- leasehold.hangs_at: from when all of up to 20 running jobs of a queue count as hanging; null: none runs. After its last sign of
-- progress, a job has 4 minutes, or twice what its type usually takes. Internal.
create or replace function leasehold.hangs_at(p_queue text, p_stats leasehold.stats[]) returns timestamptz
language sql
stable
as $$
  with running as materialized (
    select (select j.type from leasehold.jobs j where j.id = r.job_id) as type, max(greatest(
      (select x.started_at from leasehold.job_state x where x.job_id = r.job_id), leasehold.progress_at(r.job_id),
      (select max(x.ended_at) from leasehold.steps x where x.job_id = r.job_id)
    )) as progress_at
    from leasehold.running_leases(p_queue, statement_timestamp(), (select t from leasehold.trusted_watermarks(p_queue, statement_timestamp()) t), 20) r
    group by 1
  ),
  counted as materialized (
    select s.* from leasehold.stats s where s.step_seconds = 1800 and s.queue = p_queue and s.fingerprint = ''
  ),
  half_hours as materialized (
    -- The length of a histogram gives its longest run. That of a job is the sum of its attempts, so it is divided among them. At
    -- most one retry per success counts, because the others may be of jobs that never succeed.
    select s.type, max(2 ^ ((length(s.runs::text) - 1) / 12 / 4.0) / case s.step_kind when '' then s.attempts else 1 end) as ms
    from (
      select x.*, 1 + (sum(x.waited) over kind + least(sum(x.retried) over kind, sum(x.done) over kind)) / nullif(sum(x.done) over kind, 0) as attempts
      from (
        table counted
        union all
        -- The first successes may not be rolled up yet.
        select y.* from unnest(p_stats) y where y.queue = p_queue and y.step_seconds = 60 and y.type not in (select c.type from counted c where c.runs > 0)
      ) x
      window kind as (partition by x.type, x.step_kind)
    ) s
    where s.runs > 0
    group by s.type, date_bin('30 minutes', s.at, 'epoch')
  )
  select max(r.progress_at + greatest(interval '4 minutes', case when r.progress_at <= statement_timestamp() - interval '4 minutes' then coalesce(
    -- The median ignores an earlier hang.
    (select interval '2 ms' * percentile_disc(0.5) within group (order by h.ms) from half_hours h where h.type = r.type),
    -- Before the first success, only a timeout above the default tells that the jobs are long.
    (select make_interval(secs => q.timeout_seconds / 2) from leasehold.queues q where q.name = p_queue and q.timeout_seconds > 900)
  ) end))
  from running r
$$;
