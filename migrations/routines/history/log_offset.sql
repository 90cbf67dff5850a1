-- Transaction ids that stay in order when the database moves to another server.
--
-- Feeds, charts and watermarks store transaction ids, and readers keep them in their cursors. But each server counts its own
-- transactions, so after a restore new ids may be lower than stored ones. Therefore every stored xid8 is the id of the server
-- plus 2^48 per generation, and each restore starts a new generation, before anything is written.
-- Routines take ids from log_xact_id, and snapshots from log_snapshot. All functions here are internal.

-- leasehold.log_offset: what is added to the transaction ids of this server.
-- It is declared immutable, because the generation does not change while the database is in use. So Postgres calls it once
-- per plan, and a job pays nothing for it. After changing the generation by hand, clear migrations.catalog_hash and run
-- migrate, which then writes the routines again, and so discards all plans.
create or replace function leasehold.log_offset() returns bigint
language plpgsql
immutable
set search_path = pg_catalog, pg_temp
as $$
begin
  return coalesce(
    (select (g.generation + (g.mark <> leasehold.installation_mark())::int)::bigint << 48 from leasehold.installation g where g.only_row),
    0
  );
end
$$;

-- leasehold.installation_mark: a text that changes with a restore, but not with a physical copy, which keeps the transaction
-- ids. A restore creates each constraint anew, with another oid and xmin. On two fresh servers these can be equal, so the mark
-- also has the id of the server, unless the provider hides it.
create or replace function leasehold.installation_mark() returns text
language plpgsql
stable
as $$
declare
  v_server bigint;
begin
  if has_function_privilege('pg_control_system()', 'execute') then
    v_server := (pg_control_system()).system_identifier;
  end if;
  return (
    select format('%s:%s:%s', v_server, c.oid, c.xmin)
    from pg_constraint c
    where c.conrelid = 'leasehold.installation'::regclass and c.conname = 'installation_has_one_row'
  );
end
$$;

-- leasehold.record_generation: stores a generation that has begun, so that the next restore starts another one. It does not
-- change the offset. migrate and each tick call it.
create or replace function leasehold.record_generation() returns void
language sql
as $$
  update leasehold.installation g
  set generation = g.generation + 1, mark = leasehold.installation_mark()
  where g.only_row and g.mark <> leasehold.installation_mark()
$$;

-- leasehold.log_xact_id: the id of this transaction, as it is stored. The planner inlines it.
create or replace function leasehold.log_xact_id() returns xid8
language sql
stable
as $$
  select case when leasehold.log_offset() = 0 then pg_current_xact_id()
    else (pg_current_xact_id()::text::bigint + leasehold.log_offset())::text::xid8 end
$$;

-- leasehold.log_snapshot: the current snapshot, for comparisons with stored ids. All transactions of earlier generations have
-- ended in it. The planner inlines it.
create or replace function leasehold.log_snapshot() returns pg_snapshot
language sql
stable
as $$
  select case when leasehold.log_offset() = 0 then pg_current_snapshot()
    else leasehold.shift_snapshot(pg_current_snapshot(), leasehold.log_offset()) end
$$;

create or replace function leasehold.shift_snapshot(p_snapshot pg_snapshot, p_offset bigint) returns pg_snapshot
language plpgsql
immutable
as $$
begin
  return format(
    '%s:%s:%s',
    pg_snapshot_xmin(p_snapshot)::text::bigint + p_offset,
    pg_snapshot_xmax(p_snapshot)::text::bigint + p_offset,
    (select string_agg((x::text::bigint + p_offset)::text, ',' order by x) from pg_snapshot_xip(p_snapshot) x)
  )::pg_snapshot;
end
$$;
