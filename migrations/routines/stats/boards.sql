-- A pull queue's page shows its board: the first tasks that are waiting, in progress, in need of a person, and done. Boards are
-- part of leasehold.overview, so the live feed reads them once for all viewers.
--
-- The first three lists come from the claim index. A finished job is in no index by queue, because every job would pay for it, and
-- a search of the history would have to pass all the tasks that were added since. So leasehold.roll_up_stats, which reads each
-- event anyway, notes each pull queue's latest completions. A read adds those that haven't been rolled up yet.

-- leasehold.read_boards: returns {queue: board} for the pull queues in p_queues, which is the result of leasehold.read_queues. A
-- board has the lists waiting, in_progress, needs_person and done, and done_count for the last 7 days. Lists are shorter if there
-- are more than 20 boards, so that the overview stays small. Internal.
create or replace function leasehold.read_boards(p_queues jsonb, p_now timestamptz) returns jsonb
language plpgsql
stable
as $$
declare
  v_most_events constant int := 5000;
  v_step constant interval := '2 hours';
  v_since constant timestamptz := date_bin(v_step, p_now, 'epoch') + v_step - interval '168 hours';
  v_names constant text[] := array(select q ->> 'name' from jsonb_array_elements(p_queues) q where q ->> 'delivery' = 'pull');
  v_rows constant int := least(5, greatest(1, 100 / greatest(cardinality(v_names), 1)));
  v_has_gap boolean;
begin
  if v_names = '{}' then
    return '{}';
  end if;
  v_has_gap := leasehold.stats_gap() is not null;
  return (
    with uncounted as materialized (
      select j.queue, e.xact_id, e.id, e.at
      from (
        select u.xact_id, u.id, u.job_id, u.at
        from leasehold.uncounted_events(pg_snapshot_xmax(leasehold.log_snapshot()), v_most_events) u
        where u.next_state = 'succeeded'
        union
        -- If the roll-up is far behind, also read the end of the log, where the tasks are that were just finished.
        select n.xact_id, n.id, n.job_id, n.at
        from (
          select x.xact_id, x.id, x.job_id, x.at, x.next_state from leasehold.job_events x
          where v_has_gap
          order by x.xact_id desc, x.id desc
          limit v_most_events
        ) n
        where n.next_state = 'succeeded'
      ) e
      cross join lateral leasehold.job_by_id(e.job_id) j
      where j.queue = any (v_names) and e.at >= v_since
    )
    select jsonb_object_agg(q.name, leasehold.unfinished_tasks(q.name, p_now, v_rows) || jsonb_build_object(
      'done', array(
        select leasehold.board_task(e.job_id, 'succeeded', e.at, e.actor)
        from (
          select * from (
            select u.xact_id, u.id from uncounted u where u.queue = q.name
            union
            select d.xact_id, d.event_id from leasehold.noted_completions(q.name) d
          ) a
          order by a.id desc
          limit v_rows
        ) p
        cross join lateral (select x.* from leasehold.job_events x where x.xact_id = p.xact_id and x.id = p.id offset 0) e
        -- A long history outlives its deleted job for a while.
        cross join lateral leasehold.job_by_id(e.job_id) j
        where e.at >= v_since
        order by p.id desc
      ),
      'done_count', jsonb_build_object(
        'count', (select count(*) from uncounted u where u.queue = q.name) + (
          select coalesce(sum(s.done), 0)
          from generate_series(v_since, p_now, v_step) t (at)
          cross join lateral (
            select x.done from leasehold.stats x
            where x.step_seconds = 7200 and x.at = t.at and x.queue = q.name and x.fingerprint = '' and x.step_kind = ''
            offset 0
          ) s
        ),
        'capped', v_has_gap
      )
    ))
    from unnest(v_names) q (name)
  );
end
$$;

-- leasehold.unfinished_tasks: returns the lists waiting, in_progress and needs_person of a board. Internal.
--   waiting       due tasks by priority and then oldest first, followed by the tasks that can't be claimed yet
--   in_progress   oldest claim first, so that a heartbeat doesn't move a task. It has up to twice p_rows tasks
--   needs_person  escalated tasks and then dead tasks, longest wait first
create or replace function leasehold.unfinished_tasks(p_queue text, p_now timestamptz, p_rows int) returns jsonb
language plpgsql
stable
as $$
declare
  f leasehold.claim_watermarks;
begin
  select t.* into f from leasehold.trusted_watermarks(p_queue, p_now) t;
  return jsonb_build_object(
    'waiting', array(
      select leasehold.board_task(w.job_id, w.state, w.run_at) || jsonb_build_object(
        'priority', leasehold.lane_priority(w.home_lane), 'is_parked', w.lane = leasehold.lane('parked')
      )
      from (
        select s.job_id, s.run_at, s.lane, s.home_lane,
          case when s.run_at > p_now then leasehold.later_state(s.fingerprint, s.waits_for) else 'queued' end as state
        from unnest(leasehold.lanes('leased', 'urgent', 'high', 'normal', 'low', 'parked')) with ordinality l (lane, watermark)
        cross join lateral (
          -- Tasks of one batch are due at the same time. Claims take them in the order of this index, so remember that order.
          select y.*, row_number() over () as place
          from (
            select x.job_id, x.run_at, x.lane, x.home_lane, x.fingerprint, x.waits_for
            from leasehold.job_state x
            where x.queue = p_queue and x.lane = l.lane and x.run_at >= coalesce(f.watermarks[l.watermark], '-infinity')
              and x.run_at <= case when l.lane = leasehold.lane('leased') then p_now else 'infinity' end
            order by x.run_at
            limit p_rows
          ) y
        ) s
        order by s.run_at > p_now, s.lane = leasehold.lane('parked'), case when s.run_at <= p_now then s.home_lane end,
          s.lane <> leasehold.lane('leased'), s.run_at, s.place
        limit p_rows
      ) w
    ),
    'in_progress', array(
      select leasehold.board_task(r.job_id, 'running', r.started_at, r.owner, r.progress)
      from (
        select s.job_id, s.started_at, s.owner, s.progress
        from leasehold.running_leases(p_queue, p_now, f, 200) l
        cross join lateral leasehold.state_by_id(l.job_id) s
        order by s.started_at, s.job_id
        limit 2 * p_rows
      ) r
    ),
    'needs_person', array(
      select leasehold.board_task(
        (n.s).job_id, leasehold.live_state(n.s), (n.s).stopped_at,
        case when (n.s).lane = leasehold.lane('with_person') and (n.s).run_at > p_now then (n.s).owner end, (n.s).error ->> 'message'
      )
      from (
        select a.s
        from (
          select e.s
          from unnest(leasehold.lanes('with_person', 'escalated')) l (lane)
          cross join lateral (
            select x as s from leasehold.job_state x where x.queue = p_queue and x.lane = l.lane order by x.run_at limit p_rows
          ) e
          union all
          (select x from leasehold.job_state x where x.queue = p_queue and leasehold.needs_decision(x) order by x.run_at limit p_rows)
        ) a
        order by (a.s).lane = leasehold.lane('dead'), (a.s).stopped_at, (a.s).job_id
        limit p_rows
      ) n
    )
  );
end
$$;

-- leasehold.board_task: formats one task of a board. Internal.
create or replace function leasehold.board_task(p_job_id uuid, p_state text, p_at timestamptz, p_by text default null, p_text text default null)
returns jsonb
language plpgsql
stable
as $$
begin
  return (
    select jsonb_build_object(
      'id', j.id, 'type', j.type, 'state', p_state, 'title', t.title,
      'payload_preview', case when t.title is null then leasehold.payload_preview(j.payload) end,
      'at', case when isfinite(p_at) then leasehold.iso(p_at) end, 'by', p_by, 'text', left(p_text, 120)
    )
    from leasehold.job_by_id(p_job_id) j, leasehold.payload_title(j.payload) t (title)
  );
end
$$;

-- leasehold.note_completions: saves the positions in the log of each pull queue's latest five completions. The caller holds the
-- cursor of the stats, and hasn't moved it yet. A position says nothing about its job, so an erasure can leave it. Internal.
--   p_tallies  the result of leasehold.tally_events(p_before, p_limit)
create or replace function leasehold.note_completions(p_tallies leasehold.event_tally[], p_before xid8, p_limit int) returns void
language plpgsql
as $$
declare
  v_names constant text[] := array(
    select t.queue
    from (select distinct x.queue from unnest(p_tallies) x where x.next_state = 'succeeded') t
    cross join lateral leasehold.queue_by_name(t.queue) q
    where q.delivery = 'pull'
  );
begin
  if v_names = '{}' then
    return;
  end if;
  insert into leasehold.maintenance as m (kind, name, xact_id, event_id)
  select 'done', r.queue || ' ' || r.place, r.xact_id, r.id
  from (
    select a.*, row_number() over (partition by a.queue order by a.id desc) as place
    from (
      select j.queue, e.xact_id, e.id
      from leasehold.uncounted_events(p_before, p_limit) e
      cross join lateral leasehold.job_by_id(e.job_id) j
      where e.next_state = 'succeeded' and j.queue = any (v_names)
      union
      select q.name, d.xact_id, d.event_id from unnest(v_names) q (name), leasehold.noted_completions(q.name) d
    ) a
  ) r
  where r.place <= 5
  on conflict (kind, name) do update set xact_id = excluded.xact_id, event_id = excluded.event_id;

  delete from leasehold.maintenance m
  where m.kind = 'done' and not exists (select from leasehold.queue_by_name(left(m.name, -2)));
end
$$;

-- leasehold.noted_completions: returns the positions that leasehold.note_completions saved for a queue. Internal.
create or replace function leasehold.noted_completions(p_queue text) returns table (xact_id xid8, event_id bigint)
language sql
stable
as $$
  select m.xact_id, m.event_id
  from generate_series(1, 5) n
  cross join lateral (select x.* from leasehold.maintenance x where x.kind = 'done' and x.name = p_queue || ' ' || n offset 0) m
$$;
