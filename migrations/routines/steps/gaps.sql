-- A replay leaves a *gap* if it asks for a later result without having reached an earlier one. A
-- deploy may have removed that step, or its branch may only be slow, and only waiting tells which.
-- These routines let a job wait without a lease, and only once. See shared/steps/gaps.ts.

-- leasehold.watch_gap: suspends a job while its worker watches whether the handler goes on.
--
--   p_job_id, p_owner, p_fencing_token  identify the lease, which must still be valid
--   p_claim_id, p_seen  used to verify the lease after a database failover (see leases/fence.sql)
--   p_names     a JSON array of the steps in the gap
--   p_delay_ms  when the job is due again if we never hear from the worker
--
-- The outcome is suspended, cancelled or lease_lost. Retrying the call returns the same outcome.
-- Example: select * from leasehold.watch_gap('…', 'worker-7', 3, '["audit"]', 9000);
create or replace function leasehold.watch_gap(
  p_job_id uuid,
  p_owner text,
  p_fencing_token bigint,
  p_names jsonb,
  p_delay_ms int,
  p_claim_id uuid default null,
  p_seen jsonb default null
)
returns leasehold.step_result
language plpgsql
security definer
as $$
declare
  r leasehold.job_state;
begin
  p_fencing_token := leasehold.fence(p_job_id, p_owner, p_fencing_token, p_claim_id, p_seen);
  r := leasehold.take_lease(p_job_id, p_owner, p_fencing_token, leasehold.lanes('leased'));
  if r.job_id is null then
    return leasehold.repeat_suspension(p_job_id, p_owner, p_fencing_token);
  end if;
  update leasehold.steps t set watched_by = p_fencing_token
  where t.job_id = p_job_id and t.name = any (array(select jsonb_array_elements_text(p_names)));
  return leasehold.suspend(p_job_id, '', clock_timestamp() + p_delay_ms * interval '1 millisecond');
end
$$;
comment on function leasehold.watch_gap is 'roles: worker; internal';

-- leasehold.skip_steps: records which steps later replays needn't wait for, and ends the attempt's
-- watch, if it has one. It needs no lease, and does nothing once a later attempt has begun. If the
-- call is lost, the next replay waits again.
--
--   p_job_id, p_fencing_token  identify the attempt
--   p_skipped  a JSON object that maps a step's name to true if the replay has given up on it, or
--              to false if the replay has reached it after all, as it does after a rollback. Either
--              way, the step no longer keeps the job from ending
--
-- Returns whether it has made the job due. Example: select leasehold.skip_steps('…', 3, '{"audit": true}');
create or replace function leasehold.skip_steps(p_job_id uuid, p_fencing_token bigint, p_skipped jsonb) returns boolean
language plpgsql
security definer
as $$
declare
  v_was_watched boolean;
  r leasehold.job_state;
begin
  perform leasehold.require_open_job(p_job_id);
  select s.* into r from leasehold.job_state s where s.job_id = p_job_id and s.fencing_token = p_fencing_token for no key update;
  with marked as (
    update leasehold.steps t set is_skipped = p_skipped -> t.name = 'true', is_missed = null
    where t.job_id = r.job_id and t.name = any (array(select jsonb_object_keys(p_skipped)))
    returning t.watched_by
  )
  select count(*) > 0 into v_was_watched from marked m where m.watched_by = p_fencing_token and r.stop_reason is null;
  perform leasehold.make_due(r) where v_was_watched;
  return v_was_watched;
end
$$;
comment on function leasehold.skip_steps is 'roles: worker; internal';
