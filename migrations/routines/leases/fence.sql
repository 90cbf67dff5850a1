-- After a failover, the promoted standby may be missing commits that a worker has already relied on. It may even be missing the
-- worker's claim, in which case it issues the same fencing token again. To detect this, every write made under a lease accepts
-- two extra arguments:
--
--   p_claim_id  the id of the claim that gave the worker its lease
--   p_seen      the worker's last acknowledged writes; all fields are optional
--                 {"position", "name"}  the latest step result that the worker knows about
--                 {"stream", "log"}     the "seq" of the worker's last chunk of each kind. See leasehold.append_output
--
-- If the lease belongs to another claim or the step result is missing, the write returns lease_lost. The lease then expires, and
-- the next attempt reruns the missing steps. If only output is missing, the job continues, and its output is marked as truncated.

-- leasehold.fence: checks that a failover hasn't lost the worker's claim or its latest step result. Every write made under a
-- lease calls this first, even on a fast path.
-- Returns p_fencing_token if the check passes, and 0 otherwise. Token 0 never matches a lease, so the calling function then
-- returns lease_lost.
-- Raises LH001 if the job is internal and the database user lacks the service role. Internal.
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
    -- The worker's token is newer than the stored token, so a failover must have lost the worker's claim. We can't rely on the
    -- calling function to notice the mismatch. By the time it locks the row, another worker may have claimed the job and received
    -- the same token.
    return 0;
  elsif s.claim_id is null or s.fencing_token > p_fencing_token then
    -- The attempt has already ended. Don't reject the call, because the worker may be resending the attempt's outcome after a
    -- lost response.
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
      -- Under repeatable read or serializable, output can look missing just because it is newer than our snapshot. Marking the
      -- gap above then fails with one of these errors. Ignore them, because the call that stored the newer output already checked
      -- for lost chunks.
      when unique_violation or serialization_failure then null;
    end;
  end if;
  return p_fencing_token;
end
$$;

-- leasehold.has_step_result: returns whether the last step result that the worker saved (p_seen) is still stored, since a
-- failover may have lost it. Internal.
-- - The step's name must match as well as its position, because another step may have reused a lost step's position.
-- - A step inside a loop is deleted when its iteration ends. It counts as stored if the loop has moved past it.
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

-- leasehold.has_output: returns whether the output chunks in p_seen were stored. Internal.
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

-- leasehold.limit_idle_time: tells Postgres to end the session if the app's transaction sits idle for a full lease duration. It
-- is called just before the transaction locks the job and commits. Without the timeout, a commit lost on the network would leave
-- the job locked until TCP gave up. Internal.
create or replace function leasehold.limit_idle_time(p_job_id uuid) returns void
language plpgsql
as $$
begin
  perform set_config('idle_in_transaction_session_timeout', s.lease_seconds || 's', true)
  from leasehold.job_state s
  where s.job_id = p_job_id and s.lease_seconds is not null;
end
$$;

-- leasehold.require_current_row: raises a serialization failure (40001) if the job has changed since the app's transaction took
-- its snapshot. Otherwise that transaction would see a renewed lease as expired, or a new step as lost. Internal.
create or replace function leasehold.require_current_row(p_job_id uuid) returns void
language plpgsql
as $$
begin
  if current_setting('transaction_isolation') <> 'read committed' then
    perform from leasehold.job_state s where s.job_id = p_job_id for no key update;
  end if;
end
$$;
