-- A worker whose schema lacks a field of a payload must know why: newer code has added the field,
-- or the worker's own code has removed it. So leasehold.builds records the order in which an app's
-- builds first appeared.

-- leasehold.note_build: records that a build has started a worker. Internal.
create or replace function leasehold.note_build(p_app text, p_build int) returns void
language plpgsql
as $$
begin
  insert into leasehold.builds (app, build, first_seen_at) values (p_app, p_build, clock_timestamp()) on conflict do nothing;
  if found then
    -- A web app that only adds jobs never gets here. Its recent jobs show that it is the older one.
    insert into leasehold.builds (app, build, first_seen_at)
    select p_app, j.build, min(j.created_at)
    from (select x.build_app, x.build, x.created_at from leasehold.jobs x order by x.id desc limit 10000) j
    where j.build_app = p_app and j.build is not null
    group by j.build
    on conflict do nothing;
  end if;
end
$$;

-- leasehold.claimed_origin: returns a job's origin for a claim by p_build. It says whether another
-- build added the job, so that workers look for unknown fields only then. Internal.
create or replace function leasehold.claimed_origin(p_origin jsonb, p_added_by_app text, p_added_by_build int, p_build int) returns jsonb
language sql
immutable
parallel safe
as $$
  select case when p_added_by_app is not null and p_added_by_build <> p_build
    then coalesce(p_origin, '{}') || '{"is_other_build": true}' else p_origin end
$$;

-- leasehold.is_from_newer_build: returns whether the code that added a job is newer than p_build.
-- - The builds of two apps have no order. So another app's job counts as newer for ten minutes,
--   which allows for a deploy of both.
-- - A job from a token or from SQL has no build_app, because no schema has chosen its fields.
-- Example: select leasehold.is_from_newer_build('…', 'shop', 7);
create or replace function leasehold.is_from_newer_build(p_job_id uuid, p_app text, p_build int) returns boolean
language sql
security definer
as $$
  select case
    when j.build_app <> coalesce(p_app, '') then j.created_at > clock_timestamp() - interval '10 minutes'
    else least(j.created_at, (select b.first_seen_at from leasehold.builds b where (b.app, b.build) = (j.build_app, j.build)))
      > (select b.first_seen_at from leasehold.builds b where (b.app, b.build) = (j.build_app, p_build))
  end
  from leasehold.jobs j
  where j.id = p_job_id and j.build_app is not null and j.build <> p_build and j.by_token is not true
$$;
comment on function leasehold.is_from_newer_build is 'roles: worker; internal';

-- leasehold.schedule_author: returns the build_app and the build for the jobs of a schedule that
-- code declares. That is the oldest running build which declares exactly this schedule. Internal.
create or replace function leasehold.schedule_author(s leasehold.schedules) returns jsonb
language sql
stable
as $$
  select coalesce((
    select jsonb_build_object('build_app', b.app, 'build', b.build)
    from leasehold.code_versions v
    cross join leasehold.processes_of(v) p
    join leasehold.builds b on (b.app, b.build) = (v.app, p.build)
    where s.declared is not null and v.app = coalesce(s.declared_by, '') and v.is_merged and v.schedules -> s.name = s.declared
    order by b.first_seen_at
    limit 1
  ), '{}')
$$;
