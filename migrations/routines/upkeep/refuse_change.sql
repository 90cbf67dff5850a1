-- leasehold.refuse_change: the trigger that makes the event logs append-only. Even the owner of the tables cannot
-- change a row. The events of a job can be deleted only after the job itself, as retention does. Raises LH003.
create or replace function leasehold.refuse_change() returns trigger
language plpgsql
as $$
begin
  if tg_table_name = 'job_events' and tg_op = 'DELETE' then
    if not exists (select from leasehold.jobs j where j.id = any (array(select d.job_id from deleted d))) then
      return null;
    end if;
  end if;
  raise exception using
    errcode = 'LH003',
    message = format('%I.%I is append-only: %s refused', tg_table_schema, tg_table_name, lower(tg_op)),
    hint = 'Events cannot be changed. Only retention removes old events.';
end
$$;
