-- leasehold.pass_tags_on: gives the tags of jobs that are about to be deleted to the descendants
-- that outlive them, so that an erasure still finds those. Internal.
create or replace function leasehold.pass_tags_on(p_job_ids uuid[]) returns void
language plpgsql
as $$
begin
  -- Usually no job has a child left, and two lookups for the whole list cost less than two per tag.
  if not exists (select from leasehold.jobs j where j.added_by = any (p_job_ids) and j.origin ? 'parent_id')
    and not exists (select from leasehold.children x where x.parent_id = any (p_job_ids) and x.step_id < 0)
  then
    return;
  end if;
  with recursive heirs (id, tag) as (
    select j.id, unnest(j.tags) from leasehold.jobs j where j.id = any (p_job_ids) and j.tags is not null
    union
    select c.id, h.tag
    from heirs h, lateral (
      select j.id from leasehold.jobs j where j.added_by = h.id and j.origin ? 'parent_id'
      union all
      -- These came from a child that was deleted earlier.
      select x.child_id from leasehold.children x where x.parent_id = h.id and x.step_id < 0 and x.is_own
    ) c
    where h.id = any (p_job_ids)
  ),
  tagged as (
    update leasehold.jobs j set tags = array(select unnest(j.tags) union select unnest(h.tags) order by 1)
    from (select x.id, array_agg(x.tag) as tags from heirs x where x.id <> all (p_job_ids) group by 1) h
    where j.id = h.id and (j.tags @> h.tags) is not true
    returning j.id, j.queue, j.tags
  )
  insert into leasehold.job_tags (tag, job_id, queue) select unnest(t.tags), t.id, t.queue from tagged t on conflict do nothing;
end
$$;
