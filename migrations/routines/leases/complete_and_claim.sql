-- leasehold.complete_and_claim: ends one job as succeeded and claims the next one, with one statement and one commit
-- per job.
--
--   p_job_id, p_owner, p_fencing_token   the worker's lease that ends, as for leasehold.complete
--   p_queue, p_claim_id                  what to claim next, as for leasehold.claim
--   p_result, p_result_problem, p_run_ms as for leasehold.complete
--   p_result_types                       as for leasehold.complete
--   p_lease_seconds, p_lease_at_most     as for leasehold.claim
--   p_environment                        as for leasehold.claim
--
-- Always returns one row: outcome and wakes_parent as for complete, the columns of claim, and more_due.
-- With a next job, more_due is true. Without one, the columns of claim are null, and more_due says whether jobs are due
-- that a pause or a limit holds back. With lease_lost nothing changes or is claimed, and more_due is false.
-- A repeat returns the same outcome and, by the claim id, the same lease. If it raises an error, it has done neither.
-- Example: select * from leasehold.complete_and_claim('…', 'worker-7', 3, 'emails', gen_random_uuid(), '{"sent": true}');
create or replace function leasehold.complete_and_claim(
  p_job_id uuid,
  p_owner text,
  p_fencing_token bigint,
  p_queue text,
  p_claim_id uuid,
  p_result jsonb default null,
  p_result_problem text default null,
  p_lease_seconds int default null,
  p_lease_at_most int default null,
  p_environment text default null,
  p_run_ms int default null,
  p_result_types jsonb default null
)
returns table (
  outcome text,
  job_id uuid,
  queue text,
  type text,
  payload jsonb,
  payload_types jsonb,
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
  manual_retries int,
  note text,
  wakes_parent boolean,
  recovered boolean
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
  v_end constant record := leasehold.complete(p_job_id, p_owner, p_fencing_token, p_result, p_result_problem, false, p_run_ms,
    p_result_types);
  v_outcome constant text := v_end.outcome;
begin
  if v_outcome <> 'lease_lost' then
    -- Name each column, so that a running call does not fail when a migration adds a column to claim.
    return query
    select v_outcome, c.job_id, c.queue, c.type, c.payload, c.payload_types, c.headers, c.schema_version, c.priority, c.fencing_token,
      c.attempt, c.max_attempts, c.lease_seconds, c.lease_expires_at, c.lease_remaining_ms, c.run_deadline_at,
      c.run_remaining_ms, c.created_at, true, c.ordering_key, c.manual_retries, c.note, v_end.wakes_parent, c.recovered
    from leasehold.claim(p_queue, p_owner, p_claim_id, p_lease_seconds, p_lease_at_most, 1, null, p_environment) c;
  end if;
  if not found or v_outcome = 'lease_lost' then
    outcome := v_outcome;
    wakes_parent := v_end.wakes_parent;
    more_due := v_outcome <> 'lease_lost' and exists (
      select from leasehold.queues q
      where q.name = p_queue
        and case when num_nonnulls(q.paused_at, q.concurrency_limit, q.rate_limit, q.key_rate_limit) > 0
          then leasehold.has_due(p_queue) end
    );
    return next;
  end if;
end
$$;
comment on function leasehold.complete_and_claim is 'roles: worker; front: by hand';
