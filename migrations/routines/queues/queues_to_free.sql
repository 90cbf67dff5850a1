-- leasehold.queues_to_free: up to ten queues with keys that no commit checks, as a JSON array of names; null: none. The
-- dispatcher calls leasehold.free_keys for them.
-- Example: select leasehold.queues_to_free();
create or replace function leasehold.queues_to_free()
returns jsonb
language sql
stable
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
  select jsonb_agg(f.name)
  from (
    select q.name from leasehold.queues q where q.free_keys_after is not null
    union
    select c.queue from leasehold.keys_to_check c where c.xact_id = '0'
    order by 1
    limit 10
  ) f
$$;
comment on function leasehold.queues_to_free is 'roles: service; front: queue names';
