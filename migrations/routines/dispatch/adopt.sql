-- leasehold.adopt: gives the database to an environment. Only for the owner of the tables.
--
--   p_environment  its new name
--   p_discard      true: cancel unfinished jobs, skip unsent events and delete schedules
--   p_force        true: adopt it even if an app has worked on this very database, which means that it isn't a copy
--
-- Returns outcome, previous (the old name), and how much this call has discarded. The outcome is one of:
--   adopted    the database has the name now, and a new leasehold.app_id, so that it shares no links with the original
--   more       call again. One call ends 200 jobs, because each of their keys takes a lock. The name changes last, so
--              no inherited job can start in between
--   unchanged  it had the name already. Nothing was discarded, so every deployment of a preview can call this
--   in_use     nothing changed: see p_force
-- Raises LH001. Example: select * from leasehold.adopt('preview', true);
create or replace function leasehold.adopt(
  p_environment text,
  p_discard boolean,
  p_force boolean default false,
  out outcome text,
  out previous text,
  out jobs int,
  out events int,
  out schedules int
)
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_actor constant text := 'adopt';
  v_reason constant text := 'Inherited from another environment''s database.';
  v_ids uuid[];
  v_id uuid;
  e leasehold.installation;
  r leasehold.job_state;
begin
  perform leasehold.reject_if(leasehold.name_problem('environment', p_environment));
  select * into e from leasehold.installation for update;
  select e.environment, 0, 0, 0 into previous, jobs, events, schedules;
  outcome := case
    when e.environment = p_environment then 'unchanged'
    when e.used_on = leasehold.database_instance() and (e.environment is not null or p_discard) and not p_force then 'in_use'
  end;
  if outcome is not null then
    return;
  end if;

  if p_discard then
    -- The sagas go on in the original database, so their cancel in this copy must undo nothing.
    delete from leasehold.undos;
    delete from leasehold.rollbacks;
    v_ids := array(select s.job_id from leasehold.job_state s limit 200);
    foreach v_id in array v_ids loop
      select s.* into r from leasehold.job_state s join leasehold.jobs j on j.id = s.job_id where s.job_id = v_id for update of s;
      continue when not found;
      perform leasehold.log_job_action('cancelled', array[v_id], v_actor, v_reason) where r.lane <> leasehold.lane('dead');
      -- The workers of running jobs report to the original database, never to this copy. So their leases count as expired.
      r.run_at := clock_timestamp();
      perform leasehold.cancel_locked(r, v_actor, v_reason);
    end loop;
    -- The loop skips a state whose job was deleted by hand. If it remained, every call would return 'more'.
    delete from leasehold.job_state s where s.job_id = any (v_ids) and not exists (select from leasehold.jobs j where j.id = s.job_id);
    jobs := cardinality(v_ids);
    -- A cancel may have added an onCancel job, which must not run here either.
    if exists (select from leasehold.job_state) then
      outcome := 'more';
      return;
    end if;

    with unsent as (delete from leasehold.outbox_pending returning event_id)
    insert into leasehold.outbox_published (event_id, outcome, at, attempts, by)
    select u.event_id, 'skipped', clock_timestamp(), 0, v_actor from unsent u
    on conflict do nothing;
    get diagnostics events = row_count;
    delete from leasehold.outbox_holds;
    perform leasehold.delete_schedule(s.name, v_actor) from leasehold.schedules s;
    get diagnostics schedules = row_count;
  end if;
  -- The recorded processes use the original database, so their declarations must not count in this copy.
  update leasehold.code_versions v set processes = '{}' where v.processes <> '{}';
  update leasehold.installation x
  set environment = p_environment, app_id = default, used_on = null, rejected = null, rejected_at = null
  where x.only_row;
  outcome := 'adopted';
end
$$;
