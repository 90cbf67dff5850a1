-- A saga's children do part of its work, so they must stop before it is undone. That goes for the
-- children that it has called, and for those that it has joined. A child that was spawned and never
-- joined is a job of its own.

-- leasehold.is_call: returns whether a spawn step comes from ctx.call. With p_with_joined, it also
-- counts if the job has begun to join its children. Internal.
create or replace function leasehold.is_call(t leasehold.steps, p_with_joined boolean) returns boolean
language plpgsql
stable
as $$
begin
  return (t.options ? 'is_call') is true
    or p_with_joined and exists (select from leasehold.steps j where j.job_id = t.job_id and j.name = t.name || '/joined');
end
$$;

-- leasehold.call_of: returns the ctx.call step that created a job, or nulls if there is none.
-- For p_with_joined, see leasehold.is_call. Internal.
create or replace function leasehold.call_of(p_job_id uuid, p_with_joined boolean default false) returns leasehold.steps
language plpgsql
stable
as $$
begin
  return (
    select s.t
    from (select x.parent_id, x.step_id, x.is_own from leasehold.children x where x.awaited_id = p_job_id offset 0) c
    cross join lateral (select t from leasehold.steps t where t.job_id = c.parent_id and t.id = c.step_id offset 0) s
    where c.is_own and leasehold.is_call(s.t, p_with_joined)
    limit 1
  );
end
$$;

-- leasehold.call_tree: returns a job and, recursively, all the jobs that it called. For each descendant, "via" is the name of the
-- root job's step that led to it. With p_with_joined, it also follows the joined children that
-- haven't succeeded. Internal.
create or replace function leasehold.call_tree(p_job_id uuid, p_with_joined boolean default false) returns table (job_id uuid, via text)
language plpgsql
stable
rows 3
as $$
begin
  return query
  with recursive tree (id, name) as (
    select p_job_id, null::text
    union
    select called.id, coalesce(p.name, called.name)
    from tree p
    cross join lateral (
      select c.awaited_id, t.name collate "default"
      from (
        select x.id, x.name, x.options from leasehold.steps x
        where x.job_id = p.id and x.kind = 'spawn' and leasehold.is_call(x, p_with_joined)
        offset 0
      ) t
      cross join lateral (select x.awaited_id, x.is_own, x.state from leasehold.children x where x.parent_id = p.id and x.step_id = t.id offset 0) c
      where c.is_own and (t.options ? 'is_call' or c.state <> 'succeeded')
      offset 0
    ) called (id, name)
  )
  select * from tree;
end
$$;

-- leasehold.stop_calls: lists the unfinished children that a saga has called or joined in
-- jobs_to_cancel, also those of past loop iterations. Internal.
create or replace function leasehold.stop_calls(p_job_id uuid) returns void
language plpgsql
as $$
begin
  perform leasehold.list_lost_calls(j.job_id, '', p_with_joined => true)
  from leasehold.call_tree(p_job_id, true) j
  where (select true from leasehold.children c where c.parent_id = j.job_id limit 1);
  insert into leasehold.jobs_to_cancel (cancel_id, job_id, actor, reason)
  select p_job_id, c.child_id, 'leasehold', 'The calling job is no longer waiting for the result.'
  from leasehold.children c
  where c.parent_id = p_job_id and c.step_id < 0 and c.was_joined
    and (select true from leasehold.children o where o.awaited_id = c.child_id and not o.is_own limit 1) is null;
end
$$;

-- leasehold.keep_joined: marks the unfinished children that a loop iteration has joined, because
-- its steps are about to be deleted. They only matter to a job that has something to undo. Internal.
--   p_prefix  the start of the names of the iteration's steps
create or replace function leasehold.keep_joined(p_job_id uuid, p_prefix text) returns void
language plpgsql
as $$
begin
  if exists (select from leasehold.undos_of(p_job_id) u where leasehold.is_undo_held(u)) then
    update leasehold.children c set was_joined = true
    from leasehold.steps t
    where t.job_id = p_job_id and starts_with(t.name, p_prefix) and t.kind = 'spawn' and leasehold.is_call(t, true)
      and c.parent_id = p_job_id and c.step_id = t.id and c.is_own and c.state in ('open', 'dead');
  end if;
end
$$;

-- leasehold.awaits_calls: returns true if any job that this job called or joined is still being
-- cancelled, including those from past loop iterations. Internal.
create or replace function leasehold.awaits_calls(p_job_id uuid) returns boolean
language plpgsql
stable
as $$
begin
  return exists (
    select from (
      select j.job_id from leasehold.call_tree(p_job_id, true) j where j.via is not null
      union all
      select t.job_id from leasehold.children c, leasehold.call_tree(c.child_id, true) t
      where c.parent_id = p_job_id and c.step_id < 0
        and (c.was_joined or (select x.origin ? 'is_called' from leasehold.jobs x where x.id = c.child_id))
    ) j
    left join lateral (select x from leasehold.job_state x where x.job_id = j.job_id offset 0) l (s) on (s).lane <> leasehold.lane('dead')
    where leasehold.is_being_cancelled(s)
  );
end
$$;

-- leasehold.past_caller: returns the parent that called or joined this job, but only if that step has
-- since been deleted. That parent's undos may still be waiting for this job to end. Internal.
create or replace function leasehold.past_caller(p_job_id uuid) returns setof uuid
language sql
stable
as $$
  select c.parent_id from (select x.* from leasehold.children x where x.child_id = p_job_id and x.is_own offset 0) c
  where c.state = 'detached' and (c.was_joined or (select j.origin ? 'is_called' from leasehold.jobs j where j.id = p_job_id))
$$;

-- leasehold.is_rolled_back: returns true if a saga that called or joined this job, directly or
-- through other jobs, has been rolled back. Internal.
create or replace function leasehold.is_rolled_back(p_job_id uuid) returns boolean
language plpgsql
stable
as $$
begin
  return exists (
    with recursive callers (id) as (
      select (leasehold.call_of(p_job_id, true)).job_id
      union
      select (leasehold.call_of(c.id, true)).job_id from callers c where c.id is not null
    )
    select from callers c where (select true from leasehold.rollbacks b where b.job_id = c.id)
  );
end
$$;
