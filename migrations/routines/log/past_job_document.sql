-- leasehold.past_job_document: one job as it was at a given time, from the event log. The last transition before that
-- time gives its state. Null when the job did not exist yet. Internal: it runs with the settings of board_at.
--
-- Events that do not change the state are ignored. The same is true when a person took or released an escalated job,
-- because it stayed escalated. A job whose lease had expired counts as pending, as it does in the present.
create or replace function leasehold.past_job_document(j leasehold.jobs, p_at timestamptz) returns jsonb
language plpgsql
stable
as $$
declare
  s leasehold.job_events;
  c leasehold.job_events;
  h leasehold.job_events;
  v_state text;
  v_lease_end timestamptz;
begin
  select e.* into s
  from leasehold.job_events e
  where e.job_id = j.id
    and e.at <= p_at
    and (
      e.type in (
        'created', 'completed', 'failed', 'dead', 'escalated', 'snoozed', 'suspended', 'cancelled', 'retried', 'discarded'
      )
      or e.type in ('claimed', 'released', 'lease_expired') and e.details ->> 'lane' is distinct from 'human'
    )
  order by e.id desc
  limit 1;
  if not found then
    return null;
  end if;
  v_state := case s.type
    when 'claimed' then 'running'
    when 'completed' then 'succeeded'
    when 'dead' then 'dead'
    when 'escalated' then 'escalated'
    when 'cancelled' then 'cancelled'
    when 'discarded' then 'cancelled'
    else 'pending'
  end;
  -- Find the claim that led to this state, unless a retry of the dead job has reset its attempts since.
  if s.type in ('claimed', 'retried') then
    c := s;
  else
    select e.* into c
    from leasehold.job_events e
    where e.job_id = j.id
      and e.id < s.id
      and (e.type = 'retried' or e.type = 'claimed' and e.details ->> 'lane' is distinct from 'human')
    order by e.id desc
    limit 1;
  end if;
  if v_state in ('running', 'escalated') then
    -- Find out who had the job, and the progress.
    select e.* into h
    from leasehold.job_events e
    where e.job_id = j.id
      and e.id > s.id
      and e.at <= p_at
      and (
        e.type in ('heartbeat', 'progressed', 'step')
        or e.type in ('claimed', 'released', 'lease_expired') and e.details ->> 'lane' = 'human'
      )
    order by e.id desc
    limit 1;
    if h.id is null and v_state = 'running' then
      h := s;
    end if;
    v_lease_end := case
      when h.type = 'claimed' then h.at + make_interval(secs => (leasehold.event_details(h) ->> 'lease_seconds')::int)
      else (h.details ->> 'lease_expires_at')::timestamptz
    end;
    if v_state = 'running' and v_lease_end <= p_at then
      v_state := 'pending';
    end if;
  end if;
  return jsonb_build_object(
    'id', j.id,
    'queue', j.queue,
    'type', j.type,
    'state', v_state,
    'since', leasehold.iso(case when v_state = 'pending' and s.type = 'claimed' then v_lease_end else s.at end),
    'event', s.type,
    'reason', s.details ->> 'reason',
    'attempt', case
      when s.type in ('claimed', 'completed', 'failed', 'lease_expired') then s.attempt
      when s.type in ('snoozed', 'released', 'suspended') then s.attempt - 1
      when v_state = 'escalated' and v_lease_end is not null then case c.type when 'claimed' then c.attempt else 0 end + 1
      when c.type = 'claimed' then c.attempt
      else 0
    end,
    'fencing_token', s.fencing_token::text,
    'owner', case when v_lease_end > p_at then h.actor end,
    'progress', case when v_state = 'running' then h.details ->> 'progress' end,
    'ordering_key', j.ordering_key,
    'tags', coalesce(to_jsonb(j.tags), '[]'),
    'created_at', leasehold.iso(j.created_at),
    'created_by', j.created_by
  );
end
$$;
