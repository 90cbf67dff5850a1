-- Wait lists as people see them.

-- leasehold.describe_ticket: {"name", "key", "step", "since"} of the list in which a ticket stands now. Internal.
create or replace function leasehold.describe_ticket(t leasehold.tickets) returns jsonb
language plpgsql
stable
as $$
declare
  v_key_id constant text := coalesce(
    (select f.key_id from leasehold.limit_flows f where f.id = t.flow_id and t.due_at is null order by f.joined_at desc limit 1), t.key_id
  );
begin
  return jsonb_build_object(
    'name', split_part(v_key_id, ':', 1), 'key', substr(v_key_id, strpos(v_key_id, ':') + 1), 'step', nullif(t.step, ''), 'since', leasehold.iso(t.since)
  );
end
$$;

-- leasehold.awaited_limit: that description for a job that is not due, if it or one of its steps is in a list. Else null. Internal.
create or replace function leasehold.awaited_limit(s leasehold.job_state) returns jsonb
language plpgsql
stable
as $$
begin
  if (s.waits_for <> '' and s.owner is null and s.stop_reason is null and s.run_at > clock_timestamp()) is not true then
    return null;
  end if;
  return (
    select leasehold.describe_ticket(t)
    from leasehold.tickets t
    -- A step that a person has resolved keeps its ticket until its turn.
    where t.job_id = s.job_id and case t.step when '' then s.waits_for = leasehold.limit_wait()
      else (select x.state in ('retrying', 'begun') from leasehold.steps x where x.job_id = s.job_id and x.name = t.step) end
    order by t.step
    limit 1
  );
end
$$;

-- leasehold.was_in_wait_list: whether a job that no worker had claimed yet waited for a limit at this time. A new job joins its
-- list without an event, so only its ticket tells, until one of its first events does. Internal.
create or replace function leasehold.was_in_wait_list(p_job_id uuid, p_at timestamptz) returns boolean
language plpgsql
stable
as $$
begin
  return exists (select from leasehold.tickets t where t.job_id = p_job_id and t.step = '' and t.since <= p_at and p_at < coalesce(t.due_at, 'infinity'))
    or exists (
      select from (select x.type, x.details from leasehold.job_events x where x.job_id = p_job_id order by x.id limit 20) e
      where case when e.type = 'throttled' then (e.details ->> 'since')::timestamptz <= p_at and p_at < (e.details ->> 'until')::timestamptz end
    );
end
$$;

-- leasehold.standing_lists: the wait lists that should have moved 4 minutes ago, or when that will be so. A list may wait for its
-- rate, for holders of permits that show progress, and for 15 minutes of a pause. A stalled flow has a due job, and a job with an
-- sla has its own time, so other findings cover those. It reads a sample of 500 flows. Internal.
create or replace function leasehold.standing_lists(p_cap int) returns setof leasehold.finding
language sql
stable
as $$
  with lists as materialized (
    select f.queue, f.key_id, array_agg(f.id) as flow_ids, (array_agg(t.job_id order by t.since))[1] as job_id,
      min(greatest(t.since, f.joined_at)) as since, leasehold.limit_of(f.key_id) as l
    from (select x.* from leasehold.limit_flows x order by x.id limit 500) f
    cross join lateral (select x.job_id, x.since from leasehold.tickets x where x.flow_id = f.id and x.due_at is null and x.place >= f.min_place order by x.place limit 1) t
    where f.stalled_by is null and (select q.paused_at from leasehold.queues q where q.name = f.queue) is null
      and leasehold.sla((select leasehold.slas()) -> f.queue, (select j.type from leasehold.jobs j where j.id = t.job_id)) is null
    group by f.queue, f.key_id
  ),
  timed as materialized (
    select w.*, m.moved_at, interval '4 minutes' + greatest(
      m.moved_at,
      least(coalesce((l).paused_until, '-infinity'), m.moved_at + interval '15 minutes'),
      least(
        coalesce((l).used_at + interval '1 second' * least(316224000, coalesce((l).debt / (l).rate, 0)), '-infinity'),
        (select k.check_at from leasehold.limit_keys k where k.id = w.key_id)
      ),
      (
        select max(greatest(leasehold.progress_at(h.job_id), (select max(x.ended_at) from leasehold.steps x where x.job_id = h.job_id)))
        from (select * from leasehold.held_permits(w.key_id, statement_timestamp()) limit 20) h
      )
    ) as begins_at
    from lists w, greatest(
      w.since, (l).used_at, (select max(p.at) from leasehold.permits p where p.key_id = w.key_id and p.state = 'reserved')
    ) m (moved_at)
  )
  select 'late', w.queue, w.moved_at, w.begins_at,
    (select count(*) from (select from leasehold.tickets t where t.flow_id = any (w.flow_ids) and t.due_at is null limit p_cap + 1) n),
    jsonb_build_object('cause', 'limit', 'limit', split_part(w.key_id, ':', 1),
      'key', nullif(substr(w.key_id, strpos(w.key_id, ':') + 1), ''), 'job_id', w.job_id)
  from (select distinct on (x.queue) x.* from timed x order by x.queue, x.begins_at) w
$$;
