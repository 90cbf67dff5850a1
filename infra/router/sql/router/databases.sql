-- The name under which PL/Proxy knows a database.
create or replace function leasehold_router.server_of(p_database text)
returns text language sql immutable as $$ select 'leasehold_' || p_database $$;

-- Adds a database, or changes its address.
create or replace function leasehold_router.put_database(p_name text, p_address text)
returns void language plpgsql as $$
begin
  insert into leasehold_router.databases (name) values (p_name) on conflict do nothing;
  execute format(
    case when found
      then 'create server %I foreign data wrapper plproxy options (p0 %L, disable_binary ''1'')'
      else 'alter server %I options (set p0 %L)'
    end,
    leasehold_router.server_of(p_name), p_address
  );
  -- When a call to this database has timed out, in Unix seconds, or 0. Unlike a row, a sequence keeps its value when the call fails.
  execute format('create unlogged sequence if not exists leasehold_router.%I minvalue 0', 'hanging_' || p_name);
end $$;

-- Stores how the router signs in to a shard. Only the owner of the router and superusers can read it.
create or replace function leasehold_router.put_password(p_name text, p_user text, p_password text)
returns void language plpgsql as $$
declare
  v_owner constant regrole := (select n.nspowner from pg_namespace n where n.nspname = 'leasehold_router');
  v_mapping constant text := format('for %s server %I', v_owner, leasehold_router.server_of(p_name));
begin
  execute format('create user mapping if not exists %s options (user %L, password %L)', v_mapping, p_user, '');
  execute format('alter user mapping %s options (set user %L, set password %L)', v_mapping, p_user, p_password);
end $$;
