-- What checkDeploy reads (functions/testing/check-deploy.ts). Both routines only read.

-- leasehold.sample_places: sorts a page of the unfinished jobs into *places*. Jobs are at the same
-- place if they have stored the same calls, or if they have none, and their payloads have the same
-- fields. Names that differ only in their ids count as the same, or each job would have its own.
-- Dead and escalated jobs are left out, because they don't run until a person has looked at them.
--   p_after  the last_id of the previous page
-- Returns one row per place, with its oldest, middle and newest job. A page has 2,000 jobs, and no
-- rows after the last one.
-- Example: select * from leasehold.sample_places();
create or replace function leasehold.sample_places(p_after uuid default null)
returns table (type text, app text, place text, count int, job_ids json, last_id uuid)
language sql
stable
security definer
as $$
  with page as materialized (
    select s.job_id, s.keeps_branch
    from leasehold.job_state s
    where s.job_id > coalesce(p_after, '00000000-0000-0000-0000-000000000000') and s.stop_reason is null
    order by s.job_id
    limit 2000
  ),
  places as (
    select j.type, array_agg(p.job_id order by p.job_id) as ids, md5(concat(j.schema_version, p.keeps_branch, (
      select string_agg(distinct t.state || regexp_replace(t.name, e'[^\\s/]*\\d[^\\s/]*', '#', 'g'), ',') from leasehold.steps t where t.job_id = p.job_id
    ), (
      select string_agg(f.key || jsonb_typeof(f.value), ',')
      from jsonb_each(case jsonb_typeof(j.payload) when 'object' then j.payload else jsonb_build_object('', j.payload) end) f
    ))) as place
    from page p, leasehold.job_by_id(p.job_id) j
    group by j.type, place
  )
  select x.type, (select o.app from leasehold.job_types o where o.type = x.type collate "C"), x.place, cardinality(x.ids),
    json_build_array(x.ids[1], x.ids[(cardinality(x.ids) + 1) / 2], x.ids[cardinality(x.ids)]),
    (select p.job_id from page p order by p.job_id desc limit 1)
  from places x
$$;
comment on function leasehold.sample_places is 'roles: service; internal';

-- leasehold.read_replay: returns what an unfinished job's next attempt would get, without a lease,
-- or null if the job has ended. The fields are those of leasehold.claim, and:
--   steps     the rows of leasehold.load_steps, with the whole list of each spawn and join
--   children  the type and result of up to 100 children that have succeeded and aren't joined yet
-- Example: select leasehold.read_replay('…');
create or replace function leasehold.read_replay(p_job_id uuid) returns json
language sql
stable
security definer
as $$
  select json_build_object(
    'job_id', j.id, 'queue', j.queue, 'type', j.type, 'payload', j.payload, 'payload_types', j.payload_types, 'headers', j.headers,
    'schema_version', j.schema_version, 'fencing_token', (s.fencing_token + 1)::text, 'attempt', s.attempt + 1,
    'created_at', leasehold.iso(j.created_at), 'ordering_key', j.ordering_key, 'note', s.note, 'origin', j.origin, 'keeps_branch', s.keeps_branch,
    'steps', array(
      select json_build_object(
        'id', t.id::text, 'name', t.name, 'kind', t.kind, 'state', t.state, 'result', coalesce(t.result, l.result),
        'result_types', coalesce(t.result_types, l.result_types), 'result_problem', t.result_problem, 'count', t.count, 'position', t.position,
        'backs_off', case when t.kind = 'step' then t.until > clock_timestamp() end, 'is_built_on', t.is_built_on,
        'undo_type', u.undos ->> t.name, 'kept_type', u.kept ->> t.name, 'is_redone', t.options ? 'is_redone', 'reached_ms', t.reached_ms,
        'key_name', t.key_name, 'is_accepted', t.options ? 'is_accepted', 'is_waived', t.build is null, 'is_skipped', t.is_skipped,
        'is_missed', t.is_missed, 'fencing_token', t.fencing_token::text
      )
      from leasehold.steps t
      left join lateral (
        select p.* from leasehold.children_page(t, 0, p_max_bytes => 268435456) p
        where t.kind in ('spawn', 'join') and t.state = 'done' and t.result is null
      ) l on true
      where t.job_id = p_job_id
      order by t.id
    ),
    'children', array(
      select json_build_object('id', c.child_id, 'type', coalesce(c.type, (select x.type from leasehold.jobs x where x.id = c.child_id)),
        'result', c.result, 'result_types', c.result_types)
      from leasehold.steps t
      join leasehold.children c on c.parent_id = t.job_id and c.step_id = (t.options -> 'spawn')::bigint
      where t.job_id = p_job_id and t.kind = 'join' and t.state = 'open' and c.state = 'succeeded' and c.result_problem is null
      order by c.step_id, c.position
      limit 100
    )
  )
  from leasehold.job_state s
  cross join lateral leasehold.job_by_id(s.job_id) j
  cross join lateral (select leasehold.undos_to_reach(p_job_id), leasehold.kept_steps(p_job_id) offset 0) u (undos, kept)
  where s.job_id = p_job_id and s.stop_reason is null
$$;
comment on function leasehold.read_replay is 'roles: service; internal';
