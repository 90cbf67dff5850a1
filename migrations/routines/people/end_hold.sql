-- leasehold.end_hold: writes the row of the history that ends a person's lease on an escalated job. It is an attempt of
-- that person, and does not count towards max_attempts. The caller has locked the job's row, and moves the job. Internal.
--   p_type        completed, redriven, discarded, released or lease_expired
--   p_next_state  the state of the job afterwards
create or replace function leasehold.end_hold(
  d leasehold.dead_letters,
  p_now timestamptz,
  p_actor text,
  p_type text,
  p_next_state text,
  p_details jsonb default '{}',
  p_result jsonb default null,
  p_result_problem text default null
)
returns void
language sql
set search_path = pg_catalog, pg_temp
as $$
  insert into leasehold.job_events
    (job_id, at, since, due_at, fencing_token, attempt, type, actor, next_state, details, result, result_problem)
  values (d.job_id, p_now, d.held_since, case p_next_state when 'pending' then p_now end, d.fencing_token, d.attempt + 1,
    p_type, p_actor, p_next_state, p_details || '{"lane": "human"}', p_result, left(p_result_problem, 200))
$$;
