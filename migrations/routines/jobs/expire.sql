-- Expiry: a job with expires_in_seconds is worthless when it is late. No attempt of it starts after job_state.expires_at.
--
-- An attempt that runs may finish. A job that has recorded a step or a wait no longer expires, because its work is half done.
-- Nor does a job that a person has retried or sent back.
--
-- Expiry is lazy. A late job ends when one of these routines meets it:
--   claim    would start it
--   fail     would retry it too late
--   enqueue  would return it as the duplicate of a new job

-- leasehold.is_late: whether an attempt that starts at p_start would be too late for this job. Internal.
create or replace function leasehold.is_late(r leasehold.job_state, p_start timestamptz) returns boolean
language plpgsql
stable
as $$
begin
  if r.expires_at is null or r.expires_at > p_start then
    return false;
  end if;
  return not exists (select from leasehold.steps t where t.job_id = r.job_id);
end
$$;

-- leasehold.will_expire: whether a job waits for an attempt that cannot start in time any more. Internal.
create or replace function leasehold.will_expire(r leasehold.job_state, p_now timestamptz) returns boolean
language sql
stable
as $$
  select r.expires_at is not null
    and (r.lane <> leasehold.lane('leased') or r.run_at <= p_now)
    and leasehold.is_late(r, greatest(p_now, r.run_at))
$$;

-- leasehold.expire: ends a late job as cancelled, with the reason "expired". The caller has locked its row. Internal.
create or replace function leasehold.expire(r leasehold.job_state) returns void
language sql
as $$
  select leasehold.end_cancelled(r, 'leasehold', 'expired')
$$;
