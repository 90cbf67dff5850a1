-- leasehold.quarantine: records that a row couldn't be processed, and when to retry it. Call it after catching an error for one
-- row, and then continue with the next row. Internal.
--
--   p_kind      job or schedule
--   p_id        the job id or the schedule name
--   p_queue     the job's or schedule's queue, if known
--   p_sqlstate  the Postgres error code
--   p_message   the error message, which may mention columns and constraints but must never include payload values
--
-- Returns the time of the next retry. The delay starts at one minute and doubles with each failure, up to an hour.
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
