-- leasehold.delete_jobs: erases jobs that have succeeded, were cancelled or are dead. It removes them as retention does
-- (leasehold.remove_jobs), so the history stays append-only for every job that exists. It also removes the copies that Leasehold has
-- made of their data: onDead and onCancel jobs, questions, outcomes in joins, stored responses, and keyed events.
--
--   p_actor, p_reason  who and why, for one event per queue. That stays for ever, so it does not name the tag
--   p_job_ids, p_tag   one of them: a JSON array of 1 to 1,000 ids, or a tag
--   p_cursor           "next_cursor" of the previous call
--   p_only             a JSON array of queues: other jobs do not match (default: all queues)
--   p_internal         for a caller of the API: a JSON array of queues that are internal, beside the declared ones
--
-- Returns {"deleted": how many matches, "kept": [{"id", "reason"}], "next_cursor"}. The reasons:
--   not_ended  the job waits, runs or needs a person
--   in_use     an unfinished job depends on it: see leasehold.lock_to_delete
--   internal   see queues/internal.sql. Deleting the job would free its unique key, so that it could run again
-- One call takes up to 1,000 jobs, and fewer if their histories are long. A repeat with the same p_request_id returns the same.
-- Raises LH001. Example: select leasehold.delete_jobs('maria', 'request 17', p_tag => 'user:42');
create or replace function leasehold.delete_jobs(
  p_actor text,
  p_reason text,
  p_job_ids jsonb default null,
  p_tag text default null,
  p_cursor uuid default null,
  p_only jsonb default null,
  p_internal jsonb default null,
  p_request_id uuid default null
)
returns jsonb
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
declare
  v_most_jobs constant int := 1000;
  v_most_events constant int := 20000;
  v_after constant uuid := coalesce(p_cursor, '00000000-0000-0000-0000-000000000000');
  v_first constant jsonb := leasehold.first_response(p_request_id);
  v_page uuid[] := '{}';
  v_events int := 0;
  v_cursor uuid;
  v_deleted jsonb[] := '{}';
  v_kept jsonb[];
  v_count int;
  v_keyed_events uuid[];
  v_id uuid;
  d record;
  j record;
begin
  if not leasehold.caller_has('service') then
    p_internal := '[]';
  end if;
  if v_first is not null then
    return v_first;
  elsif to_regnamespace('leasehold_shard') is not null then
    raise exception using errcode = 'LH001', message = 'delete: cannot reach several databases. Shorten the retention instead';
  elsif num_nonnulls(p_job_ids, p_tag) <> 1 then
    raise exception using errcode = 'LH001', message = 'job_ids: give either ids or a tag';
  end if;
  perform leasehold.check_chosen('job_ids', coalesce(p_job_ids, jsonb_build_array(v_after)), v_most_jobs, p_reason, p_actor);

  for v_id in
    (
      select t.job_id from leasehold.job_tags t
      where t.tag = p_tag and t.job_id > v_after and (p_only is null or p_only ? t.queue)
      order by t.job_id
      limit v_most_jobs + 1
    )
    union
    select i.id::uuid from jsonb_array_elements_text(p_job_ids) i (id) where i.id::uuid > v_after
    order by 1
  loop
    if cardinality(v_page) = v_most_jobs or v_events >= v_most_events then
      v_cursor := v_page[cardinality(v_page)];
      exit;
    end if;
    v_page := v_page || v_id;
    v_events := v_events + (select count(*) from (select from leasehold.job_events e where e.job_id = v_id limit v_most_events) h);
  end loop;

  -- The children of a dead parent are in use until it is deleted, and it may come later in the page. So repeat until a pass
  -- deletes nothing.
  loop
    v_kept := '{}';
    v_count := cardinality(v_deleted);
    for j in
      select x.id, x.queue, x.type,
        p_internal is not null and (p_internal ? x.queue or leasehold.is_internal_queue(x.queue) or leasehold.is_on_end_job(x)) as is_internal
      from leasehold.jobs x
      where x.id = any (v_page) and (p_only is null or p_only ? x.queue)
      order by x.id
    loop
      d := leasehold.lock_to_delete(j.id);
      if j.is_internal or d.refusal is not null then
        v_kept := v_kept || jsonb_build_object('id', j.id, 'reason', case when j.is_internal then 'internal' else d.refusal end);
        continue;
      end if;
      v_keyed_events := v_keyed_events || leasehold.erase_copies(d.job_ids);
      if leasehold.remove_jobs(d.job_ids) > 0 then
        v_deleted := v_deleted || to_jsonb(j);
      end if;
    end loop;
    exit when cardinality(v_deleted) = v_count;
  end loop;
  perform leasehold.erase_keyed_events(v_keyed_events);

  insert into leasehold.queue_events (queue, type, actor, details)
  select x.queue, 'jobs_deleted', p_actor, jsonb_build_object(
    'count', count(*),
    'job_id', case when count(*) = 1 then min(x.id) end,
    'job_type', case when min(x.type) = max(x.type) then min(x.type) end,
    'reason', left(p_reason, 1000)
  )
  from jsonb_to_recordset(to_jsonb(v_deleted)) x (id text, queue text, type text)
  group by x.queue;
  return leasehold.keep_response(p_request_id, jsonb_build_object('deleted', v_count, 'kept', v_kept, 'next_cursor', v_cursor));
end
$$;
comment on function leasehold.delete_jobs is 'roles: deleter; router: home';

-- leasehold.lock_to_delete: locks a job with its onDead and onCancel jobs and its questions, and returns their ids. It refuses if one
-- of them is unfinished or awaited. It locks no job that waits or runs. Internal.
create or replace function leasehold.lock_to_delete(p_job_id uuid, out job_ids uuid[], out refusal text)
language plpgsql
as $$
declare
  i int := 0;
  v_is_handler boolean;
begin
  job_ids := array[p_job_id];
  while i < cardinality(job_ids) loop
    i := i + 1;
    -- Lock a dead job, so that nobody retries it meanwhile. A question that no person holds is withdrawn with its dead job.
    perform from leasehold.job_state s
    where s.job_id = job_ids[i]
      and (s.lane + 0 = leasehold.lane('dead') or i > 1 and s.stop_reason = 'question' and s.lane + 0 = leasehold.lane('escalated'))
    for update;
    if not found and exists (select from leasehold.job_state s where s.job_id = job_ids[i]) then
      refusal := case i when 1 then 'not_ended' else 'in_use' end;
      return;
    end if;
    -- This waits for a spawn that has found the job by its unique key, so that the next statement sees the parent.
    select leasehold.is_on_end_job(j) into v_is_handler from leasehold.jobs j where j.id = job_ids[i] for update;
    if leasehold.is_awaited(job_ids[i], job_ids) then
      refusal := 'in_use';
      return;
    end if;
    job_ids := job_ids || array(
      select j.id from leasehold.jobs j where j.ended_job_id = job_ids[i]
      union
      -- The rerun of a handler's job may lack ended_job_id.
      select f.replaced_by from leasehold.job_end(job_ids[i]) f where v_is_handler and f.replaced_by is not null
      except
      select unnest(job_ids)
    );
  end loop;
end
$$;

-- leasehold.is_awaited: whether an unfinished or dead job, other than p_except, may still read the outcome of this one, or waits
-- behind it for an ordering key. Internal.
create or replace function leasehold.is_awaited(p_job_id uuid, p_except uuid[] default '{}') returns boolean
language plpgsql
stable
as $$
begin
  return exists (
    select from (
      select c.parent_id from leasehold.children c where c.awaited_id = p_job_id
      union all
      -- Parents that still await a job which this one has replaced: see leasehold.link_children. The test for 'succeeded' is
      -- redundant, but Postgres needs it to use the partial index children_by_state.
      select c.parent_id
      from leasehold.children c
      where c.parent_id = any (array(select w.parent_id from leasehold.parents_to_wake w))
        and c.state is distinct from 'succeeded' and c.state = 'duplicate' and leasehold.last_replacement(c.awaited_id) = p_job_id
    ) p
    where p.parent_id <> all (p_except) and (select true from leasehold.job_state s where s.job_id = p.parent_id)
  ) or exists (
    select from leasehold.job_state s
    where s.job_id = p_job_id and (
      select true from leasehold.job_state w
      where w.queue = s.queue and w.ordering_key = s.ordering_key and w.lane = leasehold.lane('parked')
      limit 1
    )
  );
end
$$;

-- leasehold.erase_copies: removes the data of these jobs from rows that stay. Returns the ids of the events that have started them,
-- or that they have received. Internal.
create or replace function leasehold.erase_copies(p_job_ids uuid[]) returns uuid[]
language plpgsql
as $$
declare
  v_problem constant text := 'A job with a part in this result was deleted.';
  c leasehold.children;
  v_steps bigint[];
begin
  for c in
    select x.* from leasehold.children x
    where (x.awaited_id = any (p_job_ids) or x.child_id = any (p_job_ids) and x.is_own)
      -- A parent that is still unfinished awaits a rerun of this job. It keeps its copy, so that it replays deterministically.
      and (select true from leasehold.job_state s where s.job_id = x.parent_id) is null
  loop
    with erased as (
      update leasehold.steps t set (result, result_types, result_problem) = (null, null, v_problem)
      where t.job_id = c.parent_id and t.kind in ('join', 'question') and coalesce((t.options -> 'spawn')::bigint, t.id) = c.step_id
      returning t.id
    )
    select array_agg(e.id) || c.step_id into v_steps from erased e;
    update leasehold.children x set (result, result_types, result_problem) = (null, null, v_problem)
    where x.parent_id = c.parent_id and x.step_id = any (v_steps) and x.position = c.position;
  end loop;
  -- Erase the responses stored for Idempotency-Keys. A retry then runs with the same seed, as if its response had been too
  -- long to store.
  update leasehold.idempotency_keys k set (status, headers, body, job_ids, claimed_until) = (null, null, null, null, '-infinity')
  where k.job_ids && (p_job_ids || uuid '00000000-0000-0000-0000-000000000000');
  delete from leasehold.quarantine a where a.kind = 'job' and a.id = any (p_job_ids::text[]);
  return array(
    select g.id from leasehold.signals g where g.job_id = any (p_job_ids) and g.is_event
    union
    select (j.origin #>> '{event,id}')::uuid from leasehold.jobs j where j.id = any (p_job_ids) and leasehold.is_uuid(j.origin #>> '{event,id}')
  );
end
$$;

-- leasehold.erase_keyed_events: removes the payloads of these events, unless an unfinished job is older, because that may still
-- begin to wait for one. If there are too many jobs to tell, it leaves them to retention. Internal.
create or replace function leasehold.erase_keyed_events(p_ids uuid[]) returns void
language sql
as $$
  update leasehold.keyed_events e set payload = null, payload_types = null
  where e.id = any (p_ids) and e.at < (
    select coalesce(min((select j.created_at from leasehold.jobs j where j.id = s.job_id)), 'infinity')
    from (select x.job_id from leasehold.job_state x limit 10000) s
    having count(*) < 10000
  )
$$;
