-- leasehold.check_writes: fails or hangs if the database takes no writes. It does nothing within a second of its last success.
--
-- Updating a row shows that the database is not read-only, or waiting for a standby. But it works on a full disk too, because the
-- row stays in its page. So this also fills ten new pages beside the jobs, and rolls that back (docs/internals/health.md).
--
-- Raises the error of Postgres, such as 25006 or 53100. Example: select leasehold.check_writes();
create or replace function leasehold.check_writes()
returns void
language plpgsql
security definer
as $$
begin
  if not leasehold.begin_maintenance('monitor', 1) then
    return;
  end if;
  begin
    perform set_config('default_tablespace', coalesce(t.tablespace, ''), true)
    from pg_catalog.pg_tables t where t.schemaname = 'leasehold' and t.tablename = 'jobs';
    create table leasehold.write_probe with (fillfactor = 10) as select generate_series(1, 220);
    raise exception 'roll back';
  exception
    when disk_full or io_error then raise;
    -- Besides our own error, this may be an event trigger that forbids new tables, which isn't an outage.
    when others then null;
  end;
end
$$;
comment on function leasehold.check_writes is 'roles: service';
