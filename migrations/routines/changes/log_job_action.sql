-- leasehold.log_job_action: records an action on jobs for leasehold.list_changes, with one row per queue. Actions of
-- Leasehold itself are left out. Internal.
-- The rows have no xact_id, so readers of the event log skip them: they get the events of the jobs instead.
create or replace function leasehold.log_job_action(
  p_type text,
  p_job_ids uuid[],
  p_actor text,
  p_reason text,
  p_fields jsonb default '[]'
)
returns void
language plpgsql
set enable_seqscan = off
set jit = off
as $$
begin
  insert into leasehold.queue_events (queue, xact_id, type, actor, details)
  select j.queue, null::xid8, p_type, p_actor, jsonb_build_object(
    'count', count(*),
    'job_id', case when count(*) = 1 then min(j.id::text) end,
    'job_type', case when min(j.type) = max(j.type) then min(j.type) end,
    'reason', p_reason,
    'fields', p_fields
  )
  from leasehold.jobs j
  where j.id = any (p_job_ids) and p_actor <> 'leasehold'
  group by j.queue;
end
$$;
