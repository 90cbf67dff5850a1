-- What a worker needs to notice that a step returns an effect that was undone, or repeats one that stands.

-- leasehold.undone_results: the latest results of steps with this name that a rollback of the job or of a caller has undone. Internal.
create or replace function leasehold.undone_results(p_job_id uuid, p_name text) returns text[]
language plpgsql
stable
as $$
declare
  v_results text[] := '{}';
begin
  while p_job_id is not null loop
    v_results := v_results || array(
      select t.result
      from (select x.* from leasehold.undos x where x.owner_id = p_job_id and x.state = 'undone' offset 0) u
      cross join lateral (select x.result from leasehold.steps x where x.job_id = u.undo_job_id and x.name = '/outcome' offset 0) t
      where u.step = p_name and u.is_rollback and octet_length(t.result) <= 65536
      order by u.id desc
      limit 20
    );
    p_job_id := (leasehold.call_of(p_job_id)).job_id;
  end loop;
  return v_results;
end
$$;

-- leasehold.kept_steps: the job's steps that can no longer be undone, each with the type of its dropped undo, or '' for a pivot. Internal.
create or replace function leasehold.kept_steps(p_job_id uuid) returns jsonb
language plpgsql
stable
as $$
begin
  return (
    select jsonb_object_agg(u.step, coalesce(u.job ->> 'type', ''))
    from leasehold.undos_of(p_job_id) u
    where u.job_id = p_job_id and u.via = u.step and u.state = 'held' and not u.is_unreachable and (u.is_pivot or leasehold.is_undo_dropped(u))
  );
end
$$;
