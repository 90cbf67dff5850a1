-- These functions explain to users which limit a job is waiting for, and where it is in the wait list.

-- leasehold.describe_ticket: describes a ticket (an entry in a limit's wait list) as {"name", "key", "step", "since"}. Internal.
create or replace function leasehold.describe_ticket(t leasehold.tickets) returns jsonb
language plpgsql
stable
as $$
declare
  v_key_id constant text := coalesce(
    (select f.key_id from leasehold.limit_flows f where f.id = t.flow_id and t.due_at is null order by f.joined_at desc limit 1), t.key_id
  );
begin
  return jsonb_build_object(
    'name', split_part(v_key_id, ':', 1), 'key', substr(v_key_id, strpos(v_key_id, ':') + 1), 'step', nullif(t.step, ''), 'since', leasehold.iso(t.since)
  );
end
$$;

-- leasehold.awaited_limit: describes the limit that a job or one of its steps is waiting for. Returns null if the job is due or
-- isn't in a wait list. Internal.
create or replace function leasehold.awaited_limit(s leasehold.job_state) returns jsonb
language plpgsql
stable
as $$
begin
  if (s.waits_for <> '' and s.owner is null and s.stop_reason is null and s.run_at > clock_timestamp()) is not true then
    return null;
  end if;
  return (
    select leasehold.describe_ticket(t)
    from leasehold.tickets t
    -- Check that the step is still waiting. If a person has resolved the step, its ticket stays in the wait list until it reaches
    -- the front.
    where t.job_id = s.job_id and case t.step when '' then s.waits_for = leasehold.limit_wait()
      else (select x.state in ('retrying', 'begun') from leasehold.steps x where x.job_id = s.job_id and x.name = t.step) end
    order by t.step
    limit 1
  );
end
$$;

-- leasehold.count_tickets_ahead: estimates how many tickets are ahead of the ticket t in a limit key's wait list. Similar jobs
-- wait as a group, and groups with the same priority take turns. So if t has 5 tickets ahead of it in its own group, about 5
-- tickets from each other group will also go first. Counting stops once it exceeds p_cap. Internal.
create or replace function leasehold.count_tickets_ahead(t leasehold.tickets, p_key_id text, p_cap int) returns bigint
language plpgsql
stable
as $$
declare
  v_own constant leasehold.limit_flows := (select f from leasehold.limit_flows f where f.id = t.flow_id and f.key_id = p_key_id);
  v_turns bigint;
begin
  select count(*) into v_turns from (
    select from leasehold.tickets x
    where x.flow_id = t.flow_id and x.due_at is null and x.place >= coalesce(v_own.min_place, 0) and (x.place, x.since) < (t.place, t.since)
    limit p_cap + 1
  ) earlier;
  return v_turns + count(*) from (
    select from (
      select x.* from leasehold.limit_flows x
      where x.key_id = p_key_id and x.stalled_by is null and x.lane <= t.lane and x.id <> t.flow_id
      order by x.lane, x.turn, x.joined_at
      limit p_cap + 1
    ) f, lateral (
      select from leasehold.tickets x where x.flow_id = f.id and x.due_at is null and x.place >= f.min_place
      limit case when f.lane = t.lane then v_turns + (((f.turn, f.joined_at) < (v_own.turn, v_own.joined_at)) is true)::int end
    ) turns
    limit p_cap + 1 - v_turns
  ) others;
end
$$;

-- leasehold.was_in_wait_list: returns true if a job was waiting for a limit at p_at, before its first claim. A new job's wait
-- only appears in its history once the wait ends. So we check both the job's first few events and the wait list itself. Internal.
create or replace function leasehold.was_in_wait_list(p_job_id uuid, p_at timestamptz) returns boolean
language plpgsql
stable
as $$
begin
  return exists (select from leasehold.tickets t where t.job_id = p_job_id and t.step = '' and t.since <= p_at and p_at < coalesce(t.due_at, 'infinity'))
    or exists (
      select from (select x.type, x.details from leasehold.job_events x where x.job_id = p_job_id order by x.id limit 20) e
      where case when e.type = 'throttled' then (e.details ->> 'since')::timestamptz <= p_at and p_at < (e.details ->> 'until')::timestamptz end
    );
end
$$;
