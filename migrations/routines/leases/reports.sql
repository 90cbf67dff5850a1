-- The parts that all reports of a worker share. A report locks the lease (take_lease), decides what should become of the job, and
-- passes that to end_lease (lifecycle/). If the lease is gone, the report is a repeat or has come too late (late_report).

-- leasehold.take_lease: locks and returns the row of a lease that the worker is about to end, or returns null if the
-- lease is lost. Internal: complete, fail, snooze, release and escalate call it.
--   p_lanes  leased for a worker's lease, with_person for a person's lease
-- "lane + 0" keeps Postgres from reading every lease in the claim index.
create or replace function leasehold.take_lease(p_job_id uuid, p_owner text, p_fencing_token bigint, p_lanes smallint[])
returns leasehold.job_state
language plpgsql
as $$
declare
  r leasehold.job_state;
begin
  select s.* into r
  from leasehold.job_state s
  where s.job_id = p_job_id
    and s.fencing_token = p_fencing_token
    and s.owner = p_owner
    and s.lane + 0 = any (p_lanes)
    and s.run_at > clock_timestamp()
  for no key update;
  if not found then
    return null;
  end if;
  return leasehold.take_cancel(r);
end
$$;

-- leasehold.state_after: the state in which an attempt has left its job. The history stores pending for a job that is back in
-- its queue, and callers get this instead. p_is_later: the job was not due at once. Internal.
create or replace function leasehold.state_after(p_next_state text, p_outcome text, p_is_later boolean, p_is_backoff boolean default false)
returns text
language sql
immutable
as $$
  select case
    when p_next_state is distinct from 'pending' then p_next_state
    when p_outcome in ('failed', 'lease_expired') then 'retrying'
    when p_outcome = 'sent_back' or p_is_later is not true then 'queued'
    when p_is_backoff then 'retrying'
    when p_outcome = 'suspended' then 'waiting'
    else 'scheduled'
  end
$$;

-- leasehold.late_report: the response to a report whose lease is gone. A repeated report gets the original response, and any other
-- report gets lease_lost. p_outcome is for leasehold.ended_attempt, and p_kind for leasehold.note_lost_report. Internal.
create or replace function leasehold.late_report(p_job_id uuid, p_owner text, p_fencing_token bigint, p_outcome text, p_kind text)
returns table (outcome text, run_at timestamptz, more_due boolean)
language plpgsql
as $$
begin
  return query
  select e.next_state, e.retry_at, leasehold.has_due(j.queue)
  from leasehold.ended_attempt(p_job_id, p_owner, p_fencing_token, p_outcome) e
  join leasehold.jobs j on j.id = p_job_id;
  if not found then
    perform leasehold.note_lost_report(p_job_id, p_owner, p_fencing_token, p_kind);
    return query select 'lease_lost', null::timestamptz, false;
  end if;
end
$$;

-- leasehold.ended_attempt: how this worker's attempt ended, for a repeated report. No row if the attempt did not
-- end with this kind of report. Internal.
create or replace function leasehold.ended_attempt(
  p_job_id uuid,
  p_owner text,
  p_fencing_token bigint,
  p_outcome text
)
returns table (next_state text, retry_at timestamptz)
language sql
stable
as $$
  select leasehold.state_after(a.next_state, a.outcome, a.retry_at > a.ended_at, a.is_backoff), nullif(a.retry_at, 'infinity')
  from leasehold.attempts a
  where a.job_id = p_job_id and a.fencing_token = p_fencing_token and a.owner = p_owner and a.outcome = p_outcome
  order by a.event_id desc
  limit 1
$$;

-- leasehold.note_lost_report: records that a report or heartbeat came after its lease had expired, once per lease and
-- kind. Such a call changes nothing, so only metrics count it: without an xact_id, the row stays out of the event log. Leases
-- that never existed, or that their worker has ended, are not recorded. Internal.
--   p_kind  heartbeat, complete, fail, snooze, release or escalate
create or replace function leasehold.note_lost_report(
  p_job_id uuid,
  p_owner text,
  p_fencing_token bigint,
  p_kind text
)
returns void
language sql
as $$
  insert into leasehold.queue_events (queue, xact_id, type, actor, details)
  select j.queue, null, 'lost_report', p_owner, jsonb_build_object('job_id', j.id, 'fencing_token', p_fencing_token, 'kind', p_kind)
  from leasehold.jobs j
  where j.id = p_job_id
    and (
      exists (
        select 1
        from leasehold.attempts a
        where a.job_id = p_job_id and a.fencing_token = p_fencing_token and a.owner = p_owner
          and a.outcome = 'lease_expired'
      )
      or exists (
        select 1
        from leasehold.job_state s
        where s.job_id = p_job_id and s.fencing_token = p_fencing_token and s.owner = p_owner
          and s.lane = leasehold.lane('leased') and s.run_at <= clock_timestamp()
      )
    )
  on conflict do nothing
$$;
