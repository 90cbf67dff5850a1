-- leasehold.quarantine: records that a row could not be processed, and when to try it again. Internal.
-- The caller catches the error of one row, calls this, and continues with the next row.
--
--   p_kind      job or schedule
--   p_id        the id of the job, or the name of the schedule
--   p_queue     its queue, where known
--   p_sqlstate  the error code of Postgres
--   p_message   the error message; may name columns and constraints, never values of a payload
--
-- Returns when to try again: after 1 minute, then 2, 4 and so on, up to an hour.
create or replace function leasehold.quarantine(
  p_kind text,
  p_id text,
  p_queue text,
  p_sqlstate text,
  p_message text
)
returns timestamptz
language sql
as $$
  insert into leasehold.quarantine as a (kind, id, queue, since, retry_at, failures, sqlstate, message)
  values (p_kind, p_id, p_queue, clock_timestamp(), clock_timestamp() + interval '1 minute', 1, p_sqlstate, left(p_message, 500))
  on conflict (kind, id) do update
  set retry_at = clock_timestamp() + least(interval '1 hour', interval '1 minute' * power(2, least(a.failures, 10))),
    failures = a.failures + 1,
    queue = excluded.queue,
    sqlstate = excluded.sqlstate,
    message = excluded.message
  returning a.retry_at
$$;
