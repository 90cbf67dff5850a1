-- leasehold.list_children: the children of one step of a job, in their order; the first 1,000. The state is open, succeeded,
-- dead, cancelled, or for a moment duplicate (see join.sql). Queue and type are null if retention has deleted the child.
-- If a child was replaced by a job that has died, the row names that job, because a person must retry that one.
--   p_state  only children in this state
-- Example: select * from leasehold.list_children('…', 'mails');
create or replace function leasehold.list_children(p_job_id uuid, p_step text, p_state text default null)
returns table (id uuid, queue text, type text, state text)
language sql
stable
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
  select n.id, j.queue, j.type, c.state
  from leasehold.steps t
  join leasehold.children c on c.parent_id = t.job_id and c.step_id = t.id
  cross join coalesce(case c.state when 'dead' then c.awaited_id end, c.child_id) n (id)
  left join leasehold.jobs j on j.id = n.id
  where t.job_id = p_job_id and t.name = p_step and (p_state is null or c.state = p_state)
  order by c.position
  limit 1000
$$;
comment on function leasehold.list_children is 'roles: reader; router: job';
