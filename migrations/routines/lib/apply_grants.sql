-- leasehold.apply_grants: creates the database roles, and lets each of them run exactly its routines. Each run of
-- migrate calls it. A routine is public if the comment after it names roles:
--   comment on function leasehold.cancel is 'roles: operator; router: job';
-- The second part says where it runs if there are several databases: see infra/router/routes.ts.
-- Only the owner can access the tables. A role sees and changes rows only through its routines. Whoever gets rights
-- on new objects by "alter default privileges", as anon does on some hosts, loses all rights in our schemas.
--
--   leasehold_producer  adds jobs, and events to the outbox
--   leasehold_signaler  sends signals to jobs
--   leasehold_worker    claims jobs and reports on them
--   leasehold_consumer  records the events that it applies, and asks for missing ones
--   leasehold_reader    reads
--   leasehold_operator  does all that a reader does, changes settings, and resolves dead and escalated jobs
--   leasehold_deleter   deletes ended jobs with their history
--   leasehold_service   the service itself: all of the above, and the ticks
--
-- Roles belong to the whole Postgres server. If the migrating user may not create roles, they are left out, and only
-- the owner can call the routines. It writes only rights that differ. Returns how many of the roles exist.
create or replace function leasehold.apply_grants()
returns int
language plpgsql
set search_path = pg_catalog, pg_temp
set jit = off
as $$
declare
  v_roles constant text[] := array['producer', 'signaler', 'worker', 'consumer', 'reader', 'operator', 'deleter', 'service'];
  v_role text;
  v_is_wanted boolean;
  v_routine regprocedure;
  v_there int := 0;
  v_schema name;
begin
  -- A shard router has more schemas, such as leasehold_shard.
  for v_schema, v_role in
    select distinct n.nspname, case a.grantee when 0 then 'public' else a.grantee::regrole::text end
    from pg_namespace n
    join pg_default_acl d on d.defaclnamespace in (0, n.oid) and pg_get_userbyid(d.defaclrole) = current_user
    cross join aclexplode(d.defaclacl) a
    where n.nspname ~ '^leasehold(_|$)' and pg_has_role(n.nspowner, 'usage') and a.grantee not in (d.defaclrole, n.nspowner)
      and a.grantee in (
        select (aclexplode(n.nspacl)).grantee
        union all select (aclexplode(c.relacl)).grantee from pg_class c where c.relnamespace = n.oid
        union all select (aclexplode(p.proacl)).grantee from pg_proc p where p.pronamespace = n.oid
      )
  loop
    execute format(
      'revoke all on schema %1$I from %2$s; revoke all on all tables in schema %1$I from %2$s; '
        'revoke all on all sequences in schema %1$I from %2$s; revoke all on all routines in schema %1$I from %2$s',
      v_schema, v_role
    );
  end loop;

  foreach v_role in array v_roles loop
    begin
      execute format('create role %I nologin', 'leasehold_' || v_role);
    exception
      when duplicate_object or unique_violation or insufficient_privilege then
        null;
    end;
    continue when to_regrole('leasehold_' || v_role) is null;
    v_there := v_there + 1;
    if not exists (
      select from pg_namespace n, aclexplode(n.nspacl) a
      where n.nspname = 'leasehold' and a.grantee = to_regrole('leasehold_' || v_role) and a.privilege_type = 'USAGE'
    ) then
      execute format('grant usage on schema leasehold to %I', 'leasehold_' || v_role);
    end if;
  end loop;

  for v_routine, v_role, v_is_wanted in
    with routines as materialized (
      select p.oid, string_to_array(substring(obj_description(p.oid, 'pg_proc') from 'roles: ([a-z, ]+)'), ', ') as roles,
        array(select a.grantee from aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a) as grantees
      from pg_proc p
      where p.pronamespace = 'leasehold'::regnamespace and p.prokind = 'f'
    )
    select p.oid, coalesce('leasehold_' || r.name, 'public'), r.oid <> all (p.grantees)
    from routines p
    cross join (select name, to_regrole('leasehold_' || name)::oid from unnest(v_roles) name union all select null, 0) r (name, oid)
    where (r.oid = any (p.grantees)) <> (
      (r.name = any (p.roles) or r.name = 'operator' and 'reader' = any (p.roles) or r.name = 'service' and p.roles is not null) is true
    )
    order by p.oid, r.name
  loop
    execute format(
      case when v_is_wanted then 'grant execute on function %s to %s' else 'revoke execute on function %s from %s' end, v_routine, v_role
    );
  end loop;
  return v_there;
end
$$;
