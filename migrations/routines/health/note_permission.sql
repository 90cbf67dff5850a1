-- leasehold.note_permission: records whether the host has denied the app a permission that it can
-- do without, though less safely. A denial is the problem missing_permission until the permission
-- works, or for a day, because an app that no longer needs it doesn't say so.
--
-- A denial is a row of the kind 'denied' in leasehold.maintenance, from `at` until `restart_at`.
-- Example: select leasehold.note_permission('events:DescribeEventBus', true);
create or replace function leasehold.note_permission(p_permission text, p_is_denied boolean) returns void
language plpgsql
security definer
as $$
declare
  v_now constant timestamptz := statement_timestamp();
begin
  delete from leasehold.maintenance m
  where m.kind = 'denied' and (m.restart_at <= v_now or m.name = p_permission and not p_is_denied);
  if p_is_denied then
    insert into leasehold.maintenance (kind, name, at, restart_at)
    values ('denied', p_permission, v_now, v_now + interval '24 hours')
    on conflict (kind, name) do update set restart_at = excluded.restart_at;
  end if;
end
$$;
comment on function leasehold.note_permission is 'roles: service';
