-- leasehold.add_on_dead_job: adds the job that runs the onDead handler of a job that has just died, and returns its id. Returns
-- null if the code declares no such handler (the key "on_dead:<type>" in queues.declared), or if the queue's jobs run elsewhere.
-- Internal: bury calls it, once per death, while it holds the row of the dead job.
--
-- The new job has the type "<type>.onDead", and the queue, priority, payload and headers of the dead one. The header dead_job
-- says who died, and why. It has no keys and no parent, and the attempts of a new job of its queue.
-- It does not go through enqueue_batch: with the error, the headers may be too large for a producer, and a death must not fail.
create or replace function leasehold.add_on_dead_job(r leasehold.job_state, p_actor text, p_reason text, p_error jsonb)
returns uuid
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_now timestamptz;
  j leasehold.jobs;
  q leasehold.queues;
begin
  select x.* into q
  from leasehold.queues x
  where x.name = r.queue and x.delivery = 'handler' and x.declared is not null
    and x.declared -> (select 'on_dead:' || d.type from leasehold.jobs d where d.id = r.job_id) = 'true';
  if not found then
    return null;
  end if;
  select * into j from leasehold.jobs where id = r.job_id;
  -- The caller has written, so the transaction has its id before it reads the clock: claim floors rely on this order.
  v_now := clock_timestamp();
  j.headers := j.headers - 'parent_id' || jsonb_build_object('dead_job', jsonb_build_object(
    'id', j.id, 'attempt', r.attempt, 'max_attempts', r.max_attempts, 'created_at', leasehold.iso(j.created_at),
    'reason', p_reason, 'error', p_error
  ));
  j.id := leasehold.new_job_id();
  insert into leasehold.jobs
    (id, queue, type, payload, payload_types, headers, schema_version, home_lane, max_attempts, run_at, created_at, created_by)
  values (j.id, j.queue, j.type || '.onDead', j.payload, j.payload_types, j.headers, j.schema_version, r.home_lane, q.max_attempts,
    v_now, v_now, p_actor);
  insert into leasehold.job_state
    (job_id, queue, run_at, lane, home_lane, max_attempts, max_unknown_attempts, retry_until, response_bytes)
  values (j.id, r.queue, v_now, r.home_lane, r.home_lane, q.max_attempts, q.max_unknown_attempts,
    v_now + q.retry_budget_seconds * interval '1 second',
    leasehold.response_bytes(j.payload) + leasehold.response_bytes(j.payload_types) + leasehold.response_bytes(j.headers));
  insert into leasehold.job_events (job_id, at, type, actor) values (j.id, v_now, 'created', p_actor);
  return j.id;
end
$$;
