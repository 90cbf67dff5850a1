-- leasehold.complete: ends the attempt and the job as succeeded.
--
--   p_job_id, p_owner, p_fencing_token  the lease, not expired
--   p_result          any JSON value up to 2 MiB, both as jsonb and as text, or null
--   p_result_problem  why there is no result, if the caller could not store it
--   p_raise           for a call in the handler's own transaction: raise an error unless this call ends the attempt, so
--                     that the handler's writes roll back (default false)
--
-- Returns one row with the outcome:
--   succeeded
--   cancelled   the job was cancelled while it was running. The result is kept, and the attempt counts as succeeded
--   lease_lost  the lease has expired, or another worker has the job. Nothing changed
-- A repeat returns the same outcome. With p_raise, lease_lost is raised as LH004, and a repeat as LH005: the first call
-- has committed the handler's writes, and they must not be made twice. A result above the limit is left out, and
-- result_problem says so. The job still ends, because the work is done.
-- more_due is a hint that the queue has more due jobs. keyed_queue is the queue if the job had an ordering key, else
-- null. The next job of the key may start now, and nothing else announces it.
-- Example: select * from leasehold.complete('…', 'worker-7', 3, '{"sent": true}');
-- Postgres cannot add a column to the result of a function, so the old function is renamed. Running calls finish in it.
do $$ begin
  if pg_get_function_result(to_regprocedure('leasehold.complete(uuid, text, bigint, jsonb, text, boolean)')) not like '%, keyed_queue text)' then
    alter function leasehold.complete(uuid, text, bigint, jsonb, text, boolean) rename to retired_complete;
  end if;
end $$;
create or replace function leasehold.complete(
  p_job_id uuid,
  p_owner text,
  p_fencing_token bigint,
  p_result jsonb default null,
  p_result_problem text default null,
  p_raise boolean default false
)
returns table (outcome text, keyed_queue text)
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_generic_plan
set enable_seqscan = off
set jit = off
set enable_bitmapscan = off
as $$
declare
  v_queue text;
begin
  select e.outcome, e.queue, case when e.keyed then e.queue end into outcome, v_queue, keyed_queue
  from leasehold.end_succeeded(p_job_id, p_owner, p_fencing_token, p_result, p_result_problem, p_raise) e;
  return next;
end
$$;
create or replace function leasehold.complete_batch(p_owner text, p_reports jsonb)
returns table (job_id uuid, outcome text, keyed_queue text)
language sql security definer set search_path = pg_catalog, pg_temp
as $$
  select (r->>'job_id')::uuid, c.outcome, c.keyed_queue
  from jsonb_array_elements(p_reports) r,
    leasehold.complete((r->>'job_id')::uuid, p_owner, (r->>'fencing_token')::bigint, r->'result', r->>'result_problem') c
$$;
create or replace function leasehold.has_due(p_queue text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$ begin return leasehold.has_due(p_queue, clock_timestamp()); end $$;
