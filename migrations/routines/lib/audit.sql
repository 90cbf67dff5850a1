-- leasehold.log_job_action: records a user's action on jobs, for leasehold.list_changes to show. Leasehold's own actions aren't
-- recorded. It writes one queue_events row per queue. These rows have a null xact_id, which hides them from the event log,
-- because the log already has an event for each affected job. Internal.
create or replace function leasehold.log_job_action(
  p_type text,
  p_job_ids uuid[],
  p_actor text,
  p_reason text,
  p_fields jsonb default '[]'
)
returns void
language plpgsql
as $$
begin
  insert into leasehold.queue_events (queue, xact_id, type, actor, job_ids, details)
  select j.queue, null::xid8, p_type, p_actor, array_agg(j.id), jsonb_build_object(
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

-- leasehold.changed_jobs: returns the jobs of the action whose rows have the ids "<first>-<last>". Other actions may have written
-- rows in between. Internal.
create or replace function leasehold.changed_jobs(p_range text) returns setof uuid
language sql
stable
as $$
  select distinct unnest(e.job_ids)
  from leasehold.queue_events l
  join leasehold.queue_events e on e.id between split_part(p_range, '-', 1)::bigint and l.id and (e.type, e.actor) = (l.type, l.actor)
  where l.id = split_part(p_range, '-', 2)::bigint
$$;

-- leasehold.changed_fields: returns the differences between two JSON objects as [{"name", "old", "new"}]. It omits the values of
-- payloads and headers, because they may contain personal data or secrets, and the log can't be edited later. Internal.
create or replace function leasehold.changed_fields(p_old jsonb, p_new jsonb) returns jsonb
language sql
stable
as $$
  select to_jsonb(array(
    select case
      when key in ('payload', 'payload_types', 'headers') then jsonb_build_object('name', key, 'old', null, 'new', null)
      else jsonb_build_object('name', key, 'old', o.value, 'new', n.value)
    end
    from jsonb_each(p_old) o
    full join jsonb_each(p_new) n using (key)
    where coalesce(o.value, 'null') <> coalesce(n.value, 'null')
    order by key collate "C"
  ))
$$;
