create or replace function leasehold_router.database_of(p_queue text)
returns text language plpgsql stable as $$
declare
  v_database text;
begin
  select p.database into v_database from leasehold_router.placements p where p.queue = p_queue collate "default";
  return coalesce(v_database, 'home');
end $$;

-- Changes when a queue moves.
create or replace function leasehold_router.placements_hash()
returns text language plpgsql stable as $$
begin
  return (select coalesce(sum(hashtextextended(p.queue || p.xmin::text, 0)), 0) from leasehold_router.placements p);
end $$;

-- A queue by which to route new jobs. Raises LH001 unless they, and their parent, all live in one database.
create or replace function leasehold_router.queue_of_batch(p_jobs jsonb, p_parent_queue text default null)
returns text language plpgsql stable as $$
declare
  v_queues text[];
begin
  if p_parent_queue is null and p_jobs -> 1 is null then
    return p_jobs -> 0 ->> 'queue';
  end if;
  v_queues := array(
    select min(q.name)
    from (select jsonb_path_query(p_jobs, '$[*].queue') #>> '{}' union select p_parent_queue) q (name)
    where q.name is not null
    group by leasehold_router.database_of(q.name)
    order by 1
  );
  if cardinality(v_queues) > 1 then
    raise using errcode = 'LH001', message = format(
      'jobs: the queue "%s" lives in the database "%s", and "%s" in "%s"; %s, or move the queues to one database',
      left(v_queues[1], 128), leasehold_router.database_of(v_queues[1]), left(v_queues[2], 128), leasehold_router.database_of(v_queues[2]),
      case when p_parent_queue is null then 'send one batch per database' else 'give the children a queue in the database of their parent' end
    );
  end if;
  return coalesce(p_parent_queue, v_queues[1]);
end $$;

-- Remembers the queue of a claimed job. If another call is writing the same slot, the job is looked up later instead.
create or replace function leasehold_router.remember_job(p_job_id uuid, p_queue text)
returns void language plpgsql strict as $$
declare
  v_slot constant int := uuid_hash(p_job_id) & 65535;
begin
  if pg_try_advisory_xact_lock(hashtext('leasehold_router.claimed_jobs'), v_slot) then
    insert into leasehold_router.claimed_jobs values (v_slot, p_job_id, p_queue)
    on conflict (slot) do update set job_id = excluded.job_id, queue = excluded.queue;
  end if;
end $$;

create or replace function leasehold_router.remembered_queue(p_job_id uuid)
returns text language plpgsql stable as $$
begin
  return (select c.queue from leasehold_router.claimed_jobs c where c.slot = uuid_hash(p_job_id) & 65535 and c.job_id = p_job_id);
end $$;

-- The queues of these jobs. Unknown jobs are left out, but only if every database has responded.
create or replace function leasehold_router.find_jobs(p_job_ids jsonb)
returns table (job_id uuid, queue text) language plpgsql as $$
declare
  v_missing uuid[] := '{}';
  v_left_out text;
  a record;
begin
  for job_id in select distinct i::uuid from jsonb_array_elements_text(p_job_ids) i where i is not null loop
    queue := leasehold_router.remembered_queue(job_id);
    if queue is null then
      v_missing := v_missing || job_id;
    else
      return next;
    end if;
  end loop;
  for a in select x.database, x.is_left_out, (x.response).* from leasehold_all.job_queues(to_jsonb(v_missing)) x where v_missing <> '{}' loop
    if a.is_left_out then
      v_left_out := a.database;
    elsif a.job_id = any (v_missing) then
      v_missing := array_remove(v_missing, a.job_id);
      return query select a.job_id, a.queue;
    end if;
  end loop;
  perform leasehold_router.raise_unavailable(v_left_out) where v_missing <> '{}';
end $$;

-- Null for an unknown job. The call then goes to the home database, which gives the usual response.
create or replace function leasehold_router.queue_of_job(p_job_id uuid)
returns text language plpgsql as $$
declare
  v_queue text := leasehold_router.remembered_queue(p_job_id);
begin
  if v_queue is null then
    select f.queue into v_queue from leasehold_router.find_jobs(jsonb_build_array(p_job_id)) f;
  end if;
  return v_queue;
end $$;

-- Splits a JSON array of job ids, or of objects with a job_id, by queue. "indexes" are the positions in the array.
-- An array of the wrong size stays whole, so that the home database rejects it.
create or replace function leasehold_router.split_by_queue(p_items jsonb, p_most int)
returns table (queue text, items jsonb, indexes bigint[]) language plpgsql as $$
begin
  if jsonb_typeof(p_items) is distinct from 'array' or jsonb_array_length(p_items) not between 1 and p_most then
    return query select null::text, p_items, null::bigint[];
    return;
  end if;
  return query
    with given as (
      select i.item, i.ord, (case jsonb_typeof(i.item) when 'object' then i.item ->> 'job_id' else i.item #>> '{}' end)::uuid as job_id
      from jsonb_array_elements(p_items) with ordinality i (item, ord)
    )
    select f.queue, jsonb_agg(g.item order by g.ord), array_agg(g.ord order by g.ord)
    from given g
    left join leasehold_router.find_jobs((select jsonb_agg(x.job_id) from given x)) f using (job_id)
    group by f.queue
    order by f.queue nulls first;
end $$;
