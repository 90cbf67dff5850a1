-- leasehold.retain: one bounded pass of retention and upkeep. The scheduled pass calls it until it returns 0.
--
-- Jobs that ended longer ago than the retention of their queue are deleted with their history, at most p_limit per call.
-- Live and dead jobs stay. A job that cannot be deleted is set aside, and a locked row waits for the next pass.
-- The records of leasehold.log_job_action have the retention of their queue too.
-- Idempotency keys are deleted after p_key_hours, starts of rate limits and lost reports after two days, and claim
-- floors after ten minutes.
--
--   p_limit      1 to 10,000 rows of each kind
--   p_key_hours  1 to 8,760
-- Returns how many jobs and other rows were deleted. Example: select leasehold.retain(2000, 24);
create or replace function leasehold.retain(p_limit int, p_key_hours int)
returns int
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '200ms'
as $$
declare
  v_limit int := least(greatest(p_limit, 1), 10000);
  v_gone int := 0;
  v_count int;
  v_newest uuid;
  v_old uuid[];
  v_job_id uuid;
  v_locked int := 0;
begin
  -- The limit of the deployment may be lower now than when the queue was configured.
  update leasehold.queues q
  set retention_days = l.max_retention_days
  from leasehold.deployment_limits l
  where q.retention_days > l.max_retention_days;

  -- Jobs of deleted queues are kept for the default of 30 days.
  -- Compute v_newest first: with a constant value in the statement below, the index scan can stop there.
  select leasehold.job_id_floor(clock_timestamp() - make_interval(days => least(min(q.retention_days), 30)))
  into v_newest
  from leasehold.queues q;

  -- Take one page of jobs. Take the next page only if no job of the first one could be deleted. Locked jobs wait for
  -- the next pass.
  for i in 1 .. 5 loop
    v_old := array(
      select j.id
      from leasehold.jobs j
      left join leasehold.queues q on q.name = j.queue
      where j.id < v_newest
        and j.id < leasehold.job_id_floor(clock_timestamp() - make_interval(days => coalesce(q.retention_days, 30)))
        and not exists (select 1 from leasehold.job_state s where s.job_id = j.id)
        and not exists (
          select 1
          from leasehold.finished_jobs f
          where f.job_id = j.id and f.finished_at > clock_timestamp() - make_interval(days => coalesce(q.retention_days, 30))
        )
        and not exists (
          select 1
          from leasehold.set_aside a
          where a.kind = 'job' and a.id = j.id::text and a.retry_at > clock_timestamp()
        )
      order by j.id
      limit v_limit
      for update of j skip locked
    );
    exit when cardinality(v_old) = 0;
    begin
      v_gone := leasehold.remove_jobs(v_old);
    exception
      when lock_not_available or data_exception or integrity_constraint_violation or program_limit_exceeded
        or plpgsql_error or internal_error
      then
        -- At least one job cannot be deleted. Delete them one by one, so that the others succeed.
        foreach v_job_id in array v_old loop
          begin
            v_gone := v_gone + leasehold.remove_jobs(array[v_job_id]);
          exception
            when lock_not_available then
              v_locked := v_locked + 1;
              exit when v_locked >= 5; -- each has waited for the whole lock_timeout
            when data_exception or integrity_constraint_violation or program_limit_exceeded or plpgsql_error
              or internal_error
            then
              perform leasehold.set_aside('job', v_job_id::text, null, sqlstate, sqlerrm);
          end;
        end loop;
    end;
    exit when v_gone > 0 or v_locked > 0;
  end loop;
  delete from leasehold.set_aside a
  where a.kind = 'job' and not leasehold.is_set_aside(a.id::uuid, a.since, a.retry_at);

  delete from leasehold.queue_events e
  where e.id = any (
    array(
      select a.id
      from leasehold.queue_events a
      left join leasehold.queues q on q.name = a.queue
      where a.xact_id is null and a.at < now() - make_interval(days => coalesce(q.retention_days, 30))
      limit v_limit
      for update of a skip locked
    )
  );
  get diagnostics v_count = row_count;
  v_gone := v_gone + v_count;

  delete from leasehold.idempotency_keys k
  where k.ctid = any (
    array(
      select i.ctid
      from leasehold.idempotency_keys i
      where i.created_at < clock_timestamp() - make_interval(hours => least(greatest(p_key_hours, 1), 8760))
      limit v_limit
      for update skip locked
    )
  );
  get diagnostics v_count = row_count;
  v_gone := v_gone + v_count;

  delete from leasehold.claim_floors f
  where f.ctid = any (
    array(
      select i.ctid
      from leasehold.claim_floors i
      where i.at < clock_timestamp() - interval '10 minutes'
      order by i.at
      limit v_limit
      for update skip locked
    )
  );
  get diagnostics v_count = row_count;
  v_gone := v_gone + v_count;

  delete from leasehold.rate_starts r
  where r.ctid = any (
    array(
      select s.ctid
      from leasehold.rate_starts s
      where s.at < clock_timestamp() - interval '2 days'
      limit v_limit
      for update skip locked
    )
  );
  get diagnostics v_count = row_count;
  v_gone := v_gone + v_count;

  delete from leasehold.lost_reports r
  where r.ctid = any (
    array(
      select l.ctid
      from leasehold.lost_reports l
      where l.at < clock_timestamp() - interval '2 days'
      order by l.at
      limit v_limit
      for update skip locked
    )
  );
  get diagnostics v_count = row_count;
  v_gone := v_gone + v_count;

  if v_gone = 0 then
    -- The service sets broken jobs aside when a claim fails. Workers that claim by SQL may not do this. So check queues
    -- whose first job has been due for a long time.
    perform leasehold.set_aside_broken(waiting.queue, 1)
    from (
      select live.queue
      from leasehold.live_queues() live (queue)
      cross join lateral leasehold.queue_heads(live.queue) h
      where h.first_due_at < clock_timestamp() - interval '10 minutes'
      order by h.first_due_at
      limit 100
    ) waiting;
  end if;
  return v_gone;
end
$$;
