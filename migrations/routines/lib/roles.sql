-- Roles: which database user may call which routines. Only the owner can access the tables, so everybody else sees and changes
-- rows only through routines. The comment after a routine names the roles that may call it:
--   comment on function leasehold.cancel is 'roles: operator';
-- The routines of the first four roles are public: the reference lists them, and their signatures stay. To keep one free to change,
-- write 'roles: worker; internal'. That doesn't change who may call it.
--
--   producer  adds jobs, and events to the outbox
--   signaler  sends signals to jobs
--   worker    claims jobs and reports on them
--   consumer  records the events that it applies, and asks for missing ones
--   reader    reads
--   operator  does all that a reader does, changes settings, and resolves dead and escalated jobs
--   deleter   deletes ended jobs with their history
--   service   the app itself: all of the above, the ticks, and internal jobs (queues/internal.sql)
--
-- These are not roles of Postgres, because membership in one holds in every database of the server. Instead, a user has a role if
-- it has the privilege "references" on that column of the view leasehold.roles. Unlike a row with a name, a privilege follows a
-- renamed user, is inherited, and ends with "drop owned". And no default privilege can grant a single column.
-- apply_grants derives the right to execute each routine from it.

-- leasehold.grant_role: gives a database user or a group one of the roles, in this database. Only for the owner. Raises LH001.
-- Example: select leasehold.grant_role('producer', 'shop');
create or replace function leasehold.grant_role(p_role text, p_user text) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
  execute format('grant references (%I) on leasehold.roles to %s', p_role, leasehold.begin_grant(p_role, p_user));
  perform leasehold.apply_grants();
end
$$;

-- leasehold.revoke_role: takes a role back. The user keeps its other roles. Only for the owner. Raises LH001.
-- Example: select leasehold.revoke_role('producer', 'shop');
create or replace function leasehold.revoke_role(p_role text, p_user text) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_user constant regrole := leasehold.begin_grant(p_role, p_user);
begin
  perform leasehold.clear_grants(v_user);
  execute format('revoke references (%I) on leasehold.roles from %s', p_role, v_user);
  -- A user that loses its last right also loses access to the schema. Otherwise "drop role" would fail.
  if not exists (
    select from pg_shdepend d, pg_identify_object(d.classid, d.objid, d.objsubid) o
    where d.refobjid = v_user and d.dbid = (select b.oid from pg_database b where b.datname = current_database()) and o.schema = 'leasehold'
  ) then
    execute format('revoke usage on schema leasehold from %s', v_user);
  end if;
  perform leasehold.apply_grants();
end
$$;

-- leasehold.begin_grant: checks the names, and returns the user. It takes the lock of migrate, because Postgres fails one of two
-- concurrent changes to a function's privileges. Internal.
create or replace function leasehold.begin_grant(p_role text, p_user text) returns regrole
language plpgsql
as $$
declare
  v_roles constant text[] := array(select a.attname from pg_attribute a where a.attrelid = 'leasehold.roles'::regclass order by a.attnum);
  v_user constant regrole := (select r.oid from pg_roles r where r.rolname = p_user);
begin
  if (p_role = any (v_roles)) is not true then
    raise exception using errcode = 'LH001', message = 'role: must be one of ' || array_to_string(v_roles, ', ');
  elsif v_user is null then
    raise exception using errcode = 'LH001', message = format('user: %L does not exist. Create it first, with "create role"', p_user);
  end if;
  perform pg_advisory_xact_lock(hashtextextended('leasehold.migrate', 0));
  return v_user;
end
$$;

-- leasehold.role_holders: who was given which role. The owner needs none. Internal.
create or replace function leasehold.role_holders() returns table (role text, grantee oid)
language sql
stable
as $$
  select t.attname::text collate "default", a.grantee
  from pg_attribute t, aclexplode(t.attacl) a
  where t.attrelid = 'leasehold.roles'::regclass and a.privilege_type = 'REFERENCES' and a.grantee not in (0, a.grantor)
$$;

-- leasehold.role_grants: who may execute which routine because of a role. Internal.
create or replace function leasehold.role_grants() returns table (routine oid, grantee oid)
language sql
stable
as $$
  with routines as materialized (
    select p.oid, p.proowner, string_to_array(substring(obj_description(p.oid, 'pg_proc') from 'roles: ([a-z, ]+)'), ', ') as roles
    from pg_proc p
    where p.pronamespace = 'leasehold'::regnamespace
  )
  select distinct p.oid, h.grantee
  from leasehold.role_holders() h
  join routines p on h.role = any (p.roles) or h.role = 'operator' and 'reader' = any (p.roles) or h.role = 'service' and p.roles is not null
  where h.grantee <> p.proowner
$$;

-- leasehold.clear_grants: revokes what follows from the roles of one user, or of all. It runs before a role or the routines change, and
-- apply_grants follows in the same transaction. So a right ends with the role that gave it, while a right that was granted by hand
-- stays. Internal.
create or replace function leasehold.clear_grants(p_user oid default null) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
set jit = off
as $$
declare
  v_statement text;
begin
  for v_statement in
    select format('revoke execute on function %s from %s', string_agg(g.routine::regprocedure::text, ', '), g.grantee::regrole)
    from leasehold.role_grants() g
    where g.grantee = coalesce(p_user, g.grantee)
    group by g.grantee
  loop
    execute v_statement;
  end loop;
end
$$;

-- leasehold.apply_grants: lets each user run the routines of its roles, and closes all routines to the public. Whoever gets rights
-- on new objects by "alter default privileges", as anon does on some hosts, keeps only its roles. Each run of migrate calls it.
-- It writes only rights that differ. Internal.
create or replace function leasehold.apply_grants() returns void
language plpgsql
set search_path = pg_catalog, pg_temp
set jit = off
as $$
declare
  v_statement text;
begin
  -- Revoking all on the tables takes the roles too, so give them back.
  foreach v_statement in array array(
    select distinct format(
      'revoke all on schema leasehold from %1$s; revoke all on all tables in schema leasehold from %1$s; '
        'revoke all on all sequences in schema leasehold from %1$s; revoke all on all routines in schema leasehold from %1$s; %2$s',
      case a.grantee when 0 then 'public' else a.grantee::regrole::text end,
      'grant references (' || h.roles || ') on leasehold.roles to ' || a.grantee::regrole::text
    )
    from pg_namespace n
    join pg_default_acl d on d.defaclnamespace in (0, n.oid) and pg_get_userbyid(d.defaclrole) = current_user
    cross join lateral (select distinct x.grantee from aclexplode(d.defaclacl) x) a
    cross join lateral (select string_agg(quote_ident(x.role), ', ') from leasehold.role_holders() x where x.grantee = a.grantee) h (roles)
    where n.nspname = 'leasehold' and pg_has_role(n.nspowner, 'usage') and a.grantee not in (d.defaclrole, n.nspowner)
      and a.grantee in (
        select x.grantee from aclexplode(n.nspacl) x where h.roles is null or x.privilege_type <> 'USAGE'
        union all select (aclexplode(c.relacl)).grantee from pg_class c where c.relnamespace = n.oid
        union all select x.grantee from pg_proc p, aclexplode(p.proacl) x
        where p.pronamespace = n.oid and (p.oid, x.grantee) not in (select g.routine, g.grantee from leasehold.role_grants() g)
      )
  ) loop
    execute v_statement;
  end loop;

  foreach v_statement in array array(
    with granted as materialized (
      select p.oid as routine, a.grantee
      from pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
      where p.pronamespace = 'leasehold'::regnamespace and p.prokind = 'f'
    )
    select format('revoke execute on function %s from public', g.routine::regprocedure) from granted g where g.grantee = 0
    union
    select format('grant execute on function %s to %s', g.routine::regprocedure, g.grantee::regrole)
    from (select x.routine, x.grantee from leasehold.role_grants() x except table granted) g
    union
    select format('grant usage on schema leasehold to %s', h.grantee::regrole)
    from leasehold.role_holders() h
    where h.grantee not in (select a.grantee from pg_namespace n, aclexplode(n.nspacl) a where n.nspname = 'leasehold' and a.privilege_type = 'USAGE')
    order by 1
  ) loop
    execute v_statement;
  end loop;
end
$$;

-- leasehold.caller_has: whether the caller of a routine has a role. Inside of a routine, current_user is the owner. So this checks both
-- the user who logged in and the user chosen with "set role", since a session can switch between the two anyway. Internal.
create or replace function leasehold.caller_has(p_role text) returns boolean
language sql
stable
as $$
  select has_column_privilege(session_user, 'leasehold.roles'::regclass, p_role, 'references')
    or has_column_privilege(nullif(current_setting('role'), 'none')::name, 'leasehold.roles'::regclass, p_role, 'references') is true
$$;
