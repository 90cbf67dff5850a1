create table if not exists leasehold_router.databases (
  name text primary key check (name ~ '^[a-z][a-z0-9_]{0,39}$')
);

-- As in a database: see migrations/routines/lib/roles.sql.
create or replace view leasehold.roles (producer, signaler, worker, consumer, reader, operator, deleter, service) as
select true, true, true, true, true, true, true, true where false;

-- A queue that is not listed lives in the home database.
create table if not exists leasehold_router.placements (
  queue text primary key,
  database text not null references leasehold_router.databases
);

-- The move that runs, or that was killed. At most one row.
create table if not exists leasehold_router.unfinished_move (
  queues text[] primary key,
  source text not null,
  target text not null
);

-- The queues of recently claimed jobs. A job replaces the one in its slot, so the table has at most 65,536 rows.
create unlogged table if not exists leasehold_router.claimed_jobs (
  slot int primary key,
  job_id uuid not null,
  queue text not null
) with (fillfactor = 70);

-- When a database last failed to respond, in Unix seconds. Unlike a row, a sequence keeps its value when the call fails.
create unlogged sequence if not exists leasehold_router.last_failure;

create table if not exists leasehold_router.signatures (name text primary key, signature jsonb not null);

-- Drops the functions whose parameters or results have changed, and creates the row types of new ones.
-- All other functions are replaced in place, so that their running calls can finish.
create or replace function leasehold_router.renew_signatures(p_signatures jsonb)
returns void language plpgsql as $$
declare
  v_name text;
  v_columns text;
  v_function regprocedure;
begin
  for v_name in
    delete from leasehold_router.signatures s where s.signature is distinct from p_signatures -> s.name returning s.name
  loop
    for v_function in
      select p.oid from pg_proc p
      where p.proname = v_name and p.pronamespace::regnamespace::text ~ '^leasehold(_all|_queue|_one|_proxy)?$'
    loop
      execute format('drop function %s', v_function);
    end loop;
    execute format('drop type if exists leasehold_proxy.%I', v_name);
  end loop;
  for v_name, v_columns in
    insert into leasehold_router.signatures select * from jsonb_each(p_signatures)
    on conflict do nothing returning name, signature -> 0 ->> 'columns'
  loop
    continue when v_columns is null;
    execute format('create type leasehold_proxy.%I as (%s)', v_name, v_columns);
  end loop;
end $$;
