-- leasehold.known_queues: all queues with their settings. Includes deleted queues that still have live or dead jobs, so
-- that people see these jobs; such a queue has the delivery handler and no other setting. The names come from index
-- lookups, so the cost grows with the number of queues, not of jobs. Internal: overview and metrics call it.
create or replace function leasehold.known_queues()
returns setof leasehold.queues
language sql
stable
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
set enable_bitmapscan = off
as $$
  select q.* from leasehold.queues q
  union all
  select settings.*
  from leasehold.live_queues() orphan (queue)
  cross join lateral jsonb_populate_record(
    null::leasehold.queues, jsonb_build_object('name', orphan.queue, 'delivery', 'handler')
  ) settings
  where not exists (select 1 from leasehold.queues q where q.name = orphan.queue)
$$;
