-- Failover: a standby that is promoted may lack commits that a worker has already built on. It may even lack the worker's claim,
-- and then gives the same fencing token out again. So each write under a lease can take two more arguments:
--
--   p_claim_id  the id of the claim that gave the worker its lease
--   p_seen      the worker's last acknowledged writes; all fields are optional
--                 {"position", "name"}  the newest step result that it knows
--                 {"stream", "log"}     "seq" of its last chunk of each kind: see leasehold.append_output
--
-- If the lease belongs to another claim, or that step result is missing, the answer is lease_lost. The lease then expires, and the
-- next attempt runs the missing steps again. Missing output doesn't fail the job, but is marked as truncated.

-- leasehold.fence: returns the fencing token, or 0 if a failover has lost the claim or a step. No lease has the token 0, so
-- the caller then returns lease_lost. It raises LH001 if the job is internal and the caller is not the service. Each write under a
-- lease calls it first, also on a fast path. Internal.
create or replace function leasehold.fence(p_job_id uuid, p_owner text, p_fencing_token bigint, p_claim_id uuid, p_seen jsonb)
returns bigint
language plpgsql
as $$
declare
  s record;
begin
  if not leasehold.caller_has('service') then
    perform leasehold.require_open_job(p_job_id);
  end if;
  if p_claim_id is null and p_seen is null then
    return p_fencing_token;
  end if;
  select x.fencing_token, x.claim_id into s from leasehold.job_state x where x.job_id = p_job_id;
  if s.fencing_token < p_fencing_token then
    -- A failover has lost the claim. Reject now, because a new claim could get this token before the caller locks the row.
    return 0;
  elsif s.claim_id is null or s.fencing_token > p_fencing_token then
    -- The attempt has ended, so this may be the repeat of its report.
    return p_fencing_token;
  elsif s.claim_id <> p_claim_id or not leasehold.has_step_result(p_job_id, p_seen) then
    return 0;
  elsif not leasehold.has_output(p_job_id, p_fencing_token, p_seen) then
    begin
      perform leasehold.append_output(p_job_id, p_owner, p_fencing_token, jsonb_agg(
        jsonb_build_object('seq', p_seen -> k.kind, 'kind', k.kind, 'name', k.name) order by p_seen -> k.kind
      ))
      from (values ('stream', 'text'), ('log', 'warn')) k (kind, name)
      where p_seen ? k.kind;
    exception
      -- At isolation levels above read committed, this means that the output isn't lost, only newer than the snapshot. Its own
      -- write has passed this check.
      when unique_violation or serialization_failure then null;
    end;
  end if;
  return p_fencing_token;
end
$$;

-- leasehold.has_step_result: whether the job has the step result of p_seen. The name counts too, because a step that ran
-- concurrently with the lost one may have got its position. If the end of an iteration has deleted the row, the loop has a
-- later position. Internal.
create or replace function leasehold.has_step_result(p_job_id uuid, p_seen jsonb) returns boolean
language plpgsql
stable
as $$
declare
  v_position constant int := p_seen -> 'position';
  v_name constant text := p_seen ->> 'name';
begin
  if v_position is null then
    return true;
  end if;
  perform from leasehold.steps t
  where t.job_id = p_job_id and t.position >= v_position and (t.name = v_name or t.kind = 'loop' and starts_with(v_name, t.name || '/'));
  return found;
end
$$;

-- leasehold.has_output: whether the job has the chunks of p_seen. Internal.
create or replace function leasehold.has_output(p_job_id uuid, p_fencing_token bigint, p_seen jsonb) returns boolean
language plpgsql
stable
as $$
declare
  v_seq constant int := greatest(p_seen -> 'stream', p_seen -> 'log');
begin
  if v_seq is null then
    return true;
  end if;
  perform from leasehold.outputs o where o.job_id = p_job_id and o.fencing_token = p_fencing_token and o.seq >= v_seq;
  return found;
end
$$;

-- leasehold.limit_idle_time: the app's transaction is about to lock the job, and then only has to commit. If the network drops
-- that commit, the lock would stay until TCP gives up. So Postgres is told to end the session after one lease length.
-- Internal.
create or replace function leasehold.limit_idle_time(p_job_id uuid) returns void
language plpgsql
as $$
begin
  perform set_config('idle_in_transaction_session_timeout', s.lease_seconds || 's', true)
  from leasehold.job_state s
  where s.job_id = p_job_id and s.lease_seconds is not null;
end
$$;

-- leasehold.require_current_row: raises 40001 if the job has changed since the snapshot of the app's transaction. Otherwise a
-- renewed lease would look expired there, and a new step would look lost. Internal.
create or replace function leasehold.require_current_row(p_job_id uuid) returns void
language plpgsql
as $$
begin
  if current_setting('transaction_isolation') <> 'read committed' then
    perform from leasehold.job_state s where s.job_id = p_job_id for no key update;
  end if;
end
$$;
