-- Internal jobs: chats, alerts, onDead and onCancel, and definitions with "internal". Their handlers trust their input, so only the
-- app's code and its database roles may add or claim them. shared/api/access.ts checks what its own code defines. These routines
-- cover the API of another deployment on the same database, by what the app has declared.

-- leasehold.is_internal_queue: whether the code has declared an internal job for this queue.
--   p_with_handlers  an onDead or onCancel counts too, as it must for a claim, which cannot choose its type
-- Example: select leasehold.is_internal_queue('chat');
create or replace function leasehold.is_internal_queue(p_queue text, p_with_handlers boolean default false) returns boolean
language plpgsql
stable
security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  return p_queue = 'leasehold.alert' or exists (
    select from leasehold.queues q, jsonb_each(q.declared) d
    where q.name = p_queue and d.value = 'true'
      and (starts_with(d.key, 'internal:') or p_with_handlers and q.delivery = 'handler' and d.key ~ '^on_(dead|cancel):')
  );
end
$$;
comment on function leasehold.is_internal_queue is 'roles: reader; router: queue';

-- leasehold.is_on_end_job: whether a job runs the onDead or onCancel of another one. Internal.
create or replace function leasehold.is_on_end_job(j leasehold.jobs) returns boolean
language sql
immutable
as $$
  select (j.origin ?| array['dead_job', 'cancelled_job']) is true
$$;
