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

-- leasehold.fence: returns the given fencing token, or 0 if the claim or a step was lost in a failover. Token 0 never matches a
-- lease, so the caller ends up returning lease_lost. Raises LH001 if the job is internal and the caller lacks the service role.
-- Every write made under a lease calls this first, even on a fast path. Internal.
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
    -- The stored token is older than the worker's, so its claim was lost in a failover. Reject the write here rather than leave
    -- it to the caller, because a new claim could get the same token before the caller locks the row.
    return 0;
  elsif s.claim_id is null or s.fencing_token > p_fencing_token then
    -- The attempt has already ended. Let the call through, because it may be a retry of the report that ended it.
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
      -- Above read committed, these errors mean that the output isn't missing after all, only newer than our snapshot. They are
      -- safe to ignore, because the call that wrote that output already checked for lost chunks.
      when unique_violation or serialization_failure then null;
    end;
  end if;
  return p_fencing_token;
end
$$;

-- leasehold.has_step_result: returns whether the worker's latest step result (from p_seen) is still stored. It compares the name
-- as well as the position, because after a failover, a concurrent step may have taken the lost step's position. Steps inside a
-- loop are deleted after each iteration, so they also count as stored if the loop has reached a later position. Internal.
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
