-- A dispatcher launches as many workers as are missing. A function needs a moment to start, and meanwhile it has no lease
-- that the next poll could count. So the dispatcher records each launch, and the worker's first claim deletes the record in
-- the transaction that starts its lease. Correctness does not depend on these rows: if one is lost, one worker too many starts.
-- If a launch is lost, its row expires.

-- leasehold.add_launches: records workers that are on their way. leasehold.due_queues counts them.
--
--   p_launches  a JSON array of {"launch_id", "queue"}. Unknown queues are skipped
--   p_seconds   after this time, a launch counts as lost
--
-- Returns the number of new records. Safe to repeat.
-- Example: select leasehold.add_launches('[{"launch_id": "…", "queue": "emails"}]', 10);
create or replace function leasehold.add_launches(p_launches jsonb, p_seconds int)
returns int
language sql
security definer
set search_path = pg_catalog, pg_temp
as $$
  with added as (
    insert into leasehold.launches (id, queue, expires_at)
    select l.launch_id, l.queue, clock_timestamp() + make_interval(secs => p_seconds)
    from jsonb_to_recordset(p_launches) l (launch_id uuid, queue text)
    join leasehold.queues q on q.name = l.queue
    on conflict do nothing
    returning 1
  )
  select count(*)::int from added
$$;
comment on function leasehold.add_launches is 'roles: service; router: sum';
