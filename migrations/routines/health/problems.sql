-- Health: every way in which work can fail to happen. The board, the command line, the metrics and the alerts all read it here.
-- Nothing is stored for it: each call derives the problems from the live jobs and the stats.
--
--   kind             when                                                              count
--   no_worker        jobs are due, and no worker has come for 2 minutes                due jobs
--   failing          most attempts of a job type fail (leasehold.failing_queues)       jobs that retry
--   missed_schedule  a slot is 2 minutes overdue, or the schedule cannot add its job   schedules
--   unknown_type     workers have declined a job for 2 minutes                         jobs
--   stuck_relay      an event is unpublished after 4 minutes, or is quarantined        events
--   quarantined      a job's rows are broken, so that it cannot be claimed             jobs
--   blocked_key      jobs wait behind a dead or unanswered job of their ordering key   keys
--   dead_children    a parent waits until a person retries or discards its children    parents
--   dead             jobs are dead                                                     jobs
--   late             a job has been due for 4 minutes, with no pause or rate limit     due jobs
--   unanswered       a job has needed a person for 4 minutes                           jobs

-- leasehold.problems: what is wrong now, the worst first. Its cost grows with the number of queues, not of jobs.
--   p_queues  a JSON array: only these queues, and not the relay; null: all
--
-- Returns {"at", "problems": [{"kind", "queue", "since", "count", "capped"}], "check_at"}. There is one problem per kind and queue.
-- Some name an example: "type", "job_id", or "schedule" with its "error". `capped`: there are more than `count`.
-- Before `check_at`, only a write can begin or end a problem. It is null if nothing waits for a time.
-- Example: select leasehold.problems('["emails"]');
create or replace function leasehold.problems(p_queues jsonb default null)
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
  v_now constant timestamptz := statement_timestamp();
  v_queues constant text[] := array(select l.queue from leasehold.live_queues() l (queue) where p_queues is null or p_queues ? l.queue);
  v_cap constant int := greatest(50, least(1000, 20000 / greatest(cardinality(v_queues), 1)));
begin
  -- Each part returns suspects. A suspect is a problem from begins_at on. One without a kind only asks for another check.
  return (
    with tried as materialized (
      select array(select t from unnest(v_queues) q (name), leasehold.tried_jobs(q.name, v_cap) t) as jobs
    ),
    suspects (kind, queue, since, begins_at, count, facts) as materialized (
      select s.* from tried t, leasehold.failing_queues(t.jobs) s
      union all select s.* from tried t, leasehold.unrunnable_jobs(t.jobs) s
      union all select * from leasehold.waiting_queues(v_queues, v_cap)
      union all select * from leasehold.stopped_jobs(v_queues, v_cap)
      union all select * from leasehold.missed_schedules()
      union all select * from leasehold.stuck_events(v_cap) where p_queues is null
    )
    select jsonb_build_object(
      'at', leasehold.iso(v_now),
      'problems', leasehold.worst_first(array_agg(
        jsonb_build_object('kind', s.kind, 'queue', s.queue, 'since', leasehold.iso(s.since))
          || leasehold.capped(s.count, v_cap) || jsonb_strip_nulls(coalesce(s.facts, '{}'))
      ) filter (where s.kind is not null and s.begins_at <= v_now)),
      -- Rounded up, because the text has only milliseconds.
      'check_at', leasehold.iso(min(s.begins_at) filter (where s.begins_at > v_now and s.begins_at < '9999-01-01') + interval '999 us')
    )
    from suspects s
    where p_queues is null or p_queues ? s.queue
  );
end
$$;
comment on function leasehold.problems is 'roles: reader; front: merge by merge_problems()';

-- leasehold.worst_first: sorts problems by kind, dead jobs by their number, and then by age. Internal.
create or replace function leasehold.worst_first(p_problems jsonb[]) returns jsonb
language sql
immutable
as $$
  select to_jsonb(array(
    select p from unnest(p_problems) p
    order by
      array_position(
        '{no_worker,failing,missed_schedule,unknown_type,stuck_relay,quarantined,blocked_key,dead_children,dead,late,unanswered}',
        p ->> 'kind'
      ),
      case p ->> 'kind' when 'dead' then p -> 'count' end desc, p ->> 'since', (p ->> 'queue') collate "C"
  ))
$$;

-- leasehold.tried_jobs: live jobs of a queue that have an attempt behind them. The index job_state_stopped_by_age lists those
-- that back off, but not by queue, and not the others, such as parents that wait. A retry is due soon or was due lately, so
-- this reads p_cap + 1 jobs per lane on either side of now. Internal.
create or replace function leasehold.tried_jobs(p_queue text, p_cap int)
returns setof leasehold.job_state
language plpgsql
stable
rows 10
as $$
declare
  v_now constant timestamptz := statement_timestamp();
  f leasehold.claim_floors;
begin
  select t.* into f from leasehold.trusted_floors(p_queue, v_now) t;
  return query
  select near.*
  from unnest(leasehold.lanes('leased', 'urgent', 'high', 'normal', 'low', 'parked'), f.floors) l (lane, floor)
  cross join lateral (
    (
      select s.* from leasehold.job_state s
      where s.queue = p_queue and s.lane = l.lane and s.run_at between coalesce(l.floor, '-infinity') and v_now
      order by s.run_at desc
      limit p_cap + 1
    )
    union all
    (
      select s.* from leasehold.job_state s
      where s.queue = p_queue and s.lane = l.lane and s.run_at > v_now and l.lane + 0 <> leasehold.lane('leased')
      order by s.run_at
      limit p_cap + 1
    )
  ) near
  where near.fencing_token > (near.lane = leasehold.lane('leased'))::int
  union all
  select s.*
  from leasehold.running_leases(p_queue, v_now, f, p_cap + 1) l
  cross join lateral (select x.* from leasehold.job_state x where x.job_id = l.job_id offset 0) s
  where s.fencing_token > 1;
end
$$;

-- leasehold.failing_queues: the suspects for `failing`. Internal.
-- A minute is good for a job type if at least half of its attempts succeeded, or reached a wait. The type is failing if one of
-- its jobs retries, and 3 attempts have failed since its last good minute, the first of them a minute ago. A minute without
-- attempts is not good, so an outage does not end when its retries get rare. Waits count for nothing once 3 jobs have failed twice
-- in a row, because a workflow may pass many waits on its way to the step that fails.
create or replace function leasehold.failing_queues(p_tried leasehold.job_state[])
returns table (kind text, queue text, since timestamptz, begins_at timestamptz, count bigint, facts jsonb)
language sql
stable
as $$
  with retrying as materialized (
    select t.queue, (select j.type from leasehold.jobs j where j.id = t.job_id) as type, t.job_id, n.failures
    from unnest(p_tried) t
    cross join lateral (
      -- A step with retries of its own spends no attempt of its job.
      select greatest(t.attempt - (t.lane = leasehold.lane('leased'))::int, case
        when t.fencing_token > t.attempt and (t.fingerprint is not null or t.lane = leasehold.lane('leased')) then (
          select max(x.count) from leasehold.steps x where x.job_id = t.job_id and x.state in ('begun', 'retrying')
        )
      end) as failures
      offset 0
    ) n
    where n.failures > 0
  ),
  stuck as materialized (
    select r.queue, r.type from retrying r where r.failures >= 2 group by 1, 2 having count(*) >= 3
  ),
  outcomes (queue, type, until, ok, failed, own_failed, failed_at, jobs) as (
    select r.queue, r.type, 'infinity'::timestamptz, 0, 0, 0, null::timestamptz, count(*) from retrying r group by 1, 2
    union all
    select s.queue, s.type, s.at + interval '1 minute', s.done + s.waited * ((s.queue, s.type) not in (table stuck))::int,
      s.retried + s.dead, 0, s.at + interval '1 minute', 0
    from leasehold.stats s
    where s.step_seconds = 60 and s.fingerprint = '' and s.queue = any (array(select distinct r.queue from retrying r))
    union all
    -- The stats keep minutes for three hours.
    select s.queue, s.type, least(s.at + interval '2 hours', statement_timestamp() - interval '3 hours'), 1, 0, 0, null, 0
    from leasehold.stats s
    where s.step_seconds = 7200 and s.at < statement_timestamp() - interval '3 hours' and s.fingerprint = ''
      and s.queue = any (array(select distinct r.queue from retrying r))
      and s.done + s.waited * ((s.queue, s.type) not in (table stuck))::int >= greatest(s.retried + s.dead, 1)
    union all
    select j.queue, j.type, date_bin('1 minute', e.at, 'epoch') + interval '1 minute', e.is_ok::int, (not e.is_ok)::int, 0,
      case when not e.is_ok then e.at end, 0
    from (
      select x.job_id, x.at, x.type, not leasehold.is_failure(x.type, x.details) as is_ok
      from leasehold.job_events x
      where (x.xact_id, x.id) > (select c.xact_id, c.event_id from leasehold.maintenance c where c.kind = 'cursor' and c.name = 'stats')
      order by x.xact_id desc, x.id desc
      limit 5000
    ) e
    cross join lateral (select x.queue, x.type from leasehold.jobs x where x.id = e.job_id offset 0) j
    where not e.is_ok or e.type = 'completed' or e.type in ('suspended', 'snoozed') and (j.queue, j.type) not in (table stuck)
    union all
    -- The stats may be far behind, or have forgotten. Then the jobs themselves still tell of their failures.
    select r.queue, r.type, date_bin('1 minute', e.at, 'epoch') + interval '1 minute', 0, 0, 1, e.at, 0
    from (select x.*, row_number() over (partition by x.queue, x.type order by x.failures desc, x.job_id) as rank from retrying x) r
    cross join lateral (
      select x.at from leasehold.job_events x
      where x.job_id = r.job_id and leasehold.is_failure(x.type, x.details)
      order by x.id desc
      limit r.failures
    ) e
    where r.rank <= 10
  ),
  minutes as (
    select
      o.queue, o.type, o.until, greatest(sum(o.failed), sum(o.own_failed)) as failed, min(o.failed_at) as failed_at, sum(o.jobs) as jobs,
      max(case when sum(o.ok) >= greatest(sum(o.failed), 1) then o.until end) over (partition by o.queue, o.type) as good_until
    from outcomes o
    where exists (select from retrying)
    group by 1, 2, 3
  ),
  types as (
    select m.queue, m.type, min(m.failed_at) filter (where m.failed > 0) as since, sum(m.jobs) as jobs
    from minutes m
    where m.until > coalesce(m.good_until, '-infinity')
    group by 1, 2
    having sum(m.failed) >= 3 and sum(m.jobs) > 0
  )
  select 'failing', t.queue, min(t.since), min(t.since) + interval '1 minute', sum(t.jobs)::bigint,
    jsonb_build_object('type', (array_agg(t.type order by t.since, t.type))[1])
  from types t
  group by t.queue
$$;

-- leasehold.unrunnable_jobs: the suspects for `unknown_type` and `quarantined`. Internal.
create or replace function leasehold.unrunnable_jobs(p_tried leasehold.job_state[])
returns table (kind text, queue text, since timestamptz, begins_at timestamptz, count bigint, facts jsonb)
language sql
stable
as $$
  with jobs (kind, queue, job_id, since) as (
    -- The code is a SQLSTATE, or says why a worker has declined the job.
    select case when length(a.sqlstate) = 5 then 'quarantined' else 'unknown_type' end, a.queue, a.id::uuid, a.since
    from (select x.* from leasehold.quarantine x where x.kind = 'job' order by x.id desc limit 2000) a
    where a.retry_at = (select s.run_at from leasehold.job_state s where s.job_id = a.id::uuid)
    union all
    -- A declined job may have no such record yet. The moment in which the next worker declines it does not end the problem.
    select 'unknown_type', t.queue, t.job_id, (
      select min(e.at) from leasehold.job_events e
      where e.job_id = t.job_id and e.type = 'released' and e.id > coalesce((
        select max(o.id) from leasehold.job_events o
        where o.job_id = t.job_id and o.next_state is not null and (o.type <> 'released' or o.error is null)
      ), 0)
    )
    from (
      select x.queue, x.job_id, row_number() over (partition by x.queue order by x.waits_for is not null, x.run_at) as rank
      from unnest(p_tried) x
      where x.fencing_token > x.attempt and coalesce(x.started_at > statement_timestamp() - interval '5 seconds', true)
    ) t
    where t.rank <= 100
  ),
  queues as (
    select j.kind, j.queue, min(j.since) as since, count(distinct j.job_id) as jobs, (array_agg(j.job_id order by j.since))[1] as job_id
    from jobs j
    where j.since is not null
    group by 1, 2
  )
  -- During a deploy, old workers decline new types for a moment.
  select q.kind, q.queue, q.since, q.since + case q.kind when 'unknown_type' then interval '2 minutes' else '0' end, q.jobs,
    jsonb_build_object('job_id', q.job_id, 'type', (select j.type from leasehold.jobs j where j.id = q.job_id))
  from queues q
$$;

-- leasehold.waiting_queues: the suspects for `no_worker` and `late`. Internal.
create or replace function leasehold.waiting_queues(p_queues text[], p_cap int)
returns table (kind text, queue text, since timestamptz, begins_at timestamptz, count bigint, facts jsonb)
language sql
stable
as $$
  with heads as materialized (
    select n.name, q.rate_limit_jobs, q.rate_limit_per_ms, least(h.first_run_at, h.first_lease_end_at) as due_at
    from unnest(p_queues) n (name)
    left join leasehold.queues q on q.name = n.name
    cross join lateral leasehold.queue_heads(n.name) h
    where q.paused_at is null
  ),
  overdue as materialized (
    select
      h.*, r.reason ->> 'cause' as cause, (r.reason ->> 'since')::timestamptz as since, (r.reason ->> 'until')::timestamptz as until,
      (select c.due + c.expired from leasehold.queue_counts(h.name, statement_timestamp(), p_cap) c) as jobs
    from heads h
    left join leasehold.wait_reasons(array(select x.name from heads x where x.due_at <= statement_timestamp() - interval '2 minutes')) r
      on r.queue = h.name
    where h.due_at <= statement_timestamp() - interval '2 minutes'
  )
  select 'no_worker', o.name, o.since, o.since + interval '2 minutes', o.jobs, null::jsonb
  from overdue o
  where o.cause in ('worker', 'no_worker')
  union all
  -- Waiting for a pause or a rate limit is intended, so the time counts from their end.
  select 'late', o.name, o.due_at, interval '4 minutes' + greatest(
    o.due_at,
    (
      select max(e.at)
      from (select x.at, x.type from leasehold.queue_events x where x.queue = o.name and x.xact_id is not null order by x.id desc limit 20) e
      where e.type = 'resumed'
    ),
    (
      select r.at + make_interval(secs => o.rate_limit_per_ms / 1000.0)
      from leasehold.rate_starts r
      where o.rate_limit_jobs is not null and r.queue = o.name and r.key = ''
      order by r.at desc
      offset o.rate_limit_jobs - 1
      limit 1
    )
  ), o.jobs, null
  from overdue o
  where o.cause is distinct from 'no_worker'
  union all
  -- Workers that stop write nothing.
  select null, h.name, null, h.due_at + interval '2 minutes', null, null from heads h
  union all
  select null, o.name, null, coalesce(o.until + interval '2 minutes', statement_timestamp() + interval '1 minute'), null, null
  from overdue o
  where o.cause not in ('worker', 'no_worker')
$$;

-- leasehold.stopped_jobs: the suspects for `dead` and `unanswered`, and for what these jobs hold up: `blocked_key` and
-- `dead_children`. It looks for parents among the newest 5,000 dead jobs. Internal.
create or replace function leasehold.stopped_jobs(p_queues text[], p_cap int)
returns table (kind text, queue text, since timestamptz, begins_at timestamptz, count bigint, facts jsonb)
language sql
stable
as $$
  with stopped as materialized (
    select l.kind, s.*, s.since + l.patience as begins_at
    from unnest(p_queues) q (name)
    cross join (
      values (leasehold.lane('dead'), 'dead', interval '0'), (leasehold.lane('escalated'), 'unanswered', '4 minutes'),
        (leasehold.lane('with_person'), 'unanswered', '4 minutes')
    ) l (lane, kind, patience)
    cross join lateral (
      select x.queue, x.job_id, x.ordering_key, least(x.stopped_at, x.run_at) as since
      from leasehold.job_state x
      where x.queue = q.name and x.lane = l.lane
      order by x.run_at
      limit p_cap + 1
    ) s
  )
  select s.kind, s.queue, min(s.since), min(s.begins_at), count(*), null::jsonb from stopped s group by 1, 2
  union all
  select 'blocked_key', s.queue, min(s.since), min(s.begins_at), count(distinct s.ordering_key),
    jsonb_build_object('job_id', (array_agg(s.job_id order by s.begins_at))[1])
  from stopped s
  cross join lateral (
    select from leasehold.job_state w
    where w.queue = s.queue and w.ordering_key = s.ordering_key and w.lane + 0 = leasehold.lane('parked') and w.after_job_id is null
    limit 1
  ) behind
  where s.ordering_key is not null and (select q.key_after_death = 'block' from leasehold.queues q where q.name = s.queue)
  group by s.queue
  union all
  select 'dead_children', p.queue, min(c.since), min(c.since), count(distinct c.parent_id),
    jsonb_build_object('job_id', (array_agg(c.parent_id order by c.since))[1])
  from (
    select link.parent_id, link.step_id, min(d.run_at) as since
    from (
      select x.job_id, x.run_at, x.is_linked from leasehold.job_state x
      where x.stop_reason is not null and x.lane = leasehold.lane('dead')
      order by x.run_at desc
      limit 5000
    ) d
    cross join lateral (select x.parent_id, x.step_id from leasehold.children x where x.awaited_id = d.job_id offset 0) link
    where d.is_linked
    group by 1, 2
  ) c
  cross join lateral (
    select x.queue
    from leasehold.job_state x
    join leasehold.steps t on t.job_id = x.job_id
    where x.job_id = c.parent_id and x.stop_reason is null
      and t.state = 'open' and t.options @> jsonb_build_object('spawn', c.step_id, 'on_dead_child', 'wait')
    limit 1
  ) p
  group by p.queue
$$;

-- leasehold.missed_schedules: the suspects for `missed_schedule`, among the 1,000 schedules that are due first. Internal.
create or replace function leasehold.missed_schedules()
returns table (kind text, queue text, since timestamptz, begins_at timestamptz, count bigint, facts jsonb)
language sql
stable
as $$
  select 'missed_schedule', s.queue, min(s.next_slot_at), min(s.begins_at), count(*) filter (where s.begins_at <= statement_timestamp()),
    jsonb_build_object('schedule', (array_agg(s.name order by s.begins_at, s.name))[1], 'error', (array_agg(s.message order by s.begins_at, s.name))[1])
  from (
    -- A schedule that was resumed may still have a slot from its pause.
    select x.name, x.queue, x.next_slot_at, a.message, least(greatest(x.next_slot_at, upper(x.pauses)) + interval '2 minutes', a.since) as begins_at
    from leasehold.schedules x
    left join leasehold.quarantine a on a.kind = 'schedule' and a.id = x.name
    where x.paused_at is null and x.next_slot_at is not null
    order by x.next_slot_at
    limit 1000
  ) s
  group by s.queue
$$;

-- leasehold.stuck_events: the suspect for `stuck_relay`. Internal.
create or replace function leasehold.stuck_events(p_cap int)
returns table (kind text, queue text, since timestamptz, begins_at timestamptz, count bigint, facts jsonb)
language sql
stable
as $$
  select 'stuck_relay', null, min(e.due_since),
    least(min(e.due_since) + interval '4 minutes', (select min(h.quarantined_at) from leasehold.outbox_holds h)), count(*), null::jsonb
  from leasehold.outbox_shards s
  cross join lateral (values (leasehold.lane('publishable'), s.floor), (leasehold.lane('held'), 0)) l (lane, floor)
  cross join lateral (
    select p.due_since from leasehold.outbox_pending p
    where p.shard = s.shard and p.lane = l.lane and p.position >= l.floor
    order by p.position
    limit p_cap + 1
  ) e
  having count(*) > 0
$$;
