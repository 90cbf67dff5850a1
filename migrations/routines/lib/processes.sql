-- The processes that run each version of an app's code. A process that has expired stays in the
-- table until another one calls, so an app that has scaled to zero keeps its declarations.
--
-- Lock a version's row before the rows of its processes, or a heartbeat can deadlock with a merge.

-- leasehold.processes_of: returns a version's processes, also the expired ones. Internal.
create or replace function leasehold.processes_of(v leasehold.code_versions) returns setof leasehold.processes
language sql
stable
as $$
  select * from leasehold.processes p where p.app = v.app and p.version_hash = v.hash
$$;

-- leasehold.has_process: returns false once a version has stopped. Internal.
create or replace function leasehold.has_process(v leasehold.code_versions) returns boolean
language plpgsql
stable
as $$
begin
  return exists (select from leasehold.processes_of(v));
end
$$;

-- leasehold.has_server: returns whether a version runs in a process that will report its shutdown.
-- Only such a process has a name. Internal.
create or replace function leasehold.has_server(v leasehold.code_versions) returns boolean
language sql
as $$
  select exists (select from leasehold.processes_of(v) p where p.name <> '' and p.expires_at > clock_timestamp())
$$;

-- leasehold.lock_running_versions: locks the running versions of an app, or of all apps if p_app
-- is null. Internal.
create or replace function leasehold.lock_running_versions(p_app text) returns void
language plpgsql
as $$
begin
  perform from leasehold.code_versions v where v.app = coalesce(p_app, v.app) and leasehold.has_process(v) for no key update;
end
$$;

-- leasehold.note_process: records that a process is running, or stopping if p_seconds is null, and
-- removes the app's expired processes. Returns true if the set of running versions has changed, so
-- that their declarations need to be merged again. Internal.
create or replace function leasehold.note_process(p_app text, p_hash bigint, p_build int, p_name text, p_seconds int) returns boolean
language plpgsql
as $$
begin
  perform leasehold.lock_running_versions(p_app);
  update leasehold.code_versions v set seen_at = clock_timestamp() where v.app = p_app and v.hash = p_hash;
  delete from leasehold.processes p
  where p.app = p_app and (p.expires_at <= clock_timestamp() or (p.version_hash, p.build, p.name) = (p_hash, p_build, p_name));
  insert into leasehold.processes (app, version_hash, build, name, expires_at)
  select p_app, p_hash, p_build, p_name, clock_timestamp() + p_seconds * interval '1 second' where p_seconds is not null;
  return exists (select from leasehold.code_versions v where v.app = p_app and v.is_merged <> leasehold.has_process(v));
end
$$;
