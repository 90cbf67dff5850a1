-- These functions look rows up by their key. Use them in a lateral join, instead of joining the table.
--
-- A session keeps its plans, and statistics can say that a table of any size has one row. Reading all of that table then looks as
-- cheap as a lookup, so Postgres may do it for each row of a join, or pick an index that only matches some other condition. The
-- planner inlines these functions, but "offset 0" keeps the caller's joins and conditions out of them, so only the lookup remains.

-- leasehold.job_by_id: returns a job's row in jobs, if there is one. Internal.
create or replace function leasehold.job_by_id(p_job_id uuid) returns setof leasehold.jobs
language sql
stable
as $$
  select j.* from leasehold.jobs j where j.id = p_job_id offset 0
$$;

-- leasehold.state_by_id: returns a job's row in job_state, if there is one. Internal.
create or replace function leasehold.state_by_id(p_job_id uuid) returns setof leasehold.job_state
language sql
stable
as $$
  select s.* from leasehold.job_state s where s.job_id = p_job_id offset 0
$$;

-- leasehold.queue_by_name: returns a queue's row, if there is one. Internal.
create or replace function leasehold.queue_by_name(p_name text) returns setof leasehold.queues
language sql
stable
as $$
  select q.* from leasehold.queues q where q.name = p_name offset 0
$$;

-- leasehold.children_of: returns a parent's rows in children. Internal.
create or replace function leasehold.children_of(p_parent_id uuid) returns setof leasehold.children
language sql
stable
as $$
  select c.* from leasehold.children c where c.parent_id = p_parent_id offset 0
$$;
