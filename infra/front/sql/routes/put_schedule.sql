-- A schedule lives with its queue, so a new queue can take it to another database.
declare
  v_old constant text := leasehold_front.queue_of_schedule(p_schedule ->> 'name');
  v_new constant text := coalesce(p_schedule ->> 'queue', v_old);
begin
  if v_old is null or leasehold_front.database_of(v_old) = leasehold_front.database_of(v_new) then
    return (leasehold_queue.put_schedule(coalesce(v_old, v_new), p_schedule, p_next_slot_at, p_actor, p_must_exist))[1];
  end if;
  -- If the other database is down or refuses the queue, the schedule stays as it is.
  perform leasehold_queue.ensure_queue(v_new, v_new);
  perform leasehold_queue.send_schedule(v_old, p_schedule, p_next_slot_at, p_actor);
  -- Looking for the schedule delivers it.
  return leasehold.get_schedule(p_schedule ->> 'name');
end;
