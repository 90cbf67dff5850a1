-- leasehold.list_errors: errors by queue, type and fingerprint: the newest 100,000 jobs that are dead now, and the automatic
-- retries since p_from. Returns the first p_limit groups (at most 200), by dead jobs and then by retries.
--
--   p_step_seconds, p_from, p_queues, p_type  as in leasehold.read_stats
--   p_fingerprint                             only this fingerprint, or null
--
-- `is_new`: the error first came in the last 24 hours, and not in the 13 days before.
-- `trend` is {step: count}. `left_out` is the number of further groups in the first row, and 0 in the others.
-- Example: select * from leasehold.list_errors(60, date_trunc('hour', now()), null, null, null, 200);
create or replace function leasehold.list_errors(
  p_step_seconds int, p_from timestamptz, p_queues jsonb, p_type text, p_fingerprint text, p_limit int
)
returns table (
  queue text, type text, fingerprint text, dead bigint, retried numeric, first_at text, last_at text, is_new boolean,
  sample jsonb, trend jsonb, left_out bigint
)
language sql
stable
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
set enable_hashjoin = off
set enable_mergejoin = off
as $$
  with failures as (
    select
      s.queue collate "C", s.type collate "C", s.fingerprint collate "C", s.step, 0 as dead, s.retried::int, s.first_at, s.last_at,
      s.last_job_id as job_id
    from leasehold.current_stats(p_step_seconds, p_from, p_from, p_queues, p_type) s
    where s.fingerprint <> '' and s.retried > 0 and (p_fingerprint is null or s.fingerprint = p_fingerprint)
    union all
    select
      d.queue, j.type, d.fingerprint, greatest(floor(date_part('epoch', d.dead_at - p_from) / p_step_seconds), -1)::int, 1, 0,
      d.dead_at, d.dead_at, d.job_id
    from (
      select l.job_id, l.queue, l.dead_at, l.fingerprint
      from leasehold.dead_jobs l
      where l.lane = leasehold.lane('dead') and (p_queues is null or p_queues ? l.queue)
      order by l.dead_at desc
      limit 100000
    ) d
    join leasehold.jobs j on j.id = d.job_id
    where (p_type is null or j.type = p_type) and (p_fingerprint is null or d.fingerprint = p_fingerprint)
  ),
  steps as (
    select
      f.queue, f.type, f.fingerprint, f.step, sum(f.dead)::int as dead, sum(f.retried) as retried, min(f.first_at) as first_at,
      max(f.last_at) as last_at, (array_agg(f.job_id order by f.dead desc, f.last_at desc))[1] as job_id
    from failures f
    group by 1, 2, 3, 4
  ),
  chosen as (
    select
      s.queue, s.type, s.fingerprint, sum(s.dead) as dead, sum(s.retried) as retried, min(s.first_at) as first_at,
      max(s.last_at) as last_at, (array_agg(s.job_id order by s.dead > 0 desc, s.step desc))[1] as job_id,
      jsonb_object_agg(s.step, s.dead + s.retried) as trend, count(*) over () as groups
    from steps s
    group by 1, 2, 3
    order by 4 desc, 5 desc, 1, 2, 3
    limit least(p_limit, 200)
  )
  select
    c.queue, c.type, c.fingerprint, c.dead, c.retried, leasehold.iso(c.first_at), leasehold.iso(c.last_at),
    c.first_at > now() - interval '24 hours' and (c.queue, c.type, c.fingerprint) not in (
      select distinct o.queue, o.type, o.fingerprint
      from leasehold.stats o
      where o.step_seconds = 7200 and o.at < now() - interval '24 hours' and o.first_at < now() - interval '24 hours'
    ),
    -- Messages can hold personal data. They are looked up, not copied, so that they are deleted with their job.
    (
      select jsonb_build_object(
        'job_id', c.job_id, 'name', left(x.error ->> 'name', 100),
        'message', left(concat_ws(': ', x.error ->> 'message', leasehold.root_cause(x.error)), 500)
      )
      from coalesce(
        (select d.error from leasehold.job_state d where d.job_id = c.job_id and c.dead > 0),
        (
          select e.error from leasehold.job_events e
          where e.job_id = c.job_id and coalesce(e.fingerprint, e.error ->> 'code') = c.fingerprint
          order by e.id desc
          limit 1
        )
      ) x (error)
    ),
    c.trend,
    case when row_number() over () = 1 then c.groups - count(*) over () else 0 end
  from chosen c
$$;
-- The caller adds up the rows of several databases.
comment on function leasehold.list_errors is $$
  roles: reader;
  front: rows and leasehold_front.database_of((response).queue) = database
$$;
