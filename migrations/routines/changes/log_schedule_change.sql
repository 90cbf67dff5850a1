-- leasehold.log_schedule_change: writes the change of a schedule to the event log of its queue. p_old is null for a new
-- schedule, and p_new for a deleted one. Writes nothing if nothing has changed. Raises LH001. Internal.
create or replace function leasehold.log_schedule_change(
  p_old leasehold.schedules,
  p_new leasehold.schedules,
  p_actor text,
  p_reason text default null
)
returns void
language plpgsql
as $$
declare
  v_not_settings constant text[] := array[
    'name', 'queue', 'paused', 'failure', 'next_slot_at', 'decided_until', 'last_job_id', 'created_at', 'created_by', 'updated_at'
  ];
  v_fields jsonb := leasehold.changed_fields(
    leasehold.schedule_document(p_old) - v_not_settings, leasehold.schedule_document(p_new) - v_not_settings
  );
  v_type text := case
    when p_old.name is null then 'schedule_created'
    when p_new.name is null then 'schedule_deleted'
    when p_old.paused_at is null and p_new.paused_at is not null then 'schedule_paused'
    when p_old.paused_at is not null and p_new.paused_at is null then 'schedule_resumed'
    when v_fields <> '[]' then 'schedule_edited'
  end;
begin
  if p_actor is null or char_length(p_actor) not between 1 and 200 then
    raise exception using errcode = 'LH001', message = 'actor: give 1 to 200 characters';
  end if;
  if p_old.queue <> p_new.queue then
    -- One event per queue, because a token for one of them must learn nothing about the other.
    perform leasehold.log_schedule_change(p_old, null, p_actor, 'Moved to another queue.');
    perform leasehold.log_schedule_change(null, p_new, p_actor, 'Moved from another queue.');
  elsif v_type is not null then
    insert into leasehold.queue_events (queue, type, actor, details)
    values (coalesce(p_new.queue, p_old.queue), v_type, p_actor,
      jsonb_build_object('schedule', coalesce(p_new.name, p_old.name), 'fields', v_fields, 'reason', p_reason));
  end if;
end
$$;
