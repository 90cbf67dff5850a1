-- Roles control which database users can call which routines. Only the owner can access the tables directly, so everyone else has
-- to go through the routines. Each routine is followed by a comment statement that lists the roles allowed to call it:
--   comment on function leasehold.cancel is 'roles: operator';
-- Routines for the first four roles below are public API, so they appear in the reference and their signatures are stable. To
-- exclude a routine from the public API, write 'roles: worker; internal'. This doesn't affect who can call it.
--
--   producer  enqueues jobs and appends events to the outbox
--   signaler  sends signals to jobs
--   worker    claims jobs and reports their outcomes
--   consumer  records which events it has applied, and requests missing events
--   reader    has read-only access
--   operator  has a reader's access, and can also change settings and resolve dead and escalated jobs
--   deleter   deletes finished jobs and their history
--   service   is for the app itself. It includes all of the above, plus ticks and internal jobs (see queues/internal.sql)
--
-- These aren't Postgres roles, because membership in a Postgres role applies to every database on the server. Instead, the
-- leasehold.roles view has one column per role. A user has a role if it has the "references" privilege on that column, and
-- apply_grants then lets the user execute the role's routines.
-- Column privileges work better than a table of user names: they survive renames, are inherited, and are removed by "drop owned".
-- And "alter default privileges" can't hand out a role by accident, because it can't target a single column.

-- leasehold.grant_role: grants a Leasehold role to a user or group in this database. Only the owner can call it. Raises LH001.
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

-- leasehold.revoke_role: revokes one role from a user, leaving its other roles intact. Only the owner can call it. Raises LH001.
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
  -- If the user has no privileges left in the schema, revoke its schema access too. Otherwise "drop role" would fail.
  if not exists (
    select from pg_shdepend d, pg_identify_object(d.classid, d.objid, d.objsubid) o
    where d.refobjid = v_user and d.dbid = (select b.oid from pg_database b where b.datname = current_database()) and o.schema = 'leasehold'
  ) then
    execute format('revoke usage on schema leasehold from %s', v_user);
  end if;
  perform leasehold.apply_grants();
end
$$;

-- leasehold.begin_grant: validates the role and user names, and returns the user. It also takes the migration lock, because
-- Postgres raises an error if two transactions change a function's privileges concurrently. Internal.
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

-- leasehold.role_holders: lists the roles granted to each user. The owner isn't listed, because it doesn't need roles. Internal.
create or replace function leasehold.role_holders() returns table (role text, grantee oid)
language sql
stable
as $$
  select t.attname::text collate "default", a.grantee
  from pg_attribute t, aclexplode(t.attacl) a
  where t.attrelid = 'leasehold.roles'::regclass and a.privilege_type = 'REFERENCES' and a.grantee not in (0, a.grantor)
$$;

-- leasehold.role_grants: lists the routines that each user's roles allow it to execute. Internal.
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

-- leasehold.clear_grants: revokes the privileges that a user got through Leasehold roles, and keeps any that were granted
-- manually. If p_user is null, it does this for all users. Call it before changing roles or routines. Then call apply_grants in
-- the same transaction, which restores the privileges that still apply. Internal.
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

-- leasehold.apply_grants: lets each user execute the routines that its roles allow, and revokes all routines from "public". It
-- runs on every migrate, and only writes privileges that need to change.
-- Some hosts use "alter default privileges" to give users such as anon access to every new object. We revoke their access to this
-- schema, and leave only what their Leasehold roles allow. Internal.
create or replace function leasehold.apply_grants() returns void
language plpgsql
set search_path = pg_catalog, pg_temp
set jit = off
as $$
declare
  v_statement text;
begin
  -- "revoke all on all tables" also removes the user's Leasehold roles, so grant them again afterwards.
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

-- leasehold.caller_has: returns whether the calling user has a Leasehold role. It checks both the session user and the user
-- selected with "set role", since a session can switch between them anyway. We can't use current_user, because inside a "security
-- definer" function that is the function's owner. Internal.
create or replace function leasehold.caller_has(p_role text) returns boolean
language sql
stable
as $$
  select has_column_privilege(session_user, 'leasehold.roles'::regclass, p_role, 'references')
    or has_column_privilege(nullif(current_setting('role'), 'none')::name, 'leasehold.roles'::regclass, p_role, 'references') is true
$$;
