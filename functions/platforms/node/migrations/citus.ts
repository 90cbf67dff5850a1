/** Migration steps for a node in a Citus cluster, where our schema stays local to the node (docs/internals/deployments.md). */

/** SQL that reads the current value of each setting that would make Citus copy our objects to other nodes. Null without Citus. */
export const CITUS_SETTINGS = `(
  select jsonb_object_agg(name, current_setting(name))
  from unnest('{citus.enable_ddl_propagation, citus.enable_schema_based_sharding, citus.use_citus_managed_tables}'::text[]) name
  where current_setting(name, true) <> '')`;

export const TABLES_WITHOUT_TRIGGER = `
  select c.relname::text from pg_class c
  where c.relnamespace = 'leasehold'::regnamespace and c.relkind = 'r' and c.relname <> 'migrations' and not exists (
    select from pg_trigger t where t.tgrelid = c.oid and t.tgname = 'force_two_phase' and t.tgenabled in ('O', 'A'))`;

/**
 * Sets `v_is_cluster`, and creates an empty distributed table, which the `force_two_phase` trigger uses to make Citus commit
 * atomically across nodes. The table is in a separate schema shared by all apps, because Citus copies a distributed table's
 * schema to every node.
 */
export const JOIN_CLUSTER = `if to_regclass('pg_catalog.pg_dist_node') is not null then
    v_is_cluster := exists (select from pg_dist_node);
  end if;
  if v_is_cluster then
    if to_regclass('leasehold_citus.two_phase') is null then
      if not citus_is_coordinator() or not has_database_privilege(current_database(), 'create') then
        raise exception 'Migrate the coordinator of this Citus cluster first, as a user who can create schemas. Nothing was changed.';
      end if;
      set local citus.enable_ddl_propagation = on;
      create schema if not exists leasehold_citus;
      create table leasehold_citus.two_phase (id int primary key check (false));
      grant usage on schema leasehold_citus to public;
      grant insert on leasehold_citus.two_phase to public;
      perform create_distributed_table('leasehold_citus.two_phase', 'id', shard_count => 1);
      set local citus.enable_ddl_propagation = off;
    end if;
    -- Check that the owner of two_phase is trusted, because a trigger on that table would run with our privileges.
    if exists (
      select from pg_class c join pg_namespace n on n.oid = c.relnamespace join pg_roles o on o.oid in (c.relowner, n.nspowner)
      where c.oid = 'leasehold_citus.two_phase'::regclass and not pg_has_role(o.oid, current_user, 'member')
    ) then
      raise exception 'Another user owns leasehold_citus.two_phase. Nothing was changed. Make a superuser the owner of that table and its schema.';
    end if;
  else
    -- Drop any triggers restored from a dump of a Citus node, because the two_phase table that they need is missing here.
    for v_table in select tgrelid from pg_trigger where tgfoid = to_regproc('leasehold.force_two_phase') loop
      execute format('drop trigger force_two_phase on %s', v_table);
    end loop;
  end if;`;

export const ADD_TRIGGERS = `for v_name in ${TABLES_WITHOUT_TRIGGER} and v_is_cluster loop
    execute format('create or replace trigger force_two_phase before insert or update or delete on leasehold.%I '
      'when (current_setting(''leasehold_citus.is_forced'', true) is distinct from ''on'') '
      'execute function leasehold.force_two_phase()', v_name);
  end loop;`;
