-- leasehold.cancel: cancels a job.
--
--   p_job_id  the job
--   p_actor   who cancels it, 1 to 200 characters
--   p_reason  for people, up to 1,000 characters
--
-- Returns one word:
--   cancelled         the job has ended. It was pending, waited for a person, or p_actor was that person
--   cancel_requested  the job is running. Its worker learns of the request at the next heartbeat. The job then ends as
--                     cancelled, even if the worker reports success
--   already_ended     nothing changed. A dead job also counts as ended: discard it instead
--   not_found
-- Its questions are withdrawn. Its children continue. Safe to repeat.
-- Example: select leasehold.cancel('…', 'maria', 'ordered twice');
create or replace function leasehold.cancel(p_job_id uuid, p_actor text, p_reason text default null)
returns text
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
declare
  r leasehold.job_state;
begin
  p_reason := nullif(left(p_reason, 1000), '');
  if p_actor is null or char_length(p_actor) not between 1 and 200 then
    raise exception using errcode = 'LH001', message = 'actor: give 1 to 200 characters';
  end if;
  select s.* into r from leasehold.job_state s where s.job_id = p_job_id and s.lane <> leasehold.lane('dead') for no key update;
  if r.job_id is null then
    if exists (select 1 from leasehold.jobs j where j.id = p_job_id) then
      return 'already_ended';
    end if;
    return 'not_found';
  end if;
  if r.cancel_requested_at is null then
    perform leasehold.log_job_action('cancelled', array[p_job_id], p_actor, p_reason);
  end if;
  if r.lane = any (leasehold.lanes('leased', 'with_person')) and r.run_at > clock_timestamp() then
    if r.cancel_requested_at is null then
      update leasehold.job_state
      set cancel_requested_at = clock_timestamp(),
        cancel_requested_by = p_actor,
        cancel_reason = p_reason
      where job_id = p_job_id;
      insert into leasehold.job_events (job_id, type, actor, fencing_token, details)
      values (p_job_id, 'cancel_requested', p_actor, r.fencing_token,
        jsonb_build_object('reason', p_reason));
    end if;
    if r.lane = leasehold.lane('with_person') and r.owner = p_actor then
      if (select g.outcome from leasehold.release(p_job_id, r.owner, r.fencing_token) g) = 'cancelled' then
        return 'cancelled';
      end if;
    end if;
    return 'cancel_requested';
  end if;
  if r.lane = any (leasehold.lanes('leased', 'with_person')) then
    -- Its lease has expired, so the attempt ends here too.
    r.cancel_requested_at := coalesce(r.cancel_requested_at, clock_timestamp());
    r.cancel_requested_by := coalesce(r.cancel_requested_by, p_actor);
    r.cancel_reason := coalesce(r.cancel_reason, p_reason);
    perform leasehold.reap_expired_lease(r, clock_timestamp(), p_actor);
  else
    perform leasehold.end_cancelled(r, p_actor, p_reason);
  end if;
  return 'cancelled';
end
$$;
comment on function leasehold.cancel is 'roles: operator; front: job';
