-- leasehold.resume: makes a job due that its worker has suspended too early. The handler was still busy outside of steps, which
-- no worker can see, and has called a step or returned since. This works once for each wait, so it cannot go on for ever.
--
--   p_job_id, p_fencing_token  the attempt that leasehold.wait has ended
--   p_patience_ms  how long later attempts give the handler before they suspend the job for the same waits
--
-- Returns whether the job is due now. Example: select leasehold.resume('…', 3, 1200);
create or replace function leasehold.resume(p_job_id uuid, p_fencing_token bigint, p_patience_ms int) returns boolean
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
declare
  r leasehold.job_state;
begin
  select s.* into r
  from leasehold.job_state s
  where s.job_id = p_job_id and s.fencing_token = p_fencing_token and leasehold.is_suspended(s)
  for no key update;
  update leasehold.steps t
  set count = greatest(p_patience_ms, 1)
  where t.job_id = r.job_id and t.state = 'open' and t.kind <> 'loop' and t.count = 0;
  -- The backoff of a step counts in the attempt that has begun it. Later ones are patient by themselves.
  if not found and not exists (
    select from leasehold.steps t where t.job_id = r.job_id and t.kind = 'step' and t.until is not null and t.fencing_token = p_fencing_token
  ) then
    return (r.run_at <= clock_timestamp()) is true;
  end if;
  perform leasehold.make_due(r);
  return true;
end
$$;
comment on function leasehold.resume is 'roles: worker; front: job';

-- leasehold.is_suspended: whether a job has stopped for its waits, and no worker has taken it since. Internal.
create or replace function leasehold.is_suspended(r leasehold.job_state) returns boolean
language sql
stable
as $$
  select r.lane <> leasehold.lane('leased') and coalesce(r.waits_for, '') <> ''
$$;

-- leasehold.make_due: lets a suspended job continue now. The caller has locked its row. Internal.
create or replace function leasehold.make_due(r leasehold.job_state) returns void
language plpgsql
as $$
begin
  update leasehold.job_state s set run_at = least(s.run_at, clock_timestamp()) where s.job_id = r.job_id;
  if r.lane = leasehold.lane('parked') then
    perform leasehold.share_places_at_commit(r.queue, r.ordering_key);
  end if;
end
$$;
