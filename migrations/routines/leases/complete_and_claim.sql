-- leasehold.complete_and_claim: ends one job as succeeded and claims the next one, with one statement and one commit
-- per job.
--
--   p_job_id, p_owner, p_fencing_token   the lease that ends, as for leasehold.complete
--   p_queue, p_claim_id                  what to claim next, as for leasehold.claim
--   p_result, p_result_problem           as for leasehold.complete
--   p_lease_seconds, p_lease_at_most     as for leasehold.claim
--
-- Always returns one row: outcome (succeeded, cancelled or lease_lost, as for complete), then the columns of claim. If
-- nothing was claimed, these are null, except more_due. It then says whether jobs are due that the queue may not start
-- now, because it is paused or has reached a limit. With lease_lost nothing changes or is claimed, and more_due is
-- false.
-- A repeat returns the same outcome and, by the claim id, the same lease. If it raises LH001, it has done neither.
-- Example: select * from leasehold.complete_and_claim('…', 'worker-7', 3, 'emails', gen_random_uuid(), '{"sent": true}');
-- Postgres cannot add a column to the result of a function, so the old function is renamed. Running calls finish in it.
do $$ begin
  if pg_get_function_result(to_regprocedure('leasehold.complete_and_claim(uuid, text, bigint, text, uuid, jsonb, text, int, int)')) not like '%, note text)' then
    alter function leasehold.complete_and_claim(uuid, text, bigint, text, uuid, jsonb, text, int, int) rename to retired_complete_and_claim;
  end if;
end $$;
create or replace function leasehold.complete_and_claim(
  p_job_id uuid,
  p_owner text,
  p_fencing_token bigint,
  p_queue text,
  p_claim_id uuid,
  p_result jsonb default null,
  p_result_problem text default null,
  p_lease_seconds int default null,
  p_lease_at_most int default null
)
returns table (
  outcome text,
  job_id uuid,
  queue text,
  type text,
  payload jsonb,
  headers jsonb,
  schema_version int,
  priority text,
  fencing_token bigint,
  attempt int,
  max_attempts int,
  lease_seconds int,
  lease_expires_at timestamptz,
  lease_remaining_ms bigint,
  run_deadline_at timestamptz,
  run_remaining_ms bigint,
  created_at timestamptz,
  more_due boolean,
  ordering_key text,
  redrives int,
  note text
)
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_generic_plan
set enable_seqscan = off
set jit = off
set enable_bitmapscan = off
as $$
#variable_conflict use_column
declare
  v_outcome text;
begin
  select e.outcome into v_outcome
  from leasehold.end_succeeded(p_job_id, p_owner, p_fencing_token, p_result, p_result_problem, false) e;
  if v_outcome <> 'lease_lost' then
    -- Name each column, so that a running call does not fail when a migration adds a column to claim.
    return query
    select v_outcome, c.job_id, c.queue, c.type, c.payload, c.headers, c.schema_version, c.priority, c.fencing_token,
      c.attempt, c.max_attempts, c.lease_seconds, c.lease_expires_at, c.lease_remaining_ms, c.run_deadline_at,
      c.run_remaining_ms, c.created_at, true, c.ordering_key, c.redrives, c.note
    from leasehold.claim(p_queue, p_owner, p_claim_id, p_lease_seconds, p_lease_at_most) c;
  end if;
  if not found or v_outcome = 'lease_lost' then
    outcome := v_outcome;
    more_due := v_outcome <> 'lease_lost' and leasehold.has_due(p_queue, clock_timestamp());
    return next;
  end if;
end
$$;
