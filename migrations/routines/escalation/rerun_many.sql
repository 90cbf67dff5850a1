-- leasehold.rerun_many: adds one page of a backfill, which does the work of succeeded jobs again.
--
--   p_job_ids     a JSON array of 1 to 1,000 ids. The new jobs keep the order of these jobs
--   p_id          the backfill's id, a version 7 UUID that is at most a day old. A new job's id
--                 follows from it and the old job's id, so a repeated call adds nothing
--   p_reason, p_actor  as for leasehold.rerun
--   p_per_second  how many new jobs become due per second (default: all at once)
--   p_after       when the last job of the earlier pages is due
--   p_by_token    true if an API client is asking, who may not copy internal jobs
--   p_dry_run     if true, returns the same rows, but adds nothing
--
-- A new job is like that of leasehold.rerun_succeeded, but has no dedup key. Otherwise it would
-- swallow live jobs while it waits.
--
-- Returns a row for each succeeded job. The outcome is added, also if an earlier call added the
-- job, or one of leasehold.why_no_backfill. Raises LH001.
-- Example: select * from leasehold.rerun_many('["…"]', leasehold.new_job_id(), 'new template', 'maria');
create or replace function leasehold.rerun_many(
  p_job_ids jsonb,
  p_id uuid,
  p_reason text,
  p_actor text,
  p_per_second int default null,
  p_after timestamptz default null,
  p_by_token boolean default false,
  p_dry_run boolean default false
)
returns table (job_id uuid, outcome text, queue text, run_at timestamptz, has_ordering_key boolean)
language plpgsql
security definer
as $$
declare
  v_gap interval;
  v_ids uuid[];
  v_closed text[];
  v_old_ids uuid[] := '{}';
  v_jobs jsonb[] := '{}';
  v_is_repeat boolean := false;
  j leasehold.jobs;
  n leasehold.jobs;
begin
  perform leasehold.check_chosen('job_ids', p_job_ids, 1000, p_reason, p_actor);
  perform leasehold.check_range('per_second', coalesce(p_per_second, 1), 1, 1000000);
  perform leasehold.reject_if(case when leasehold.job_id_time(p_id) is null then 'id: must be a UUID version 7' end);
  v_gap := coalesce(interval '1 second' / p_per_second, '0');
  v_ids := array(select i::uuid from jsonb_array_elements_text(p_job_ids) i);
  if p_dry_run is not true then
    -- This lock makes a concurrent repeat wait, so that it finds the new jobs below.
    perform pg_advisory_xact_lock(uuid_hash_extended(p_id, 0));
    -- An event that hasn't committed yet can't see the new jobs, and we can't see the event. As in
    -- leasehold.deliver, these locks make leasehold.announce_events wait, and then cancel them.
    perform pg_advisory_xact_lock_shared(l.id)
    from (select distinct leasehold.topic_lock(unnest(x.cancel_on)) as id from leasehold.jobs x where x.id = any (v_ids) order by 1) l;
  end if;
  v_closed := array(
    select q.queue from (select distinct x.queue, x.type from leasehold.jobs x where x.id = any (v_ids) offset 0) q
    where (p_by_token or not leasehold.caller_has('service')) and (leasehold.is_internal_queue(q.queue) or leasehold.is_internal_type(q.type))
  );

  for j in select x.* from leasehold.jobs x where x.id = any (v_ids) order by x.created_at, x.key_seq, x.id loop
    n := (select x from leasehold.jobs x where x.id = leasehold.listener_job_id(p_id, j.id::text));
    job_id := j.id;
    has_ordering_key := j.ordering_key is not null;
    outcome := case when n.id is not null then 'added' else coalesce(leasehold.why_no_backfill(j, v_closed), 'added') end;
    continue when outcome = 'not_succeeded';
    j.queue := coalesce(n.queue, leasehold.rerun_queue(j.type, j.queue));
    queue := j.queue;
    run_at := case when outcome = 'added' then coalesce(n.run_at, greatest(clock_timestamp(), p_after + v_gap)) end;
    p_after := greatest(p_after, run_at);
    v_is_repeat := v_is_repeat or n.id is not null;
    if outcome = 'added' and n.id is null then
      v_old_ids := v_old_ids || j.id;
      v_jobs := v_jobs || (leasehold.to_rerun(j, leasehold.listener_job_id(p_id, j.id::text), true) - 'dedup_key'
        || jsonb_build_object('run_at', case when p_per_second is not null then run_at end));
    end if;
    return next;
  end loop;

  if v_old_ids <> '{}' and abs(date_part('epoch', leasehold.job_id_time(p_id) - clock_timestamp())) > 86400 then
    raise exception using errcode = 'LH001',
      message = 'id: must be at most a day old. To finish an older backfill, use a new id, and a filter that leaves out the jobs that it has run';
  elsif p_dry_run then
    return;
  elsif v_old_ids <> '{}' then
    perform from leasehold.add_jobs(to_jsonb(v_jobs), p_actor, true);
    perform leasehold.tag_rerun(o.id, leasehold.listener_job_id(p_id, o.id::text)) from unnest(v_old_ids) o (id);
    perform leasehold.log_job_action('rerun', v_old_ids, p_actor, left(p_reason, 1000));
  end if;
  if v_is_repeat then
    perform leasehold.wait_for_standby_at_commit();
  end if;
end
$$;
comment on function leasehold.rerun_many is 'roles: operator; internal';

-- leasehold.why_no_backfill: returns why a backfill leaves a job out, or null. Internal.
--   not_succeeded    the job is in another state, or has just been deleted
--   internal         it belongs to another job, as an undo does, or is in one of the queues p_closed
--   follows_other    it is a rerun, or a job of its own type has added it, also through other jobs.
--                    The rerun of that job would do the same work
--   was_answered     it took a signal or an event, for which a new job would wait in vain
--   cancelled_since  an event of its cancelOn has come
--   maybe_cancelled  such an event may have come, and been deleted since
create or replace function leasehold.why_no_backfill(j leasehold.jobs, p_closed text[]) returns text
language plpgsql
stable
as $$
declare
  v_finished_at constant timestamptz := (select f.finished_at from leasehold.job_end(j.id) f where f.state = 'succeeded');
  v_adder leasehold.jobs := j;
begin
  if v_finished_at is null then
    return 'not_succeeded';
  elsif leasehold.belongs_to_other_job(j) or j.queue = any (p_closed) then
    return 'internal';
  elsif j.origin ? 'rerun_of' then
    return 'follows_other';
  end if;
  -- A long chain of another type may lead to each job of the page, so we stop at some point.
  for i in 1 .. 100 loop
    exit when v_adder.added_by is null;
    v_adder := (select x from leasehold.jobs x where x.id = v_adder.added_by);
    if v_adder.type = j.type then
      return 'follows_other';
    end if;
  end loop;
  if exists (select from leasehold.signals g where g.job_id = j.id and g.taken) then
    return 'was_answered';
  elsif j.cancel_on is null then
    return null;
  elsif exists (
    select from leasehold.keyed_events e where e.topic = any (j.cancel_on) and e.at >= j.created_at and j.id <> all (e.spared_ids)
  ) then
    return 'cancelled_since';
  end if;
  -- An event from before the job's end would have cancelled it. Later ones are kept for 7 days.
  -- The caller's row may be from before an erasure, so read the mark in the snapshot of the events.
  return case when (select x.is_cancel_erased from leasehold.jobs x where x.id = j.id)
    or v_finished_at < clock_timestamp() - interval '7 days' then 'maybe_cancelled' end;
end
$$;
