-- The claim's side of an early start. See dispatch/early_start.sql.

-- leasehold.await_launch: waits until the previous worker's report has decided about its slot, and
-- returns true if the slot is for this queue. After 100 ms, it calls the launch off, and the report
-- then leaves the slot to the dispatcher. Internal.
create or replace function leasehold.await_launch(p_launch_id uuid, p_queue text) returns boolean
language plpgsql
as $$
declare
  v_queue text;
  v_pause_ms int;
begin
  -- A report takes a few milliseconds, and the slot stands empty from then until our next look.
  foreach v_pause_ms in array array_fill(1, array[12]) || '{2, 2, 4, 10, 20, 20, 30}'::int[] loop
    select l.queue into v_queue from leasehold.launches l where l.id = p_launch_id;
    if found then
      return v_queue = p_queue;
    end if;
    perform pg_sleep(v_pause_ms / 1000.0);
  end loop;
  perform leasehold.call_off_launch(p_launch_id);
  return exists (select from leasehold.launches l where l.id = p_launch_id and l.queue = p_queue);
end
$$;

-- leasehold.call_off_launch: records that a launch won't happen, unless it was recorded first.
-- Nothing counts the row, and retention deletes it. Internal.
create or replace function leasehold.call_off_launch(p_launch_id uuid) returns void
language sql
as $$
  insert into leasehold.launches (id, queue, expires_at) values (p_launch_id, '', '-infinity') on conflict do nothing
$$;
