-- leasehold.add_on_end_job: adds the job that runs the onDead or onCancel handler of a job that has just ended, and returns its id.
-- Returns null if the code declares no such handler (the key "on_dead:<type>" or "on_cancel:<type>" in queues.declared), or if
-- the queue's jobs run elsewhere. Internal: bury and end_cancelled call it, once per end, while they hold the row of the job.
--
--   p_handler  onDead or onCancel
--   p_why      what the handler learns about the end
--
-- The new job has the type "<type>.<handler>", and the queue, priority, payload and headers of the ended one. In its origin, dead_job
-- or cancelled_job says who ended, and why. It has no keys, no tags and no parent, and the attempts of a new job of its queue.
-- It does not go through enqueue_batch: an end must not fail on the checks for producers.
create or replace function leasehold.add_on_end_job(r leasehold.job_state, p_handler text, p_actor text, p_why jsonb)
returns uuid
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_key constant text := case p_handler when 'onDead' then 'on_dead:' else 'on_cancel:' end;
  v_field constant text := case p_handler when 'onDead' then 'dead_job' else 'cancelled_job' end;
  v_now timestamptz;
  j leasehold.jobs;
  q leasehold.queues;
begin
  select x.* into q
  from leasehold.queues x
  where x.name = r.queue and x.delivery = 'handler' and x.declared is not null
    and x.declared -> (select v_key || d.type from leasehold.jobs d where d.id = r.job_id) = 'true';
  if not found then
    return null;
  end if;
  select * into j from leasehold.jobs where id = r.job_id;
  -- The caller has written, so the transaction has its id before it reads the clock: low watermarks rely on this order.
  v_now := clock_timestamp();
  j.origin := coalesce(j.origin - 'parent_id', '{}') || jsonb_build_object(v_field, p_why || jsonb_build_object(
    'id', j.id, 'attempt', r.attempt, 'max_attempts', r.max_attempts, 'created_at', leasehold.iso(j.created_at)
  ));
  j.id := leasehold.new_job_id();
  insert into leasehold.jobs
    (id, queue, type, payload, payload_types, headers, schema_version, home_lane, max_attempts, run_at, created_at, created_by,
      ended_job_id, origin)
  values (j.id, j.queue, j.type || '.' || p_handler, j.payload, j.payload_types, j.headers, j.schema_version, r.home_lane,
    q.max_attempts, v_now, v_now, p_actor, r.job_id, j.origin);
  insert into leasehold.job_state
    (job_id, queue, run_at, lane, home_lane, max_attempts, max_unknown_attempts, retry_until, response_bytes)
  values (j.id, r.queue, v_now, r.home_lane, r.home_lane, q.max_attempts, q.max_unknown_attempts,
    v_now + q.retry_for_seconds * interval '1 second',
    leasehold.response_bytes(j.payload) + leasehold.response_bytes(j.payload_types) + leasehold.response_bytes(j.headers)
      + leasehold.response_bytes(j.origin));
  insert into leasehold.job_events (job_id, at, type, actor) values (j.id, v_now, 'created', p_actor);
  -- The handler may compensate the job's steps, and we cannot see whether it does. So mark the job, and a plain retry is
  -- refused.
  update leasehold.job_state s set undone_by = 'on_dead'
  where s.job_id = r.job_id and exists (
    select from leasehold.steps t where t.job_id = r.job_id and t.kind in ('step', 'spawn', 'loop') and t.state in ('done', 'open', 'begun')
  );
  return j.id;
end
$$;

-- leasehold.load_ended_steps: for an onDead or onCancel job, a page of the finished steps of the job that has ended. A page has up
-- to 4 MiB of results. A step with a check whose outcome is unknown has a result_problem.
--
--   p_job_id, p_owner, p_fencing_token  the lease of the onDead or onCancel job, not expired
--   p_after  "id" of the last row of the page before
--
-- Returns one row per step with the outcome "step", and no row if there is none. Or one row with another outcome:
--   lease_lost
--   not_found  the job was not added by the end of another one, or that one is in another database by now
--   retried    a person has retried the dead job. It goes on with these steps, so they must not be undone
-- Example: select * from leasehold.load_ended_steps('…', 'worker-7', 1);
create or replace function leasehold.load_ended_steps(p_job_id uuid, p_owner text, p_fencing_token bigint, p_after bigint default 0)
returns table (outcome text, id bigint, name text, result text, result_types text, result_problem text, has_more boolean)
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
declare
  v_ended uuid;
begin
  perform leasehold.require_open_job(p_job_id);
  select case when leasehold.is_on_end_job(j) then j.ended_job_id end into v_ended
  from leasehold.job_state s
  join leasehold.jobs j on j.id = s.job_id
  where s.job_id = p_job_id and s.fencing_token = p_fencing_token and s.owner = p_owner and s.run_at > clock_timestamp();
  if not found then
    outcome := 'lease_lost';
  elsif not exists (select from leasehold.jobs j where j.id = v_ended) then
    outcome := 'not_found';
  elsif leasehold.is_retried_since(v_ended, p_job_id) then
    outcome := 'retried';
  end if;
  if outcome is not null then
    return next;
    return;
  end if;

  return query
  select 'step', t.id, t.name::text, t.result, t.result_types,
    case t.state when 'begun' then 'It was cut short, and may have happened. Check that by hand.' else t.result_problem end, t.has_more
  from (
    select x.*, lead(x.id) over so_far is not null as has_more, row_number() over so_far as place,
      sum(coalesce(octet_length(x.result), 0) + coalesce(octet_length(x.result_types), 0)) over so_far as bytes
    from leasehold.steps x
    where x.job_id = v_ended and x.id > p_after and x.kind = 'step' and x.state in ('done', 'begun')
    window so_far as (order by x.id)
  ) t
  where t.bytes <= 4194304 or t.place = 1
  order by t.id;
end
$$;
comment on function leasehold.load_ended_steps is 'roles: worker; router: job';

-- leasehold.is_retried_since: whether a person has retried a dead job since its onDead job was added. Internal.
create or replace function leasehold.is_retried_since(p_ended_job_id uuid, p_on_end_job_id uuid) returns boolean
language plpgsql
stable
as $$
begin
  return exists (
    select from leasehold.job_events e
    where e.job_id = p_ended_job_id and e.type = 'retried'
      and e.id > (select min(own.id) from leasehold.job_events own where own.job_id = p_on_end_job_id)
  );
end
$$;
