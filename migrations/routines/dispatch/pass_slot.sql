-- leasehold.pass_slot: gives the slot of a job that has just succeeded to the next worker, so that the slot doesn't stand empty
-- until the dispatcher's next poll. Call it in the statement that completes the job. The slot then turns from a lease into a launch
-- in one commit, and the dispatcher never sees it empty.
--
--   p_served     a JSON array of the queues that the caller has handlers for
--   p_slots      the maximum number of workers across those queues
--   p_launch_id  a new UUID for the next worker's launch, or null to leave the slot to the dispatcher. Retrying with the same id
--                returns the same queue
--   p_few        the slot is only passed on while fewer workers than this are running or could start
--   p_seed       see leasehold.choose_queues
--
-- Returns one row:
--   next_queue  the queue for which the caller must start a worker with this launch id, or null
--   more_due    whether the caller must wake the dispatcher, because more jobs can start
-- Any failure here logs a warning and leaves the slot to the dispatcher, because it must not roll back the job's report.
-- Example: select * from leasehold.pass_slot('["emails"]', 100, gen_random_uuid(), 32, 7);
create or replace function leasehold.pass_slot(
  p_served jsonb,
  p_slots int,
  p_launch_id uuid,
  p_few int,
  p_seed int,
  out next_queue text,
  out more_due boolean
)
language plpgsql
security definer
as $$
begin
  -- The commit comes next, so unblock the key's next job now. Otherwise we wouldn't see that it is due.
  set constraints leasehold.check_keys_at_commit immediate;
  select n.next_queue, n.more_due into next_queue, more_due from leasehold.launch_next(p_served, p_slots, p_launch_id, p_few, p_seed) n;
exception when others then
  raise warning 'leasehold: cannot pass a slot on: %', sqlerrm;
  more_due := true;
end
$$;
comment on function leasehold.pass_slot is 'roles: service';

-- leasehold.launch_next: implements leasehold.pass_slot. It hardly waits for a lock, because the job's report would wait too.
-- Internal.
create or replace function leasehold.launch_next(
  p_served jsonb,
  p_slots int,
  p_launch_id uuid,
  p_few int,
  p_seed int,
  out next_queue text,
  out more_due boolean
)
language plpgsql
set lock_timeout = '100ms'
as $$
declare
  v_few constant int := case when p_launch_id is null then 0 else least(p_slots, p_few) end;
  v_taken bigint;
  v_missing bigint;
  v_demands jsonb;
  v_stalled text[];
begin
  if v_few = 0 then
    more_due := leasehold.needs_dispatcher(p_served);
    return;
  end if;
  select coalesce(sum(d.workers + d.launching), 0), coalesce(sum(w.missing), 0),
    jsonb_agg(jsonb_build_object('queue', d.queue, 'weight', d.weight, 'slots', d.workers + d.launching, 'missing', 1)) filter (where w.missing > 0),
    array_agg(d.queue) filter (where d.overdue_since is not null)
  into v_taken, v_missing, v_demands, v_stalled
  from leasehold.due_queues(null, v_few, p_served, clock_timestamp()) d
  -- A queue whose workers don't start gets one launch at a time.
  cross join lateral (select case when d.overdue_since is null or d.launching = 0 then greatest(0, d.startable - d.launching) end) w (missing)
  where d.delivery = 'handler' and p_served ? d.queue;

  -- If it is the turn of a queue with a rate limit or with overdue launches, leave the slot to the dispatcher. The first needs a
  -- timer after each claim, and the second needs probes.
  if v_missing > 0 and v_taken < p_slots and least(p_slots, v_taken + v_missing) < p_few then
    insert into leasehold.launches as l (id, queue, expires_at, is_limited)
    select p_launch_id, q.name, clock_timestamp() + interval '10 seconds', true
    from leasehold.choose_queues(v_demands, 1, p_seed) c, lateral leasehold.queue_by_name(c.queue) q
    where q.rate_limit_units is null and q.name <> all (coalesce(v_stalled, '{}'))
    on conflict do nothing
    returning l.queue into next_queue;
  end if;
  if next_queue is null then
    select l.queue into next_queue from leasehold.launches l where l.id = p_launch_id;
  end if;
  more_due := case when next_queue is null then v_missing > 0 else least(p_slots - v_taken, v_missing) > 1 or leasehold.has_deferred_work() end;
  if more_due then
    more_due := leasehold.needs_dispatcher(p_served, true);
  end if;
end
$$;
